//! Decides what a producer and its topic need so that large values arrive: the producer's limit,
//! its timeout and acknowledgements, and the limits that its full batches meet.
//!
//! Refusals and every form of `explain` take their advice from [`needs`]. `docs/claim-check.md`
//! states the same in its steps 5 and 6.

use std::time::Duration;

use sizegate_protocol::vocabulary::BATCHING_BYTES;

use crate::libraries::library::Library;
use crate::libraries::margin::with_margin;

/// The maximum time for which a request waits for its uploads or copies. It is below the 30 s
/// request timeout of most clients.
pub const MAX_REWRITE_TIME: Duration = Duration::from_secs(24);

/// The producer's limit in the guide. It is assumed for a limit that was raised to an unknown size.
const GUIDE_LIMIT_BYTES: u64 = 10_000_000;

/// The reason why a topic that offloads still refuses a batch.
pub const NOT_SHRINKABLE: &str = "Offloading cannot shrink small records.";

/// Expands to the rule for raising a producer's limit for one record, if that setting also sizes
/// its batches. It must be short enough for a refusal message.
#[macro_export]
macro_rules! raising_rule {
    ($setting:literal) => {
        concat!(
            $setting,
            " also sizes batches, so give the topic with large records a producer of its own. Raise that topic's \
             max.message.bytes to the same size, after its family's members. Raise any batch_bytes or uncompressed_bytes too, in \
             a copy of the rule for that topic alone."
        )
    };
}
pub use raising_rule;

/// The known facts about a producer and its topic.
#[derive(Debug, Clone, Copy, Default)]
pub struct Situation {
    /// The producer's library, if it was recognised.
    pub library: Option<Library>,
    /// Whether the topic's rule offloads.
    pub offloads: bool,
    /// The producer's limit for one record.
    pub limit_bytes: Option<u64>,
    /// The uncompressed size of one of its batches of several records, or a lower bound.
    pub batch_bytes: Option<u64>,
}

/// The things that a producer and its topic need.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Needs {
    /// The rule for making room, if the producer's limit for one record also sizes its batches.
    pub rule: Option<&'static str>,
    /// The known or assumed size of that limit, which every limit on a batch must then allow.
    /// `None` means the default.
    pub full_batch_bytes: Option<u64>,
    /// Whether a batch that is too large in total needs that room, because smaller batches would
    /// end the offloading.
    pub must_make_room: bool,
    /// The producer's settings that let an upload finish and report its failure. Empty if its
    /// defaults do that.
    pub upload_settings: &'static [&'static str],
}

/// Returns what the producer and the topic need.
pub fn needs(situation: Situation) -> Needs {
    let Situation {
        library,
        offloads,
        limit_bytes,
        batch_bytes,
    } = situation;
    let enlarged_bytes = batch_bytes.filter(|bytes| *bytes > BATCHING_BYTES);
    let rule = match library {
        // By default, kafka-go reports neither its name nor a client id.
        None => enlarged_bytes.and(Some(raising_rule!(
            "In clients such as kafka-go, the limit for a record"
        ))),
        Some(Library::Librdkafka) if offloads => enlarged_bytes.and(Some(raising_rule!(
            "With a batch.size above 1 MB, message.max.bytes"
        ))),
        Some(library) => library.keep_large_records(),
    };
    let assumed_bytes = enlarged_bytes.map(|bytes| match bytes {
        ..=GUIDE_LIMIT_BYTES => GUIDE_LIMIT_BYTES,
        _ => with_margin(bytes),
    });
    // A limit below the size of a batch cannot be the one that has sized it.
    let known_bytes =
        limit_bytes.filter(|bytes| enlarged_bytes.is_none_or(|enlarged| enlarged <= *bytes));
    Needs {
        rule,
        full_batch_bytes: rule.and(known_bytes.or(assumed_bytes)),
        must_make_room: offloads && rule.is_some(),
        upload_settings: match library {
            Some(library) if offloads => upload_settings(library),
            _ => &[],
        },
    }
}

