//! Finds limits that can never be the reason for a refusal, using the arithmetic of Kafka's record
//! format.

use sizegate_protocol::batch::{BATCH_HEADER_BYTES, ESTIMATE_OVERHEAD_BYTES, estimate};
use sizegate_protocol::inspect::ratio_bytes;
use sizegate_protocol::vocabulary::Gate;

use crate::types::sizes::size_text;
use crate::types::{BatchLimit, Limits};

/// The minimum and maximum bytes that a magic-2 record adds to its key, value and headers: length,
/// attributes, timestamp delta and offset delta (Kafka's `DefaultRecord`).
const MIN_RECORD_OVERHEAD_BYTES: u64 = 1 + 1 + 1 + 1;
const MAX_RECORD_OVERHEAD_BYTES: u64 = 5 + 1 + 10 + 5;

/// Describes each limit that is provably redundant, with its value and the limit that makes it so.
pub(super) fn redundant_limits(limits: &Limits) -> Vec<String> {
    let limit_of = |gate: Gate| {
        let mut inside = limits.inside();
        inside
            .find(|(set, _)| *set == gate)
            .and_then(|(_, limit)| limit.number())
    };
    let ratio = limits.ratio.and_then(|ratio| ratio.number());
    let batch = match limits.batch_bytes {
        Some(BatchLimit::Bytes(bytes)) => Some(bytes),
        _ => None,
    };
    let mut redundant = Vec::new();
    let mut compare = |gate: Gate, smallest_above: &dyn Fn(u64) -> u64, other: Gate| {
        if let (Some(limit), Some(bound)) = (limit_of(gate), limit_of(other))
            && smallest_above(limit) > bound
        {
            redundant.push(format!(
                "{} {}, which is redundant: anything larger also exceeds {} {}",
                gate.limit_key(),
                size_text(limit),
                other.limit_key(),
                size_text(bound)
            ));
        }
    };
    let above = |limit: u64| limit.saturating_add(1);
    let with_part = |limit: u64| smallest_record_with_part(above(limit));
    let with_headers = |limit: u64| smallest_record_with_headers(above(limit));
    // The smallest record above the limit, alone in its batch.
    compare(
        Gate::Record,
        &|limit| above(limit).saturating_add(BATCH_HEADER_BYTES as u64),
        Gate::Uncompressed,
    );
    compare(
        Gate::Record,
        &|limit| {
            let inside = above(limit).saturating_sub(MAX_RECORD_OVERHEAD_BYTES);
            inside.saturating_add(ESTIMATE_OVERHEAD_BYTES)
        },
        Gate::Estimate,
    );
    compare(
        Gate::Estimate,
        &|limit| {
            let inside = above(limit).saturating_sub(ESTIMATE_OVERHEAD_BYTES);
            inside.saturating_add(MIN_RECORD_OVERHEAD_BYTES)
        },
        Gate::Record,
    );
    for part in [Gate::Key, Gate::Value] {
        compare(part, &with_part, Gate::Record);
        compare(
            part,
            &|limit| with_part(limit).saturating_add(BATCH_HEADER_BYTES as u64),
            Gate::Uncompressed,
        );
        compare(
            part,
            &|limit| estimate_of_part(above(limit)),
            Gate::Estimate,
        );
    }
    compare(Gate::Headers, &with_headers, Gate::Record);
    compare(
        Gate::Headers,
        &|limit| with_headers(limit).saturating_add(BATCH_HEADER_BYTES as u64),
        Gate::Uncompressed,
    );
    if let (Some(uncompressed), Some(batch), Some(ratio)) =
        (limit_of(Gate::Uncompressed), batch, ratio)
    {
        // No batch that passes `batch_bytes` and `ratio` is larger than this.
        let max_bytes = ratio_bytes(ratio, batch);
        if uncompressed >= max_bytes {
            redundant.push(format!(
                "uncompressed_bytes {}, which is redundant: a batch within batch_bytes {} and ratio {ratio} holds at \
                 most {}",
                size_text(uncompressed),
                size_text(batch),
                size_text(max_bytes)
            ));
        }
    }
    redundant
}

/// Returns the size of the smallest record whose key or value has `part_bytes`.
fn smallest_record_with_part(part_bytes: u64) -> u64 {
    // Attributes, two deltas, the length of the other part (null) and the header count (zero).
    const OVERHEAD_BYTES: u64 = 1 + 1 + 1 + 1 + 1;
    with_length(with_length(part_bytes).saturating_add(OVERHEAD_BYTES))
}

/// Returns the size of the smallest record whose headers have `headers_bytes`: one header with an
/// empty name.
fn smallest_record_with_headers(headers_bytes: u64) -> u64 {
    // Attributes, two deltas, a null key, a null value, the header count and the length of the
    // empty name.
    const OVERHEAD_BYTES: u64 = 1 + 1 + 1 + 1 + 1 + 1 + 1;
    with_length(with_length(headers_bytes).saturating_add(OVERHEAD_BYTES))
}

