//! Merges the findings about one family's members into one, because they describe the same risk.

use std::collections::BTreeMap;

use sizegate_config::Ignore;
use sizegate_protocol::vocabulary::FindingRule;

use crate::findings::{Acknowledged, Finding, acknowledge};

/// Returns the most serious finding, extended with the others. Findings that an `ignore` entry accepts stay separate, so
/// that the entry hides nothing else.
pub(super) fn into_one(mut findings: Vec<Finding>, ignore: &[Ignore]) -> Vec<Finding> {
    let accepted = acknowledge(&mut findings, ignore);
    findings.sort_by_key(|finding| (finding.severity, finding.rule));
    let merged = findings.into_iter().reduce(merge);
    let mut by_rule: BTreeMap<FindingRule, Finding> = BTreeMap::new();
    for Acknowledged { finding, .. } in accepted {
        let finding = by_rule
            .remove(&finding.rule)
            .into_iter()
            .chain([finding])
            .reduce(merge);
        by_rule.extend(finding.map(|finding| (finding.rule, finding)));
    }
    merged.into_iter().chain(by_rule.into_values()).collect()
}

fn merge(mut first: Finding, other: Finding) -> Finding {
    for value in other.values {
        if !first.values.contains(&value) {
            first.values.push(value);
        }
    }
    if other.rule == first.rule {
        first.topics.extend(other.topics);
        first.topics.sort();
        first.topics.dedup();
        if !first.fix.contains(&other.fix) {
            let are_commands = is_command(&first.fix) && is_command(&other.fix);
            first.fix += if are_commands { " && " } else { ". " };
            first.fix += &other.fix;
        }
    } else if !first.why.contains(summary(other.rule)) {
        first.why = format!("{} {}", first.why, summary(other.rule));
        let fixes = first.also.into_iter().chain([other.fix]).chain(other.also);
        first.also = Some(fixes.collect::<Vec<_>>().join(". "));
    }
    first
}

fn is_command(fix: &str) -> bool {
    fix.starts_with("kafka-")
}

/// Describes a further problem of the family in one sentence.
const fn summary(rule: FindingRule) -> &'static str {
    match rule {
        FindingRule::FamilyWriterTooSmall => {
            "The max.request.size of the producer that writes retries and dead letters is too small as well."
        }
        FindingRule::FamilyCodec => {
            "A member's compression.type also differs from the main topic's."
        }
        FindingRule::FamilyUncompressed => {
            "A record that fits only when compressed may also be too large as an uncompressed dead letter."
        }
        _ => "A member's limit is too small as well.",
    }
}
