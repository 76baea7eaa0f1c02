//! Renders the `claim_check` section.

use serde_json::{Value, json};

use super::{path, patterns, section, texts};
use crate::files::redact::{HIDDEN, without_credentials};
use crate::raw::scalars::duration_text;
use crate::types::claim::{ClaimCheck, ClaimKey, StoreOption};
use crate::types::origins::{Mirror, TrustedOrigin};

/// The store options that are not secret.
const SHOWN_OPTIONS: [&str; 4] = [
    "allow_http",
    "endpoint",
    "region",
    "virtual_hosted_style_request",
];

pub(super) fn claim_check(claim: &ClaimCheck) -> Value {
    let key = |key: &ClaimKey| json!({"id": key.id, "secret": HIDDEN});
    let reference = claim.reference_store.as_ref();
    section([
        ("store", Some(json!(claim.store.to_string()))),
        ("store_options", options(&claim.store_options)),
        ("earlier_stores", texts(&claim.earlier_stores)),
        (
            "reference_store",
            reference.map(|store| json!(store.uri.to_string())),
        ),
        (
            "reference_store_options",
            reference.and_then(|store| options(&store.options)),
        ),
        (
            "earlier_reference_stores",
            reference.and_then(|store| texts(&store.earlier)),
        ),
        ("keys", Some(claim.keys.iter().map(key).collect())),
        ("layout", Some(json!(claim.layout))),
        ("retention", Some(json!(duration_text(claim.retention)))),
        ("grace", Some(json!(duration_text(claim.grace)))),
        (
            "fallback",
            Some(json!({
                "topic": claim.fallback.topic,
                "on_missing": claim.fallback.on_missing,
                "on_corrupt": claim.fallback.on_corrupt,
            })),
        ),
        (
            "trusted_origins",
            list(&claim.trusted_origins, trusted_origin),
        ),
        ("mirrors", list(&claim.mirrors, mirror)),
    ])
}

/// Renders each entry of a list. An empty list is left out.
fn list<T>(entries: &[T], render: fn(&T) -> Value) -> Option<Value> {
    (!entries.is_empty()).then(|| entries.iter().map(render).collect())
}

fn options(options: &[StoreOption]) -> Option<Value> {
    let option = |option: &StoreOption| {
        let is_shown = SHOWN_OPTIONS.contains(&option.key.as_str());
        let value = if is_shown {
            without_credentials(&option.value)
        } else {
            HIDDEN.to_owned()
        };
        (option.key.clone(), value)
    };
    (!options.is_empty()).then(|| options.iter().map(option).collect())
}

fn trusted_origin(origin: &TrustedOrigin) -> Value {
    section([
        ("cluster_id", origin.cluster_id().map(|id| json!(id))),
        ("topics", Some(patterns(origin.topics()))),
        ("copied_to", Some(json!(origin.copied_to()))),
    ])
}

fn mirror(mirror: &Mirror) -> Value {
    section([
        ("cluster_id", Some(json!(mirror.cluster_id))),
        ("config_file", mirror.config_file.as_deref().map(path)),
    ])
}
