//! Formats suggested limits as YAML rules or as JSON.

use std::collections::BTreeMap;
use std::fmt::Write;

use serde_json::{Value, json};
use sizegate_advice::findings::{InternalTopicOwner, internal_topic_owner};
use sizegate_config::{HostPort, OFFLOAD_ABOVE_BYTES, size_text};
use sizegate_protocol::text::pluralize;
use sizegate_protocol::vocabulary::BATCHING_BYTES;

use super::exposition::Excluded;
use super::limits::{Proposal, TopicLimits, WithheldReason};
use super::offload::Gain;
use super::{Keep, KnownCluster, SuggestArgs, TopicSuggestions};
use crate::version;

/// Writes a configuration with one rule per topic, comments on the topics that get none, and the
/// rules for patterns.
pub(super) fn yaml(
    args: &SuggestArgs,
    found: &BTreeMap<String, TopicSuggestions>,
    skipped: &[String],
    pattern_rules: &str,
    has_other: bool,
    cluster: &KnownCluster<'_>,
) -> String {
    let mut out = String::new();
    let passes = match args.keep {
        Keep::All => "Each limit allows all measured sizes plus a margin, rounded up",
        Keep::P999 => "Each limit is p99.9 of the measured sizes plus a margin, rounded up",
    };
    line(
        &mut out,
        format_args!(
            "# Suggested by sizegate {} from {}:",
            version::LINE,
            one_line(&args.from)
        ),
    );
    line(
        &mut out,
        format_args!("# {passes}. Future records may be larger, so start in observe mode."),
    );
    if !pattern_rules.is_empty()
        || found
            .values()
            .any(|found| matches!(found.limits.uncompressed, Proposal::Limit(_)))
    {
        line(
            &mut out,
            format_args!(
                "# uncompressed_bytes must exceed the producers' batch.size, or their full batches are refused in a burst."
            ),
        );
    }
    if !pattern_rules.is_empty() && cluster.may_rewrite {
        line(
            &mut out,
            format_args!(
                "# Keep your rules that offload or divert before these, because only a topic's first rule applies."
            ),
        );
    }
    if has_other {
        line(
            &mut out,
            format_args!(
                "# Topics without their own metric label (telemetry.topics) are not included."
            ),
        );
    }
    let (ready, unsure): (Vec<_>, Vec<_>) = found
        .iter()
        .partition(|(_, found)| found.limits.has_limit());
    for (name, found) in &unsure {
        let why = match &found.limits.record {
            Proposal::Withheld { reason, .. } => reason.explanation().to_owned(),
            Proposal::Leave { .. } => "some records are too large for a useful limit".to_owned(),
            other => format!(
                "{} measured, fewer than {}",
                counted(other.measured(), "record"),
                args.at_least
            ),
        };
        line(
            &mut out,
            format_args!("# {}: no suggestion: {why}", one_line(name)),
        );
    }
    for (name, found) in &unsure {
        if let Some(excluded) = describe_excluded(&found.excluded) {
            line(&mut out, format_args!("# {}: {excluded}", one_line(name)));
        }
        if let Some(gain) = &found.gain {
            line(
                &mut out,
                format_args!("# {}: {}", one_line(name), would_gain(gain)),
            );
        }
    }
    for name in skipped {
        let owner = internal_topic_owner(name, false).map_or("others'", InternalTopicOwner::label);
        line(
            &mut out,
            format_args!(
                "# {}: skipped because it is one of {owner} topics, whose producer cannot skip a refused record",
                one_line(name)
            ),
        );
    }
    line(
        &mut out,
        format_args!("{}", cluster_section(cluster.brokers)),
    );
    line(&mut out, format_args!("mode: observe"));
    if ready.is_empty() && pattern_rules.is_empty() {
        line(&mut out, format_args!("rules: []"));
        return out;
    }
    line(&mut out, format_args!("rules:"));
    for (name, found) in ready {
        let TopicSuggestions { limits, gain, .. } = found;
        let warning = found.has_large_batches.then(|| batch_warning(name));
        let name = Value::from(name.as_str());
        line(&mut out, format_args!("  - name: {name}"));
        line(&mut out, format_args!("    topics: [{name}]"));
        if let Some(excluded) = describe_excluded(&found.excluded) {
            line(&mut out, format_args!("    # {excluded}"));
        }
        if let Some(warning) = warning {
            line(&mut out, format_args!("    # Warning: {warning}"));
        }
        line(&mut out, format_args!("    limits:"));
        entry(&mut out, args, "record_bytes", "record", &limits.record);
        entry(
            &mut out,
            args,
            "uncompressed_bytes",
            "batch",
            &limits.uncompressed,
        );
        entry(&mut out, args, "batch_bytes", "batch", &limits.batch);
        if let Some(gain) = gain {
            line(&mut out, format_args!("      # {}", would_gain(gain)));
        }
    }
    out + pattern_rules
}