/// Returns the advice for a batch of several records that is too large although its topic offloads,
/// if smaller batches would end the offloading.
pub fn room_for_offloading(library: Option<Library>, batch_bytes: u64) -> Option<String> {
    let needs = needs(Situation {
        library,
        offloads: true,
        limit_bytes: None,
        batch_bytes: Some(batch_bytes),
    });
    Some(format!("{NOT_SHRINKABLE} {}", needs.rule?))
}

/// Returns the settings with which a library waits for [`MAX_REWRITE_TIME`] and for the
/// acknowledgement.
const fn upload_settings(library: Library) -> &'static [&'static str] {
    match library {
        Library::FranzGo => &["kgo.ProduceRequestTimeout(30 * time.Second),"],
        Library::Sarama => &["config.Producer.Timeout = 30 * time.Second"],
        // kafka-go gives the request half of its timeout, and has `acks=0` by default.
        Library::KafkaGo => &[
            "writer.WriteTimeout = 60 * time.Second",
            "writer.RequiredAcks = kafka.RequireAll",
        ],
        Library::Java
        | Library::Librdkafka
        | Library::KafkaPython
        | Library::Aiokafka
        | Library::Kafkajs
        | Library::Platformatic
        | Library::Rskafka
        | Library::OtelCollector => &[],
    }
}

/// States the purpose of [`Needs::upload_settings`], for a producer whose own syntax is not known.
pub fn describe_upload() -> String {
    format!(
        "the producer must wait for acknowledgements, and its request timeout must allow {} seconds for an upload",
        MAX_REWRITE_TIME.as_secs()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the guide's section with this heading.
    fn section(heading: &str) -> String {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/claim-check.md");
        let guide = std::fs::read_to_string(path).unwrap();
        let mut sections = guide.split("\n### ");
        sections
            .find(|section| section.starts_with(heading))
            .unwrap()
            .to_owned()
    }

    fn offloading(library: Library, batch_bytes: Option<u64>) -> Needs {
        needs(Situation {
            library: Some(library),
            offloads: true,
            limit_bytes: None,
            batch_bytes,
        })
    }

    #[test]
    fn the_guide_makes_room_for_the_same_libraries_and_limits() {
        let room = section("5. ");
        let (always, rest) = room
            .split_once("So does librdkafka's, with a `batch.size` above 1 MB")
            .unwrap();
        for library in Library::ALL {
            let is_named = always.contains(&format!(" {},", library.label()))
                || always.contains(&format!(" {} ", library.label()));
            let is_program = *library == Library::OtelCollector;
            assert_eq!(
                offloading(*library, None).rule.is_some(),
                is_named || is_program,
                "{library}"
            );
        }
        let needs = offloading(Library::Librdkafka, Some(BATCHING_BYTES + 1));
        let rule = needs.rule.unwrap();
        for words in [
            "a producer of its own",
            "max.message.bytes to",
            "after its family's members",
            "batch_bytes or uncompressed_bytes",
            "in a copy of the rule for that topic alone",
        ] {
            assert!(
                rule.contains(words) && rest.replace('`', "").contains(words),
                "{words}"
            );
        }
        assert!(rest.contains(&format!(
            "max.message.bytes={}\n",
            needs.full_batch_bytes.unwrap()
        )));
    }

    #[test]
    fn the_guide_has_the_same_settings_for_an_upload() {
        let limits = section("6. ");
        assert!(limits.contains(&format!("allow {} seconds", MAX_REWRITE_TIME.as_secs())));
        for library in Library::ALL {
            let block = limits.split_once(&format!("\nFor {}", library.label()));
            let block = block.map_or("", |(_, rest)| rest.split("```").nth(1).unwrap());
            let mut lines = block.lines().skip(1);
            let limit = lines.next();
            assert!(
                limit.is_none_or(|line| line.contains(&GUIDE_LIMIT_BYTES.to_string())),
                "{block}"
            );
            assert_eq!(
                Vec::from_iter(lines),
                offloading(*library, None).upload_settings,
                "{library}"
            );
        }
    }
}
