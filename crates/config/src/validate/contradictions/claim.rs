//! Finds settings that contradict the claim check.

use sizegate_ticket::StoreUri;

use crate::mistakes::{Report, child_path};
use crate::patterns::TopicPattern;
use crate::types::claim::{ClaimCheck, Lifetime};
use crate::types::{Config, Decode};

const REFERENCE_STORE: &str = "claim_check.reference_store";

pub(super) fn find(config: &Config, report: &mut Report) {
    const SECTION: &str = "claim_check";
    if let Some(claim_check) = &config.claim_check {
        stores(claim_check, report);
    }
    for (i, rule) in config.rules.iter().enumerate() {
        let Some(offload) = &rule.offload else {
            continue;
        };
        let path = format!("rules[{i}]");
        let action = &child_path(&path, "action");
        let Some(claim_check) = &config.claim_check else {
            // If the section is present but invalid, that has already been reported.
            if report.is_empty() {
                report.contradiction(
                    &[action, SECTION],
                    format!(
                        "`{}` needs the section `claim_check`, which configures the object store \
                         and the signing keys",
                        rule.action
                    ),
                );
            }
            continue;
        };
        if offload.lifetime == Lifetime::Reference && claim_check.reference_store.is_none() {
            report.contradiction(
                &[&format!("{path}.offload.lifetime"), REFERENCE_STORE],
                "`reference` needs `claim_check.reference_store`, a bucket or folder that no lifecycle rule expires",
            );
        }
        if rule.offloading().is_none() {
            continue;
        }
        if config.decode == Decode::Never {
            report.contradiction(
                &[action, "inspection.decode"],
                "`offload` needs compressed batches to be decoded, but `inspection.decode` is `never`",
            );
        }
        for (j, topic) in rule.topics.iter().enumerate() {
            let TopicPattern::Exact(name) = topic else {
                continue;
            };
            let topic = &format!("{path}.topics[{j}]");
            if name.starts_with("__") {
                report.contradiction(
                    &[topic, action],
                    format!("`{name}` is an internal Kafka topic: its readers cannot redeem tickets, so it is never offloaded"),
                );
            }
            if *name == claim_check.fallback.topic {
                report.contradiction(
                    &[topic, "claim_check.fallback.topic"],
                    format!(
                        "`{name}` is the fallback topic: it holds tickets, and is never offloaded"
                    ),
                );
            }
        }
    }
}

/// Reports stores that overlap, and addresses that do not identify one store.
fn stores(claim_check: &ClaimCheck, report: &mut Report) {
    const STORE: &str = "claim_check.store";
    let earlier = |key: &'static str, uris: &[StoreUri]| -> Vec<(String, StoreUri)> {
        let entry = |(i, uri): (usize, &StoreUri)| (format!("claim_check.{key}[{i}]"), uri.clone());
        uris.iter().enumerate().map(entry).collect()
    };
    let store = &claim_check.store;
    let mut known = vec![(STORE.to_owned(), store.clone())];
    let mut addresses = earlier("earlier_stores", &claim_check.earlier_stores);
    if let Some(reference) = &claim_check.reference_store {
        if contains(store, &reference.uri) || contains(&reference.uri, store) {
            report.contradiction(
                &[REFERENCE_STORE, STORE],
                format!(
                    "`{}` overlaps `claim_check.store: {store}`, whose objects expire by age: use another bucket or a \
                     separate folder",
                    reference.uri
                ),
            );
        }
        known.push((REFERENCE_STORE.to_owned(), reference.uri.clone()));
        addresses.extend(earlier("earlier_reference_stores", &reference.earlier));
    }
    for (key, uri) in addresses {
        if let Some((other, _)) = known.iter().find(|(_, other)| *other == uri) {
            report.contradiction(
                &[&key, other],
                format!("`{uri}` is already named by `{other}`"),
            );
        }
        known.push((key, uri));
    }
}

/// Returns whether `inner` is the same location as `outer` or is below it.
fn contains(outer: &StoreUri, inner: &StoreUri) -> bool {
    format!("{inner}/").starts_with(&format!("{outer}/"))
}
