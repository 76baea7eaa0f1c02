//! Merges the problems of one family's members into one, because they describe the same risk.

use std::collections::BTreeMap;

use sizegate_config::Ignore;
use sizegate_protocol::vocabulary::FindingRule;

use crate::findings::causes::Occurrence;

/// Returns the most serious problem, extended with the others. Problems that an `ignore` entry
/// accepts stay separate, so that the entry hides nothing else.
pub(super) fn into_one(mut problems: Vec<Occurrence>, ignore: &[Ignore]) -> Vec<Occurrence> {
    problems.sort_by_key(|problem| (problem.severity, problem.rule));
    let mut by_entry: BTreeMap<_, Vec<Occurrence>> = BTreeMap::new();
    for problem in problems {
        let entries = problem.accepted_by(ignore);
        by_entry.entry(entries).or_default().push(problem);
    }
    let groups = by_entry.into_values();
    groups
        .filter_map(|group| group.into_iter().reduce(merge))
        .collect()
}

fn merge(mut first: Occurrence, other: Occurrence) -> Occurrence {
    if other.rule == first.rule {
        first.merge(other);
        return first;
    }
    if !first.why.contains(summary(other.rule)) {
        first.why = format!("{} {}", first.why, summary(other.rule));
    }
    first.values.extend(other.values);
    for fix in [other.fix.introduced_by("In addition: ")]
        .into_iter()
        .chain(other.also)
    {
        first.also.get_or_insert_default().merge(fix);
    }
    first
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
