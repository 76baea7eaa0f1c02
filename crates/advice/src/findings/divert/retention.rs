//! Checks that a side topic keeps a diverted record for as long as its origin would have.

use crate::findings::{
    CLEANUP_POLICY, ComparedValue, Comparison, FindingRule, Fix, Occurrence, RETENTION_MS, Severity,
};
use sizegate_policy::facts::TopicFacts;
use sizegate_policy::settings::MaxRecordAge;
use sizegate_protocol::vocabulary::TIMESTAMP_TYPE;

/// Returns the origin with the longest retention. Compacted origins have their own finding.
fn longest<'a>(origins: &[&'a TopicFacts]) -> Option<&'a TopicFacts> {
    let deletes = |origin: &&TopicFacts| {
        origin
            .cleanup()
            .is_some_and(|cleanup| cleanup.value().deletes)
    };
    origins
        .iter()
        .copied()
        .filter(deletes)
        .max_by_key(|origin| origin.time_limit())
}

fn uses_append_time(topic: &TopicFacts) -> Option<bool> {
    Some(topic.uses_append_time()?.value())
}

/// Returns the settings with which a new side topic keeps each copy for the retention of its
/// origins, whatever its timestamp.
pub(super) fn for_new_topic(origins: &[&TopicFacts]) -> Vec<(&'static str, String)> {
    let retention = longest(origins).and_then(|origin| origin.retention_ms());
    let mut settings = Vec::from_iter(retention.map(|ms| (RETENTION_MS, ms.value().to_string())));
    // The brokers' defaults could delete a copy earlier.
    settings.push(("retention.bytes", "-1".to_owned()));
    settings.push((CLEANUP_POLICY, "delete".to_owned()));
    settings.push((TIMESTAMP_TYPE, "LogAppendTime".to_owned()));
    settings
}

/// Advises `LogAppendTime` for a side topic, unless [`too_short`] reports it.
pub(super) fn advice(
    comparison: &Comparison<'_>,
    side: &str,
    origins: &[&TopicFacts],
) -> Option<Fix> {
    let facts = comparison.topic(side)?;
    let is_reported = facts.time_limit() != Some(MaxRecordAge::Forever)
        && origins
            .iter()
            .any(|origin| uses_append_time(origin) == Some(true));
    (!uses_append_time(facts)? && !is_reported).then(|| {
        let change = format!("--add-config {TIMESTAMP_TYPE}=LogAppendTime");
        Fix::command(side, |side| comparison.commands().alter_topic(side, &change)).introduced_by(
            "A side topic without LogAppendTime can delete a record with an old timestamp at once, and redrive may withhold \
             such a record as uncertain. Run: ",
        )
    })
}

/// Reports a side topic that deletes copies early.
pub(super) fn too_short(
    comparison: &Comparison<'_>,
    side: &TopicFacts,
    origins: &[&TopicFacts],
) -> Option<Occurrence> {
    let limit @ MaxRecordAge::AtMost(_) = side.time_limit()? else {
        return None;
    };
    let mut values = Vec::new();
    let mut reasons = Vec::new();
    let mut settings = Vec::new();
    if let Some(origin) = longest(origins)
        && origin.time_limit().is_some_and(|own| own > limit)
    {
        for topic in [origin, side] {
            let ms = topic.retention_ms()?;
            values.push(ComparedValue::new(
                &*topic.name,
                RETENTION_MS,
                ms.value().to_string(),
                ms.source().label(),
            ));
        }
        reasons.push("Its retention is shorter.");
        settings.push(format!("{RETENTION_MS}={}", origin.retention_ms()?.value()));
    }
    let by_append_time = origins
        .iter()
        .find(|origin| uses_append_time(origin) == Some(true));
    if let Some(origin) = by_append_time
        && uses_append_time(side) == Some(false)
    {
        for (topic, kind) in [(*origin, "LogAppendTime"), (side, "CreateTime")] {
            let source = topic.uses_append_time()?.source();
            values.push(ComparedValue::new(
                &*topic.name,
                TIMESTAMP_TYPE,
                kind,
                source.label(),
            ));
        }
        reasons.push("Its retention starts at the producer's timestamp, which may be old.");
        settings.push(format!("{TIMESTAMP_TYPE}=LogAppendTime"));
    }
    let why =
        "The side topic can delete an acknowledged record earlier than its original topic would.";
    (!settings.is_empty()).then(|| Occurrence {
        severity: Severity::Warning,
        rule: FindingRule::DivertRetentionShort,
        topics: vec![side.name.to_string()],
        values,
        why: format!("{why} {}", reasons.join(" ")),
        fix: Fix::command(&side.name, |side| {
            let change = format!("--add-config {}", settings.join(","));
            comparison.commands().alter_topic(side, &change)
        }),
        also: None,
    })
}
