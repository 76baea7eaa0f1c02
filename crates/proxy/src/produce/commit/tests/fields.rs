//! Tests that `explain` diagnoses a refusal by its fields, whatever its sentences say.

use regex::Regex;
use sizegate_advice::explain::{Diagnosis, Question, diagnose};
use sizegate_policy::{Enforcement, RefusalBuilder, Size, TopicPartition, Violation};
use sizegate_protocol::vocabulary::{Gate, Limit, LimitSource};
use sizegate_test_support::{Random, seeds};

use super::world::{Names, World};
use crate::produce::state::DivertError;

/// Sentences of other refusals, whose facts would change the diagnosis if they were read.
const MISLEADING: &str = "No single record is too large (the largest of 9 is 77 bytes). sarama fails the whole batch. It also \
     exceeds key_bytes (5; the key has 6). This idempotent producer should use action: divert within the memory limit. ";

/// Returns the messages of the generated refusals, as their opening, their sentences and their
/// fields.
fn refusals() -> Vec<[String; 3]> {
    let texts = seeds("REFUSAL_SEEDS", 600).filter_map(|seed| {
        let world = World::random(&mut Random(seed), Names::of_lengths(|| 6));
        world.load().ok()?;
        Some(world.send()?.record.text.clone())
    });
    let parts = Vec::from_iter(texts.map(|text| {
        let start = text.find(": ").unwrap() + 2;
        let end = text.rfind("[gate=").unwrap();
        [&text[..start], &text[start..end], &text[end..]].map(str::to_owned)
    }));
    assert!(parts.len() > 100, "{}", parts.len());
    parts
}

fn diagnosed(text: &str) -> Diagnosis {
    diagnose(text, &Question::default()).unwrap_or_else(|| panic!("{text}"))
}

#[test]
fn rewording_any_sentence_of_a_refusal_leaves_its_diagnosis_unchanged() {
    for [opening, sentences, fields] in refusals() {
        let expected = diagnosed(&format!("{opening}{sentences}{fields}"));
        let each = sentences
            .split_inclusive(". ")
            .map(|sentence| sentences.replace(sentence, "Other words. "));
        for reworded in each.chain([String::new(), MISLEADING.to_owned()]) {
            let text = format!("{opening}{reworded}{fields}");
            assert_eq!(diagnosed(&text), expected, "{text}");
        }
    }
}

#[test]
fn a_refusal_that_is_cut_before_its_fields_names_its_topic_and_advises_no_change() {
    for [opening, sentences, fields] in refusals() {
        let whole = diagnosed(&format!("{opening}{sentences}{fields}"));
        let cut = diagnosed(&format!("{opening}{sentences}"));
        assert_eq!(
            (&cut.question.topic, cut.refused_by),
            (&whole.question.topic, whole.refused_by)
        );
        assert!(cut.may_be_logged() && !whole.may_be_logged(), "{cut:?}");
        assert!(
            cut.causes.iter().all(|cause| cause.change.is_none()),
            "{cut:?}"
        );
    }
}

#[test]
fn a_refusal_without_the_fields_that_0_18_0_lacks_keeps_its_verdict_and_changes_no_other_setting() {
    let newer = Regex::new(
        r" (member_rule|member_limit|large[a-z_]+|also_[a-z_]+|library|side_[a-z_]+|notes)=\S+",
    )
    .unwrap();
    for [opening, sentences, fields] in refusals() {
        let text = format!("{opening}{sentences}{}", newer.replace_all(&fields, ""));
        let old = diagnosed(&text);
        let new = diagnosed(&format!("{opening}{sentences}{fields}"));
        assert_eq!(old.verdict, new.verdict, "{text}");
        if old.causes[0].change.is_some() && new.causes[0].change.is_some() {
            assert_eq!(old.causes[0].setting, new.causes[0].setting, "{text}");
        }
    }
}

#[test]
fn a_failure_of_the_side_topic_or_of_memory_does_not_loosen_the_rule() {
    let side = || "side".into();
    let needed_bytes = 2_000_300;
    for (error, words) in [
        (DivertError::NoMemory, "memory.limit"),
        (
            DivertError::TooSmall {
                topic: side(),
                needed_bytes,
            },
            "max.message.bytes=2359296",
        ),
        (
            DivertError::Missing(side()),
            "max.message.bytes of at least 2359296",
        ),
        (DivertError::NoLogin(side()), "check --cluster"),
        (DivertError::SideCompacted(side()), "check --cluster"),
        (
            DivertError::Refused("CORRUPT_MESSAGE".to_owned()),
            "check --cluster",
        ),
        (
            DivertError::Transient("timeout".to_owned()),
            "check --cluster",
        ),
    ] {
        let violation = Violation {
            limit: Limit {
                gate: Gate::Record,
                value: 1_000_000,
                source: LimitSource::Rule,
                name: Some("small".into()),
                headroom_bytes: 0,
                is_room: false,
                member_limit: None,
            },
            size: Size::Exact(2_000_000),
            record: None,
            unreadable: None,
        };
        let place = TopicPartition {
            topic: "orders".into(),
            partition: 3,
        };
        let refusal =
            RefusalBuilder::new("0f3a00".to_owned(), Enforcement::Refused, place, violation);
        let output = diagnosed(&refusal.notes([error.note()]).build().text).text();
        let output = Vec::from_iter(output.split_whitespace()).join(" ");
        assert!(
            output.contains(words) && !output.contains("record_bytes"),
            "{error}: {output}"
        );
    }
}