/// Returns the `cluster` section. Unknown brokers get a placeholder, so that the output is still a
/// valid configuration.
fn cluster_section(brokers: Option<&[HostPort]>) -> String {
    let Some(brokers) = brokers else {
        return "# The broker addresses are unknown. Replace this placeholder, or override it with --bootstrap-servers.\n\
                cluster: {bootstrap_servers: [localhost:9092]}"
            .to_owned();
    };
    let brokers: Value = brokers.iter().map(ToString::to_string).collect();
    format!("cluster: {{bootstrap_servers: {brokers}}}   # add your TLS and SASL settings, if any")
}

/// Describes the risk of a `record_bytes` that is below the size of a topic's batches.
pub(super) fn batch_warning(topic: &str) -> String {
    format!(
        "{} has batches above the suggested record_bytes. If a Java producer up to 4.1 has a \
         batch.size above that limit, an oversized record fails its whole batch \
         (docs/reference/clients.md#after-a-refusal).",
        one_line(topic)
    )
}

fn describe_excluded(excluded: &Excluded) -> Option<String> {
    let counts = [
        (excluded.refused_batches, "refused batch"),
        (excluded.diverted_records, "diverted record"),
    ];
    let counts = counts.iter().filter(|(count, _)| *count > 0.0);
    let counts: Vec<String> = counts.map(|(count, what)| counted(*count, what)).collect();
    (!counts.is_empty()).then(|| {
        format!(
            "not measured, and not allowed for: {}. /api/v1/refusals lists the recent sizes",
            counts.join(" and ")
        )
    })
}

fn would_gain(gain: &Gain) -> String {
    format!(
        "the claim check would offload {} of {} and at least {:.0}% of the topic's uncompressed bytes: action: \
         offload, above: {}, and claim_check.reference_store if the topic is compacted or has a long retention \
         (docs/claim-check.md)",
        gain.records,
        counted(gain.measured, "record"),
        (100.0 * gain.share).floor(),
        size_text(OFFLOAD_ABOVE_BYTES)
    )
}

/// Writes one limit, with a comment on how much it would have refused.
fn entry(out: &mut String, args: &SuggestArgs, key: &str, what: &str, finding: &Proposal) {
    match finding {
        Proposal::Limit(found) => {
            let refuses = refusing(found.refuses, found.measured, what);
            let tighter = found.tighter.map_or_default(|(bytes, refuses)| {
                let refuses = refusing(refuses, found.measured, what);
                format!(
                    "; p99.9 + {}%: {}, {refuses}",
                    args.margin,
                    size_text(bytes)
                )
            });
            let floor = if found.is_current {
                " that were forwarded; kept at the current limit"
            } else {
                ""
            };
            let raised = found.raised_for.map_or_default(|bytes| {
                format!("; raised because unmeasured batches may hold up to {bytes} bytes")
            });
            line(
                out,
                format_args!(
                    "      {key}: {}   # {refuses}{floor}{raised}{tighter}",
                    size_text(found.bytes)
                ),
            );
        }
        Proposal::Leave {
            measured,
            all_within: Some(bytes),
        } if key == "batch_bytes" => line(
            out,
            format_args!(
                "      {key}: inherit   # {}, none above {}; a limit under {} makes clients lose small records",
                counted(*measured, what),
                size_text(*bytes),
                size_text(BATCHING_BYTES)
            ),
        ),
        Proposal::Leave { measured, .. } => {
            line(
                out,
                format_args!(
                    "      # no {key}: {} measured, some too large for a useful limit",
                    counted(*measured, what)
                ),
            );
        }
        Proposal::Withheld { reason, .. } => {
            line(
                out,
                format_args!("      # no {key}: {}", reason.explanation()),
            );
        }
        Proposal::TooFew { measured } => {
            line(
                out,
                format_args!(
                    "      # no {key}: only {} measured",
                    counted(*measured, what)
                ),
            );
        }
    }
}

