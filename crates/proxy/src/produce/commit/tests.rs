//! Tests on seeded random cases that a refusal is complete, and that following its advice or
//! `explain`'s gets the batch accepted. `REFUSAL_SEEDS` sets the number of cases.

#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

mod cuts;
mod fields;
mod large;
mod world;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use regex::Regex;
use serde_json::{Value, json};
use sizegate_advice::explain::{Change, Question, diagnose};
use sizegate_protocol::vocabulary::{Codec, Gate, LimitSource};
use sizegate_test_support::fixtures::advice::merge;
use sizegate_test_support::{Random, seeds};

use self::world::{HEADROOM_BYTES, Names, Refused, World};

/// A limit that every generated batch meets.
const AMPLE_BYTES: u64 = 500_000;

/// The seeds of compressed batches that exceed their topic's limit, and whose largest record
/// exceeds only the family's.
const RARE_SEEDS: [u64; 3] = [15_745, 22_787, 39_908];

/// The kinds of case that the generator must reach.
const KINDS: [&str; 13] = [
    "two limits",
    "three limits",
    "a family",
    "advice left out",
    "a shortened name",
    "lost records",
    "one limit to raise",
    "compression",
    "compression is enough",
    "compression is enough with a codec rule",
    "compression is enough with a ratio",
    "a reference to explain",
    "several steps",
];

#[test]
fn every_refusal_is_complete_and_its_advice_gets_the_batch_accepted() {
    let mut reached = BTreeMap::<&str, u64>::new();
    let mut failures = Vec::new();
    for seed in seeds("REFUSAL_SEEDS", 600).chain(RARE_SEEDS) {
        let random = &mut Random(!seed);
        let names = Names::of_lengths(|| random.choose(&[6, 6, 36, 120, 249]));
        let world = World::random(&mut Random(seed), names);
        let Some(refused) = world.load().ok().and_then(|_| world.send()) else {
            continue;
        };
        let twin = World::random(&mut Random(seed), Names::of_lengths(|| 1));
        let mut case = Case {
            world,
            refused,
            kinds: Vec::new(),
        };
        if let Err(problem) = case.check(&twin) {
            let World {
                config,
                topics,
                client,
                ..
            } = &case.world;
            let text = &case.refused.record.text;
            failures.push(format!(
                "seed {seed}: {problem}\n{text}\n{config}\n{topics:?} {client:?}"
            ));
        }
        for kind in case.kinds {
            *reached.entry(kind).or_default() += 1;
        }
    }
    assert!(
        failures.is_empty(),
        "{} failures:\n{}",
        failures.len(),
        failures.join("\n\n")
    );
    assert!(
        KINDS.iter().all(|kind| reached.get(kind) >= Some(&3)),
        "{reached:?}"
    );
}

/// Returns a batch of these values for a topic that has Kafka's default limit, like its member.
fn world_of(
    names: Names,
    values: &[(usize, usize)],
    client: &'static str,
    limits: &Value,
) -> World {
    let rule = json!({"name": "r", "topics": [names.topic], "limits": limits});
    let family = json!({"main": names.topic, "dead_letter": [names.member]});
    let sizes = values
        .iter()
        .flat_map(|(count, bytes)| vec![[0, *bytes, 0]; *count]);
    World {
        config: json!({"rules": [rule], "families": {"members": [family]}}),
        topics: [&names.topic, &names.member]
            .map(|name| (name.clone(), 1_048_588))
            .into(),
        names,
        client: (client, "1.0.0", client),
        is_idempotent: false,
        codec: Codec::None,
        is_compressible: true,
        records: sizes.collect(),
    }
}

/// Returns the refusal of these values for a topic with a name of 36 characters.
fn refusal_of(values: &[(usize, usize)], client: &'static str, limits: &Value) -> String {
    let world = world_of(Names::of_lengths(|| 36), values, client, limits);
    world.send().unwrap().record.text.clone()
}

#[test]
fn a_refusal_whose_facts_exceed_1024_bytes_is_recorded_whole_and_explained() {
    let limits = json!({
        "batch_bytes": 50_000, "uncompressed_bytes": 60_000, "record_bytes": 40_000, "estimate_bytes": 41_000,
        "value_bytes": 30_000,
    });
    let values = [(10, 100), (1, 2_000_000)];
    let [world, twin] =
        [249, 1].map(|bytes| world_of(Names::of_lengths(|| bytes), &values, "kgo", &limits));
    let refused = world.send().unwrap();
    let text = refused.record.text.clone();
    assert!(text.len() > 1_024, "{text}");
    let mut case = Case {
        world,
        refused,
        kinds: Vec::new(),
    };
    assert_eq!(case.check(&twin), Ok(()), "{text}");
    assert!(case.kinds.contains(&"several steps"), "{text}");
}

