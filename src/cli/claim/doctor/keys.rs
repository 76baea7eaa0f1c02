//! Prints the keys' fingerprints, and verifies the keys against the tickets in the cluster.

use std::collections::BTreeSet;

use sizegate_ticket::{SigningKey, VerifiedTicket};

use super::{Checks, ClaimContext, Diagnosis};
use crate::cli::claim::audit::Audit;
use crate::cli::claim::samples::Sample;

/// Lists the keys with their fingerprints, so that two deployments can be compared without showing
/// a secret.
pub(super) fn list(context: &ClaimContext<'_>, checks: &mut Checks) {
    let keys: Vec<&SigningKey> = context.keys.iter().collect();
    let shown: Vec<String> = keys
        .iter()
        .map(|key| format!("{} (fingerprint {})", key.id(), key.fingerprint()))
        .collect();
    let first = keys.first().map_or("", |key| key.id());
    let message = format!(
        "signing key: `{first}`; accepted keys: {}",
        shown.join(", ")
    );
    let secrets: BTreeSet<String> = keys.iter().map(|key| key.fingerprint()).collect();
    if secrets.len() < keys.len() {
        checks.push(
            "keys",
            Diagnosis::Warning,
            format!("two keys have the same secret; {message}"),
            Some("To rotate a key, add a new secret under a new id".to_owned()),
        );
    } else {
        checks.add("keys", Diagnosis::Fine, message);
    }
}

/// Reports keys that tickets need, and redeems the newest ticket.
pub(super) async fn verify(context: &ClaimContext<'_>, audit: Audit, checks: &mut Checks) {
    let has_no_findings = audit.findings.is_empty() && audit.unread.is_none();
    for finding in audit.findings {
        checks.push(
            "tickets",
            finding.severity.into(),
            finding.why,
            Some(finding.fix),
        );
    }
    if let Some(unread) = audit.unread {
        checks.add("tickets", Diagnosis::Skipped, unread);
    }
    let genuine = audit
        .samples
        .iter()
        .filter(|sample| sample.seen.verified == Some(Ok(())));
    match genuine.max_by_key(|sample| sample.ticket.at_ms) {
        Some(newest) => redeem(context, newest, checks).await,
        None if has_no_findings => checks.add(
            "tickets",
            Diagnosis::Fine,
            "no recent ticket was found to verify",
        ),
        None => {}
    }
}

async fn redeem(context: &ClaimContext<'_>, sample: &Sample, checks: &mut Checks) {
    let Sample {
        seen,
        ticket,
        verdict,
    } = sample;
    let signed = format!(
        "the ticket in {} is signed with key `{}`",
        seen.position(),
        seen.key_id
    );
    let Some(Ok(location)) = verdict else {
        let message = format!("{signed}, but refers to another store: {}", ticket.uri);
        let remedy = "Set claim_check.store to the address in the tickets. If the objects were moved, list that address \
                      in claim_check.earlier_stores or claim_check.earlier_reference_stores instead";
        return checks.push(
            "tickets",
            Diagnosis::Error,
            message,
            Some(remedy.to_owned()),
        );
    };
    let verified = VerifiedTicket {
        ticket: ticket.clone(),
        location: location.clone(),
    };
    checks.store = Some(location.store);
    match context.value(&verified).await {
        Ok(_) => checks.add(
            "tickets",
            Diagnosis::Fine,
            format!("{signed}, and its value is intact"),
        ),
        Err(failure) if failure.is_erased() => checks.add(
            "tickets",
            Diagnosis::Fine,
            format!("{signed}, and its value was erased"),
        ),
        Err(failure) if failure.is_loss() => {
            let message = format!("{signed}, but its object is missing or corrupt: {failure}");
            let remedy = format!(
                "Run `sizegate claim verify {}`, and check the store's lifecycle rules",
                seen.topic
            );
            checks.push("tickets", Diagnosis::Error, message, Some(remedy));
        }
        Err(failure) => checks.failed("tickets", Diagnosis::Error, &failure, "s3:GetObject"),
    }
    checks.store = None;
}
