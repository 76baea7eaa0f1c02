//! Formats the results of a scan as text.

use std::cmp::Reverse;
use std::fmt::Write;

use sizegate_policy::Size;
use sizegate_protocol::text::{counted, grouped, row, table};
use sizegate_protocol::vocabulary::LimitSource;

use super::tally::{Example, FindingKind, Occurrences, ScanFinding, TopicTally};

/// Formats one row per topic, largest record first, and then the details of the topics that are
/// over a limit.
pub(super) fn survey(tallies: &[(String, TopicTally)], without_records: &str) -> String {
    let mut tallies = Vec::from_iter(tallies);
    tallies.sort_by_key(|(_, tally)| Reverse(tally.largest_record().map(Size::bytes)));
    let mut rows = vec![row(["TOPIC", "LARGEST RECORD", "VERDICT"])];
    rows.extend(tallies.iter().map(|(topic, tally)| {
        let largest = tally
            .largest_record()
            .map_or_else(|| "-".to_owned(), size_text);
        row([
            topic,
            &largest,
            tally.worst_verdict().unwrap_or(without_records),
        ])
    }));
    let over = tallies.iter().filter(|(_, tally)| tally.is_over_limit());
    table(&rows) + "\n" + &String::from_iter(over.map(|(topic, tally)| text(topic, tally)))
}

/// Formats the results for one topic.
pub(super) fn text(topic: &str, tally: &TopicTally) -> String {
    let mut out = String::new();
    line(
        &mut out,
        format_args!(
            "{topic}: {}, {}, {}",
            counted(tally.batches, "batch"),
            counted(tally.records, "record"),
            counted(tally.bytes, "byte")
        ),
    );
    if tally.sample > 1 {
        line(
            &mut out,
            format_args!(
                "  record sizes were sampled from one in {} batches; all batches were checked against the limits",
                grouped(tally.sample)
            ),
        );
    }
    out.push_str(&sizes(tally));
    if let Some(bytes) = tally.largest_offloaded_bytes() {
        let bytes = counted(bytes, "byte");
        line(
            &mut out,
            format_args!("  largest offloaded value: {bytes}; the sizes above count its ticket"),
        );
    }
    for (kind, title) in [
        (FindingKind::Refused, "would be refused"),
        (FindingKind::Observed, "over a limit, observed only"),
        (FindingKind::Diverted, "would have records diverted"),
        (FindingKind::Offloaded, "would be offloaded"),
        (FindingKind::Near, "near a limit"),
    ] {
        for (finding, found) in tally
            .found
            .iter()
            .filter(|(finding, _)| finding.kind == kind)
        {
            line(
                &mut out,
                format_args!("  {title}: {}", describe(finding, found)),
            );
        }
    }
    if tally.offloaded_records > 0 {
        let values = counted(tally.offloaded_records, "value");
        let bytes = counted(tally.offloaded_bytes, "byte");
        line(&mut out, format_args!("    {values}, {bytes}"));
    }
    if tally.diverted_batches() > 0 {
        line(
            &mut out,
            format_args!(
                "  records of {} of {} would go to a side topic, and consumers of this topic would not see them",
                grouped(tally.diverted_batches()),
                counted(tally.batches, "batch")
            ),
        );
    } else if !tally.refuses() && tally.batches > 0 {
        let conclusion = match (tally.enforceable_batches > 0, tally.unevaluated_batches) {
            (true, _) => {
                "nothing is refused while observing, but enforcing would act on the batches that are over a limit"
            }
            (false, 0) => "nothing would be refused",
            (false, _) => "none of the checked batches would be refused",
        };
        line(&mut out, format_args!("  {conclusion}"));
    }
    for (count, noun, reason) in [
        (
            tally.unevaluated_batches,
            "batch",
            "not checked (old message format, corrupt, or left to the broker to validate)",
        ),
        (
            tally.unmeasured_batches,
            "batch",
            "could not be measured completely",
        ),
        (tally.control_batches, "transaction marker", "skipped"),
        (tally.deleted_offsets, "offset", "deleted during the scan"),
    ] {
        if count > 0 {
            line(
                &mut out,
                format_args!("  {} {reason}", counted(count, noun)),
            );
        }
    }
    out.push('\n');
    out
}

fn sizes(tally: &TopicTally) -> String {
    let mut rows = vec![row(["  bytes", "p50", "p90", "p99", "p99.9", "max"])];
    for (gate, sketch) in tally.sizes() {
        let of = |per_mille| grouped(sketch.per_mille(per_mille));
        rows.push(row([
            &format!("  {gate}"),
            &of(500),
            &of(900),
            &of(990),
            &of(999),
            &grouped(sketch.largest()),
        ]));
    }
    table(&rows)
}

fn describe(finding: &ScanFinding, found: &Occurrences) -> String {
    let batches = counted(found.batches, "batch");
    let mut description = format!("{batches} at gate {}", finding.gate);
    if let Some(limit) = found.limit_bytes {
        let _ = write!(description, ", limit {}", grouped(limit));
    }
    match &finding.source {
        Some((LimitSource::Rule, Some(rule))) => {
            let _ = write!(description, " (rule \"{rule}\")");
        }
        Some((LimitSource::Family, Some(member))) => {
            let _ = write!(description, " (family member {member})");
        }
        Some((source, _)) => {
            let _ = write!(description, " ({source})");
        }
        None => {}
    }
    if let Some(size) = found.largest {
        let _ = write!(description, ", largest {}", size_text(size));
    }
    let locations: Vec<String> = found.examples.iter().map(location).collect();
    if !locations.is_empty() {
        let _ = write!(description, "; at {}", locations.join(", "));
    }
    description
}

/// Formats `PARTITION@OFFSET`, followed by the record's position in its batch if it is known.
fn location(example: &Example) -> String {
    let mut location = format!("{}@{}", example.partition, example.offset);
    if let Some(record) = example.record {
        let _ = write!(location, " (record {record})");
    }
    location
}

fn size_text(size: Size) -> String {
    match size {
        Size::Exact(bytes) => grouped(bytes),
        Size::AtLeast(bytes) => format!("at least {}", grouped(bytes)),
    }
}

fn line(out: &mut String, text: std::fmt::Arguments<'_>) {
    let _ = writeln!(out, "{text}");
}