#[test]
fn the_steps_for_a_long_key_also_allow_a_value_at_its_limit() {
    for value_bytes in [29_999, 30_000, 30_001] {
        let limits = json!({"key_bytes": 2_000, "value_bytes": 30_000});
        let mut world = world_of(Names::of_lengths(|| 6), &[(3, 100)], "unknown", &limits);
        world.records.push([3_000, value_bytes, 0]);
        let mut case = Case {
            refused: world.send().unwrap(),
            world,
            kinds: Vec::new(),
        };
        assert!(case.says("[gate=key size_bytes=3000 "));
        assert_eq!(case.check_steps(), Ok(()), "{value_bytes}");
    }
}

#[test]
fn a_batch_above_two_totals_is_told_of_both_and_to_be_smaller() {
    let limits = json!({"batch_bytes": "64KiB", "uncompressed_bytes": "128KiB"});
    let text = refusal_of(&[(100, 2_000)], "unknown", &limits);
    let expected = "It also exceeds uncompressed_bytes of \"r\" (131,072). The client fails the whole batch. Lower the \
                    producer's batch size.";
    assert!(text.contains(expected), "{text}");
    assert!(
        !text.contains("enable compression") && !text.contains("raise"),
        "{text}"
    );
}

#[test]
fn the_lost_records_and_the_producers_remedy_are_whole_in_a_default_family() {
    let text = refusal_of(&[(10, 100), (1, 1_000_000)], "unknown", &json!({}));
    assert!(
        text.contains("fails the whole batch, including 10 other records."),
        "{text}"
    );
    let text = refusal_of(&[(5_000, 2_000)], "kgo", &json!({}));
    let remedy = "lower bound. Lower the producer's ProducerBatchMaxBytes for this topic (ProducerBatchMaxBytesFn) if it has no \
                  large records.";
    assert!(text.contains(remedy) && text.len() <= 1_024, "{text}");
}

struct Case {
    world: World,
    refused: Refused,
    kinds: Vec<&'static str>,
}

type Outcome = Result<(), String>;

fn require(condition: bool, problem: &str) -> Outcome {
    condition.then_some(()).ok_or_else(|| problem.to_owned())
}

fn require_accepted(world: &World, after: &str) -> Outcome {
    world
        .load()
        .map_err(|mistakes| format!("after {after}: {mistakes}"))?;
    match world.send() {
        Some(again) => Err(format!("after {after}: {}", again.record.text)),
        None => Ok(()),
    }
}

impl Case {
    /// Checks every property. `twin` is the same case with names of one letter.
    fn check(&mut self, twin: &World) -> Outcome {
        let whole = twin.send().unwrap().record;
        self.check_sentences(&whole.text)?;
        self.check_compression_is_advised(&whole.text)?;
        self.check_lost_records()?;
        self.check_raise()?;
        self.check_compression()?;
        self.check_steps()
    }

    fn says(&self, words: &str) -> bool {
        self.refused.record.text.contains(words)
    }

    fn reach(&mut self, kind: &'static str, is_reached: bool) {
        self.kinds.extend(is_reached.then_some(kind));
    }

    /// Checks that every sentence is also in the twin's message or replaces the twin's remedy, and
    /// that only advice and details are missing.
    fn check_sentences(&mut self, twin: &str) -> Outcome {
        let text = self.refused.record.text.clone();
        let own = sentences(&text);
        let mut all = sentences(twin);
        let is_advice_missing = !all.is_subset(&own);
        let replacement = "For the remedy, run sizegate explain --error with this message. ";
        all.extend(is_advice_missing.then(|| replacement.to_owned()));
        require(own.is_subset(&all), "a sentence is cut")?;
        require(
            !text.contains(['`', '$', '!']),
            "a shell would expand the text",
        )?;
        let facts = [
            "sizegate refused",
            " largest ",
            "It also exceeds",
            " fails ",
            " stops",
            "flush() can return",
            "cannot split",
            "because",
        ];
        let is_fact = |sentence: &String| facts.iter().any(|words| sentence.contains(words));
        let mut missing = all
            .difference(&own)
            .filter(|it| !it.contains("not compressed"));
        require(!missing.any(is_fact), "a fact is left out")?;
        require(
            text.ends_with(&format!(" id={}]", self.refused.record.id)),
            "the fields are cut",
        )?;
        require(
            text.len() <= 1_024 || own.iter().all(|it| is_fact(it) || it.starts_with('N')),
            "too long",
        )?;
        let others = own.iter().find(|it| it.starts_with("It also exceeds"));
        let limits = 1 + others.map_or(0, |it| it.matches('(').count());
        self.reach("two limits", limits == 2);
        self.reach("three limits", limits >= 3);
        self.reach("a family", self.says("family member"));
        self.reach("advice left out", is_advice_missing);
        self.reach("a shortened name", self.says("…"));
        self.reach("a reference to explain", self.says("explain --error"));
        Ok(())
    }