/// Returns Java's estimate for the smallest record whose key or value has `part_bytes`.
fn estimate_of_part(part_bytes: u64) -> u64 {
    // The other part is null and there are no headers.
    estimate(with_length(part_bytes).saturating_add(1 + 1))
}

/// Adds the size of the length prefix to `bytes`.
fn with_length(bytes: u64) -> u64 {
    bytes.saturating_add(varint_bytes(bytes))
}

/// Returns the encoded size of a length in a record: a zigzag varint with seven bits per byte.
const fn varint_bytes(length: u64) -> u64 {
    let bits = 64u32.saturating_sub(length.saturating_mul(2).leading_zeros()) as u64;
    if bits == 0 { 1 } else { bits.div_ceil(7) }
}

#[cfg(test)]
mod tests {
    fn redundant(limits: &str) -> Vec<String> {
        let yaml = format!("cluster: {{bootstrap_servers: [kafka:9092]}}\nlimits: {limits}\n");
        let file = tempfile(&yaml);
        let config = crate::load(
            Some(&file),
            &crate::sources::layers::Overrides::default(),
            &crate::sources::layers::Env::new(),
            |_, key| Some(key.to_owned()),
        );
        let _ = std::fs::remove_file(&file);
        let advice = config.unwrap().advice().into_iter();
        advice
            .filter(|advice| advice.contains("which is redundant"))
            .collect()
    }

    fn tempfile(text: &str) -> std::path::PathBuf {
        let name = format!("sizegate-advice-{}.yaml", uuid::Uuid::new_v4());
        let path = std::env::temp_dir().join(name);
        std::fs::write(&path, text).unwrap();
        path
    }

    /// Tests the size at which a limit becomes redundant. If the limit is `needed`, a record can
    /// exceed it and still satisfy the `other` limit. If it is `redundant_from`, one byte higher,
    /// every record that exceeds it also exceeds `other`.
    #[test]
    fn a_limit_is_reported_as_redundant_only_if_it_can_never_refuse() {
        for (gate, needed, redundant_from, other) in [
            // A record of 939 bytes makes a batch of 1,000 bytes.
            ("record_bytes", 938, 939, "uncompressed_bytes: 1000"),
            // A key or value of 991 bytes makes a record of 1,000 bytes: two length prefixes take 2
            // bytes each, and five other fields take 1 each.
            ("value_bytes", 990, 991, "record_bytes: 1000"),
            ("key_bytes", 990, 991, "record_bytes: 1000"),
            // A header of 989 bytes makes a record of 1,000 bytes: two length prefixes take 2 bytes
            // each, and seven other fields take 1 each.
            ("headers_bytes", 988, 989, "record_bytes: 1000"),
            ("value_bytes", 929, 930, "uncompressed_bytes: 1000"),
            // A value of 914 bytes has an estimate of 1,000 bytes: 61 for the batch header, 21 for
            // the record's overhead, 2 for the value's length, and 1 each for the null key and the
            // header count.
            ("value_bytes", 913, 914, "estimate_bytes: 1000"),
        ] {
            let at = |limit: u64| redundant(&format!("{{{gate}: {limit}, {other}}}"));
            assert_eq!(at(needed), Vec::<String>::new(), "{gate} {other}");
            let advice = at(redundant_from);
            assert_eq!(advice.len(), 1, "{gate} {other}: {advice:?}");
            assert!(advice[0].contains(gate), "{advice:?}");
        }
    }

    #[test]
    fn an_uncompressed_limit_of_at_least_ratio_times_batch_bytes_is_redundant() {
        let advice_at = |bytes: u64| {
            redundant(&format!(
                "{{batch_bytes: 200000, ratio: 10, uncompressed_bytes: {bytes}}}"
            ))
        };
        assert_eq!(advice_at(1_999_999), Vec::<String>::new());
        assert_eq!(advice_at(2_000_000).len(), 1);
    }

    /// The record limit (65,536) and the estimate limit (65,600) can each be exceeded without the
    /// other. A record of 65,537 bytes may have an estimate of only 65,598, and a record of 65,536
    /// bytes may have an estimate above 65,600.
    #[test]
    fn independently_reachable_limits_are_not_reported_as_redundant() {
        assert_eq!(
            redundant(
                "{record_bytes: 64KiB, value_bytes: 60KiB, key_bytes: 1KiB, headers_bytes: 8KiB, \
                 uncompressed_bytes: 4MiB, estimate_bytes: 65600}"
            ),
            Vec::<String>::new()
        );
    }
}
