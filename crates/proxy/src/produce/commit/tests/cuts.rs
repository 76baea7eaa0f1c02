//! Tests that no cut of a refusal yields a wrong size, limit or verdict.

use std::collections::{BTreeSet, HashSet};

use regex::Regex;
use sizegate_advice::explain::{Diagnosis, Question, diagnose};
use sizegate_test_support::programs::repo;
use sizegate_test_support::{Random, seeds};

use super::world::{Names, World};

/// The texts that follow a cut message in a log.
const ENDINGS: [&str; 3] = ["", "...]", "\n\tat com.example.Shop [main] client.id=7"];

/// Asserts that each cut of a message states only numbers and parties of the whole, and advises no
/// other change. Returns the different questions that the cuts raise.
fn check_cuts(text: &str) -> Vec<Diagnosis> {
    let whole = diagnose(text, &Question::default()).unwrap();
    let number = Regex::new(r"\d+(,\d+)*").unwrap();
    let numbers = |it: &Diagnosis| {
        let found = number.find_iter(&it.verdict);
        BTreeSet::from_iter(found.map(|it| it.as_str().to_owned()))
    };
    let mut answerable = Vec::<Diagnosis>::new();
    let cuts = (0..text.len()).filter(|at| text.is_char_boundary(*at));
    for (at, ending) in cuts.zip(ENDINGS.iter().cycle()) {
        // A number is where a cut can mislead, so it is tried with every ending.
        let is_in_number = text[at..].starts_with(|c: char| c.is_ascii_digit());
        let endings = ENDINGS.iter().filter(|it| is_in_number || *it == ending);
        for cut in endings.map(|ending| format!("{}{ending}", &text[..at])) {
            let Some(found) = diagnose(&cut, &Question::default()) else {
                continue;
            };
            // Until sizegate's first words are complete, only the client's exception is known.
            if found.refused_by.is_none() && whole.refused_by.is_some() {
                assert!(!found.is_answerable, "{cut}");
                continue;
            }
            assert_eq!(found.refused_by, whole.refused_by, "{cut}");
            assert!(
                numbers(&found).is_subset(&numbers(&whole)),
                "{cut}\n{found:?}"
            );
            for change in found.causes.iter().filter_map(|it| it.change.as_ref()) {
                let mut changes = whole.causes.iter().filter_map(|it| it.change.as_ref());
                assert!(changes.any(|it| it.paste == change.paste), "{cut}");
            }
            // A cut after the last field leaves the sizes as they are.
            let has_own_sizes = found.question.value_bytes != whole.question.value_bytes;
            let is_new = found.may_be_logged() || has_own_sizes;
            if is_new
                && found.is_answerable
                && answerable.iter().all(|it| it.question != found.question)
            {
                answerable.push(found);
            }
        }
    }
    answerable
}

#[test]
fn no_cut_of_any_kind_of_refusal_misleads() {
    let words = Regex::new(r"gate=\S+|codec=none|records=1 |at_least|total").unwrap();
    let mut kinds = HashSet::new();
    let mut answers = 0;
    for seed in seeds("REFUSAL_SEEDS", 600) {
        let world = World::random(&mut Random(seed), Names::of_lengths(|| 6));
        let Some(refused) = world.load().ok().and_then(|_| world.send()) else {
            continue;
        };
        let text = &refused.record.text;
        let kind = String::from_iter(words.find_iter(text).map(|it| it.as_str()));
        if !kinds.insert(kind) {
            continue;
        }
        let sent = world
            .records
            .iter()
            .map(|sizes| sizes.iter().sum::<usize>());
        let largest_bytes = sent.max().unwrap() as u64;
        // If the batch is too large as well, the whole message asks for room for all of it.
        let whole = diagnose(text, &Question::default()).unwrap().question;
        let max_bytes = whole.value_bytes.unwrap_or(0).max(largest_bytes) + 100;
        // The fields may also be pasted without the sentences.
        let fields = &text[text.rfind("[gate=").unwrap()..];
        for found in [check_cuts(text), check_cuts(fields)].concat() {
            let value_bytes = found.question.value_bytes.unwrap_or(0);
            assert!(value_bytes <= max_bytes, "{text}\n{found:?}");
            assert_ne!(
                world.explain(&found).passes,
                Some(true),
                "{text}\n{found:?}"
            );
            answers += 1;
        }
    }
    assert!(
        kinds.len() > 30 && answers > 30,
        "{} {answers}",
        kinds.len()
    );
}

#[test]
fn no_cut_of_a_log_line_or_of_a_brokers_refusal_misleads() {
    for name in ["sizegate-log.rule", "kafka-clients-4-4-0.forwarded"] {
        let file = repo().join(format!("tests/data/errors/{name}.txt"));
        let text = std::fs::read_to_string(file).unwrap();
        let answerable = check_cuts(text.lines().next().unwrap());
        for found in &answerable {
            assert_eq!(found.question.value_bytes, Some(100_000), "{found:?}");
        }
    }
}

#[test]
fn a_number_that_is_cut_gives_way_to_the_size_in_the_sentence() {
    let cut = "sizegate refused orders-0: record 1 of 1 is 300,011 bytes, 234,475 more than the record limit of 65,536 set \
               by rule \"small\". Send smaller records. [gate=record size_bytes=300";
    let found = diagnose(cut, &Question::default()).unwrap();
    assert_eq!(found.question.value_bytes, Some(300_000));
    assert_eq!(
        found.verdict,
        "sizegate refused the record: it is 300,011 bytes."
    );
}

/// A refusal that names the first of two oversized records.
const OF_SEVERAL: &str = "sizegate refused orders-0: record 2 of 3 is 200,011 bytes, 134,475 more than the record limit of \
    65,536 set by rule \"orders\". The largest measured is number 3 of 3 (400,011 bytes). [gate=record size_bytes=200011 \
    limit_bytes=65536 source=rule rule=orders topic=orders partition=0 batch_bytes=600192 uncompressed_bytes=600192 codec=none \
    records=3 record=2 key_bytes=0 collateral_records=2 largest_bytes=400011 library=librdkafka notes=divertible id=87c695]";

#[test]
fn no_cut_takes_one_of_several_records_for_the_largest() {
    for found in check_cuts(OF_SEVERAL) {
        assert_eq!(found.question.value_bytes, Some(400_000), "{found:?}");
    }
}

#[test]
fn a_whole_refusal_is_not_cut_by_the_prefix_of_a_wrapped_line() {
    let whole = diagnose(OF_SEVERAL, &Question::default()).unwrap();
    let fields_start = OF_SEVERAL.find("[gate=").unwrap();
    let spaces = OF_SEVERAL.match_indices(' ');
    for (at, _) in spaces.filter(|(at, _)| *at > fields_start) {
        for prefix in ["> ", "app-1  | "] {
            let (first, second) = OF_SEVERAL.split_at(at);
            let wrapped = format!("{prefix}{first}\n{prefix}{second}");
            let found = diagnose(&wrapped, &Question::default()).unwrap();
            assert!(!found.may_be_logged(), "{wrapped}");
            assert_eq!(found.verdict, whole.verdict, "{wrapped}");
            assert_eq!(found.question.value_bytes, Some(400_000), "{wrapped}");
        }
    }
}