    fn check_lost_records(&mut self) -> Outcome {
        let World {
            client, records, ..
        } = &self.world;
        let may_split = ["apache-kafka-java", "kafka-python"].contains(&client.0);
        let has_lost = self.refused.lost_records > 0;
        // All records of a batch share its codec, so none of them fails because of another.
        let is_of_codec = self.refused.record.gate == Gate::Codec;
        require(
            has_lost || may_split || is_of_codec || records.len() == 1,
            "lost records are not counted",
        )?;
        let is_mentioned = self.says("fails the whole batch") || self.says("behind this one");
        self.reach("lost records", has_lost);
        require(is_mentioned == has_lost, "the lost records are misreported")
    }

    /// Raises the one limit that the advice names, if there is one.
    fn check_raise(&mut self) -> Outcome {
        static KEY: LazyLock<Regex> =
            LazyLock::new(|| Regex::new("administrator to raise ([a-z_]+)").unwrap());
        let mut world = self.world.clone();
        let record = &self.refused.record;
        let Names { topic, member, .. } = world.names.clone();
        if let Some(groups) = KEY.captures(&record.text) {
            let is_global = self.says("the configuration's limits");
            let owner = match record.source {
                _ if is_global => &mut world.config,
                LimitSource::Family => &mut world.config["rules"][1],
                _ => &mut world.config["rules"][0],
            };
            let headroom_bytes = if record.member.is_some() {
                HEADROOM_BYTES
            } else {
                0
            };
            let bytes = if record.at_least {
                AMPLE_BYTES
            } else {
                record.size_bytes + headroom_bytes
            };
            owner["limits"][&groups[1]] = json!(bytes);
        } else if self.says("raise the topic's max.message.bytes") {
            world.raise_topic(&topic, record.size_bytes)?;
        } else if self.says("(sizegate align)") {
            world.raise_topic(&member, world.topics[&topic] + HEADROOM_BYTES)?;
        } else if self.says("raise both max.request.size") {
            world.config["families"]["members"][0]["writer_max_request_size"] =
                json!(record.size_bytes + HEADROOM_BYTES);
        } else {
            return require(!self.says("raise "), "the test cannot follow this advice");
        }
        self.reach("one limit to raise", true);
        require_accepted(&world, "raising the limit")
    }

    /// Checks that a single uncompressed record is told to compress if that is enough. `whole` is
    /// the uncut message.
    ///
    /// sizegate withholds this advice on purpose in two cases. A rule's own remedy replaces it. And
    /// a record within 100 bytes of another limit may count as exceeding it, because only bounds of
    /// its sizes are known.
    fn check_compression_is_advised(&mut self, whole: &str) -> Outcome {
        let rule = self.world.config["rules"][0].clone();
        let applies = (self.world.records.len(), self.world.codec) == (1, Codec::None)
            && self.refused.record.gate == Gate::Batch
            && self.world.is_compressible
            && rule["remedy"].is_null();
        if !applies {
            return Ok(());
        }
        let Some(mut compressed) = self.world.compressed() else {
            return Ok(());
        };
        compressed.records[0][1] += 100;
        if compressed.send().is_some() {
            return Ok(());
        }
        self.reach("compression is enough", true);
        self.reach(
            "compression is enough with a codec rule",
            rule["codecs"].is_object(),
        );
        self.reach(
            "compression is enough with a ratio",
            rule["limits"]["ratio"].is_number(),
        );
        require(
            whole.contains("enable compression"),
            "compression is not advised",
        )
    }

    fn check_compression(&mut self) -> Outcome {
        let mut world = self.world.clone();
        if self.says("enable compression") && world.is_compressible {
            world = world.compressed().ok_or("no codec is allowed")?;
            self.reach("compression", true);
        } else if self.refused.record.gate == Gate::Codec && self.says(" Set ") {
            world.codec = codec_in(self.refused.record.text.split_once(" Set ").unwrap().1)
                .ok_or("no codec is named")?;
            // This advice is only about the codec rule, and the other codec can make the batch
            // larger.
            let gate = world.send().map(|again| again.record.gate);
            return require(gate != Some(Gate::Codec), "the advised codec is refused");
        } else if self.says("Disable compression") || self.says("compression.type=none") {
            world.codec = Codec::None;
        } else {
            return Ok(());
        }
        require_accepted(&world, "changing the codec")
    }

