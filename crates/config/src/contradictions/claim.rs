//! Finds settings that contradict the claim check.

use crate::mistakes::{Report, child_path};
use crate::{Config, Decode, TopicPattern};

pub(super) fn find(config: &Config, report: &mut Report) {
    const SECTION: &str = "claim_check";
    for (i, rule) in config.rules.iter().enumerate() {
        if rule.offload.is_none() {
            continue;
        }
        let path = format!("rules[{i}]");
        let action = &child_path(&path, "action");
        let Some(claim_check) = &config.claim_check else {
            // If the section is present but invalid, that has already been reported.
            if report.is_empty() {
                report.contradiction(
                    &[action, SECTION],
                    format!("`{}` needs the section `claim_check`, which configures the object store and the signing keys", rule.action),
                );
            }
            continue;
        };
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