/// Formats a count like [`counted`](sizegate_protocol::text::counted), but without digit grouping,
/// as befits YAML.
fn counted(n: f64, what: &str) -> String {
    format!("{n} {}", pluralize(n as u64, what))
}

fn refusing(refuses: f64, measured: f64, what: &str) -> String {
    let all = counted(measured, what);
    if refuses == 0.0 {
        return format!("refuses none of {all}");
    }
    let percent = 100.0 * refuses / measured;
    let percent = if percent < 0.01 {
        "under 0.01".to_owned()
    } else {
        format!("{percent:.2}")
    };
    format!("refuses {refuses} of {all} ({percent}%)")
}

/// Describes the suggestions as JSON.
pub(super) fn to_json(
    args: &SuggestArgs,
    found: &BTreeMap<String, TopicSuggestions>,
    skipped: &[String],
) -> Value {
    let topics = found.iter().map(|(name, TopicSuggestions { limits, gain, excluded, mains, .. })| {
        let offload = gain.map(|gain| {
            json!({
                "above": OFFLOAD_ABOVE_BYTES, "records": gain.records, "measured": gain.measured,
                "bytes_at_least": gain.bytes, "share_at_least": gain.share,
            })
        });
        let of = |finding: &Proposal| match finding {
            Proposal::Limit(found) => json!({
                "bytes": found.bytes, "measured": found.measured, "refuses": found.refuses,
                "tighter": found.tighter.map(|(bytes, refuses)| json!({"bytes": bytes, "refuses": refuses})),
                "raised_for_bytes": found.raised_for,
            }),
            Proposal::Leave { measured, all_within } => json!({"measured": measured, "all_within": all_within}),
            Proposal::Withheld { measured, reason } => json!({"measured": measured, "withheld": reason.label()}),
            Proposal::TooFew { measured } => json!({"measured": measured}),
        };
        json!({
            "topic": name, "record_bytes": of(&limits.record),
            "uncompressed_bytes": of(&limits.uncompressed), "batch_bytes": of(&limits.batch), "offload": offload,
            "refused_batches": excluded.refused_batches, "diverted_records": excluded.diverted_records,
            "main_topics": mains,
        })
    });
    json!({"from": args.from, "topics": topics.collect::<Vec<_>>(), "left_out": skipped})
}

impl TopicLimits {
    /// Returns whether there is at least one limit to set.
    pub(super) fn has_limit(&self) -> bool {
        [&self.record, &self.uncompressed, &self.batch]
            .iter()
            .any(|finding| matches!(finding, Proposal::Limit(_)))
    }
}

impl Proposal {
    fn measured(&self) -> f64 {
        match self {
            Self::TooFew { measured }
            | Self::Leave { measured, .. }
            | Self::Withheld { measured, .. } => *measured,
            Self::Limit(found) => found.measured,
        }
    }
}

impl WithheldReason {
    const fn label(self) -> &'static str {
        match self {
            Self::Compressed => "compressed_batches_unmeasured",
            Self::Offloaded => "offloaded",
            Self::FamilyMember => "family_member",
        }
    }

    const fn explanation(self) -> &'static str {
        match self {
            Self::Compressed => {
                "some compressed batches were not measured and may hold records of any size. Restart the proxy with \
                 `inspection: {decode: always}` and collect traffic again, or run `sizegate scan` without --sample"
            }
            Self::FamilyMember => {
                "the topic is declared as a retry or dead-letter topic, or named like one, and a limit of its own could \
                 block failed records (docs/families.md)"
            }
            Self::Offloaded => {
                "the topic's values are offloaded, so tickets were measured instead of what producers send"
            }
        }
    }
}

/// Replaces control characters, so that a name cannot end a YAML comment.
pub(super) fn one_line(text: &str) -> String {
    text.chars()
        .map(|c| if c.is_control() { '\u{fffd}' } else { c })
        .collect()
}

fn line(out: &mut String, what: std::fmt::Arguments<'_>) {
    let written = writeln!(out, "{what}");
    debug_assert!(written.is_ok(), "a String takes all that is written");
}