    /// Pastes the message into `explain`, and follows the steps in their order.
    ///
    /// `explain` cannot know the size of a batch in another codec, so the steps are checked without
    /// the codec rule.
    fn check_steps(&mut self) -> Outcome {
        self.world.config["rules"][0]
            .as_object_mut()
            .unwrap()
            .remove("codecs");
        let diagnosis =
            diagnose(&self.refused.record.text, &Question::default()).ok_or("not recognised")?;
        require(diagnosis.is_answerable, "explain cannot answer")?;
        // Without the exact size, `explain` asks for `--value-bytes`. The cases in `large` follow
        // the steps for a bound.
        if diagnosis
            .missing
            .contains(&sizegate_advice::explain::Missing::ExactSize)
            || self.refused.record.gate == Gate::Codec
        {
            return Ok(());
        }
        let mut world = self.world.clone();
        let changes = self.world.explain(&diagnosis).changes;
        let steps = Vec::from_iter(changes.iter().map(|change| &*change.paste)).join("\n");
        for change in &changes {
            apply(&mut world, change).map_err(|problem| format!("{problem}\n{steps}"))?;
        }
        self.reach("several steps", changes.len() > 2);
        require_accepted(&world, &format!("the steps of explain:\n{steps}\n"))
    }
}

/// Returns the sentences before the fields, with `N` for each text of a user.
fn sentences(text: &str) -> BTreeSet<String> {
    static USER_TEXT: LazyLock<Regex> = LazyLock::new(|| Regex::new("(Q+|Z+|X+|Y+)…?").unwrap());
    static REMEDY: LazyLock<Regex> = LazyLock::new(|| Regex::new("V+[.…]").unwrap());
    let text = REMEDY.replace(text.rsplit_once("[gate=").unwrap().0, "N.");
    let text = USER_TEXT.replace_all(&text, "N");
    text.split_inclusive(". ").map(str::to_owned).collect()
}

/// Returns the codec that the first compression setting in a text selects, in the syntax of any
/// client.
fn codec_in(text: &str) -> Option<Codec> {
    static CODEC: LazyLock<Regex> =
        LazyLock::new(|| Regex::new("compression.*?(zstd|lz4|none|nocompression)").unwrap());
    let text = text.to_lowercase();
    Some(Codec::from_label(&CODEC.captures(&text)?[1]).unwrap_or(Codec::None))
}

/// Makes one of `explain`'s changes, as a user would. Fails if sizegate refuses it.
fn apply(world: &mut World, change: &Change) -> Outcome {
    static NUMBER: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"[0-9][0-9,]*").unwrap());
    let paste = &*change.paste;
    let name = change.name.clone().unwrap_or_default();
    // A client whose settings are not known gets its instruction in words.
    let number = || -> Result<u64, String> {
        let last = |text| NUMBER.find_iter(text).last();
        let digits = last(paste)
            .or(last(&change.text))
            .ok_or(format!("{change:?}"))?;
        Ok(digits.as_str().replace(',', "").parse().unwrap())
    };
    let rules = world.config["rules"].as_array_mut().unwrap();
    match change.kind {
        "topic" => world.raise_topic(&name, number()?)?,
        "source_topic" => world.raise_topic(&world.names.topic.clone(), number()?)?,
        "rule" => merge(
            rules.iter_mut().find(|rule| rule["name"] == name).unwrap(),
            paste,
        ),
        "new_rule" => {
            let mut rule = Value::Null;
            merge(&mut rule, &paste[2..].replace("\n  ", "\n"));
            rules.push(rule);
        }
        "config" => merge(&mut world.config, paste),
        "family" => merge(&mut world.config["families"]["members"][0], paste),

        "producer" => {
            // The setting is a number of records or of bytes, and a record has 1,000 bytes.
            let limit = number()?;
            let max_bytes = if limit < 1_000 { limit * 1_000 } else { limit };
            while world.records.len() > 1 && world.batch().uncompressed_bytes() as u64 > max_bytes {
                let smallest =
                    (0..world.records.len()).min_by_key(|index| world.records[*index][1]);
                world.records.remove(smallest.unwrap());
            }
        }
        "member_producer" | "members" | "consumer" => {}
        kind => return Err(format!("unexpected step {kind}")),
    }
    world.load().map(drop)
}
