//! Describes a refusal for `/api/v1/refusals`.

use serde::Serialize;
use sizegate_advice::explain::client_name;
use sizegate_telemetry::RefusalEntry;

/// One refusal in `/api/v1/refusals`.
#[derive(Debug, Serialize)]
pub(super) struct RefusalView {
    #[serde(flatten)]
    refusal: RefusalEntry,
    /// The library or program that sent the batch, by the name that `explain` takes; `None` if it is unknown.
    client: Option<&'static str>,
}

impl From<RefusalEntry> for RefusalView {
    fn from(refusal: RefusalEntry) -> Self {
        let (client_id, software) = refusal.client();
        let client = client_name(client_id, Some(software).filter(|name| !name.is_empty()));
        Self { refusal, client }
    }
}
