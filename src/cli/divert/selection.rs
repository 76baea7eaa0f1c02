//! The flags that select diverted records by time and by sender.

use clap::Args;
use sizegate_protocol::text::printable;

use super::copy::DivertedRecord;
use crate::cli::redrive::Scope;

/// The arguments shared by `divert list` and `divert redrive`.
#[derive(Debug, Args)]
pub(super) struct Selection {
    /// Select only records from this client id; may be repeated
    #[arg(long, value_name = "ID", value_parser = as_listed)]
    client_id: Vec<String>,
    /// Select only records from this principal, as `divert list` shows it; may be repeated
    #[arg(long, value_name = "NAME", value_parser = as_listed)]
    principal: Vec<String>,
    #[command(flatten)]
    pub scope: Scope,
}

impl Selection {
    pub(super) fn contains(&self, record: &DivertedRecord) -> bool {
        let allows =
            |names: &[String], name: &str| names.is_empty() || names.iter().any(|one| one == name);
        allows(&self.client_id, &record.diversion.client_id)
            && allows(
                &self.principal,
                record.diversion.principal.as_deref().unwrap_or_default(),
            )
            && self.scope.contains(record.timestamp_ms)
    }

    /// Returns the flags for a printed command, each after a space.
    pub(super) fn arguments(&self) -> String {
        let mut text = String::new();
        for (flag, names) in [
            ("--client-id", &self.client_id),
            ("--principal", &self.principal),
        ] {
            text.extend(
                names
                    .iter()
                    .map(|name| format!(" {flag}='{}'", name.replace('\'', r"'\''"))),
            );
        }
        text + &self.scope.arguments()
    }
}

/// Converts a name to the form that a [`DivertedRecord`] has.
fn as_listed(name: &str) -> Result<String, !> {
    Ok(printable(name.as_bytes()))
}
