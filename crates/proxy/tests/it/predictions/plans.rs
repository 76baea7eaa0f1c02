//! Tests batches with mixed record sizes, in a request that also has another partition. A refusal
//! must write nothing and describe the client's original batch. The dry run, observe mode and
//! `explain` must predict the enforced outcome.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use serde_json::json;
use sizegate_advice::explain::{Check, Party};
use sizegate_protocol::vocabulary::Codec;
use sizegate_proxy::{ConfirmationCache, DryRun, PredictedVerdict};
use sizegate_test_support::{Part, Random, Record, batch};

use super::{Case, Outcome, Setup, check_seeds, is_certain, prediction};

const REFUSED: Outcome = Outcome::Refused(Party::Sizegate);
/// A second topic in each request, whose batch is always within the limits.
const BYSTANDER: &str = "bystander";

/// A batch that mixes large and small records. The two cases are identical except for their
/// records.
struct Mixed {
    large: Case,
    small: Case,
    /// The number of small records that precede the large ones.
    position: usize,
}

impl Mixed {
    fn new(mut large: Case, records: u32, value_bytes: usize, position: usize) -> Self {
        large.topics.insert(BYSTANDER.to_owned(), 1_000_000);
        let small = Case {
            records,
            value_bytes,
            key_bytes: 1,
            ..large.clone()
        };
        Self {
            large,
            small,
            position,
        }
    }

    fn random(mut case: Case, seed: u64) -> Self {
        let random = &mut Random(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15));
        let config = case.config.as_object_mut().unwrap();
        config.remove("mode");
        // A dry run has no client and no request, so remove the settings that depend on them.
        config.remove("listener");
        config.remove("memory");
        let rules = config["rules"].as_array_mut().unwrap();
        rules.retain(|rule| rule["name"] != "client");
        if let Some(rule) = rules.first_mut()
            && random.one_in(3)
        {
            rule["codecs"] = json!({"allow": [random.choose(Codec::ALL)], "above": 5_000, "unless_incompressible": false});
        }
        let records = random.choose(&[1, 3, 20, 60]);
        let position = random.index(records as usize + 1);
        Self::new(case, records, 1_000, position)
    }

    fn batch(&self) -> Bytes {
        let mut records: Vec<Record> = self.small.records().collect();
        records.splice(self.position..self.position, self.large.records());
        self.large.batch_of(records).build()
    }

    /// Sends the batch. Returns its error code and message.
    fn send(&self, setup: &Setup) -> (i16, String) {
        let parts = [
            Part::new(&setup.broker.topic(self.large.topic), self.batch()),
            Part::new(
                &setup.broker.topic(BYSTANDER),
                batch([Record::value("")]).build(),
            ),
        ];
        let mut answers = setup.proxy.connect().produce(13, -1, &parts);
        assert_eq!((answers.len(), setup.stored(BYSTANDER).len()), (2, 1));
        answers.sort_by_key(|answer| answer.code);
        assert_eq!(answers[0].code, 0);
        let answer = answers.remove(1);
        (answer.code, answer.text.unwrap_or_default())
    }

    /// Checks every property, and returns the outcome in enforce mode.
    fn check(&self) -> Outcome {
        let case = &self.large;
        let setup = self.large.start();
        let dry = self.dry_run(&setup);
        assert_eq!(setup.effect(), None, "a dry run has written something");
        let (code, message) = self.send(&setup);
        let outcome = case.outcome(&setup, code);
        let context = format!(
            "{case:?} with {} small records\n{outcome:?}: {message}",
            self.small.records
        );
        let counted = |setup: &Setup| {
            setup
                .proxy
                .metric("produce_batches_total", &[("topic", case.topic)])
        };
        assert_eq!(counted(&setup), 1.0, "{context}");
        if outcome == REFUSED {
            assert_eq!(
                (setup.effect(), setup.stored(case.topic).len()),
                (None, 0),
                "{context}"
            );
            let fields: Vec<_> = message
                .rsplit_once('[')
                .unwrap()
                .1
                .split([' ', ']'])
                .collect();
            let sent = [
                format!("records={}", case.records + self.small.records),
                format!("batch_bytes={}", self.batch().len()),
            ];
            assert!(
                sent.iter().all(|field| fields.contains(&&**field)),
                "{sent:?} {context}"
            );
        }
        let by_sizegate = if outcome == REFUSED {
            REFUSED
        } else {
            setup.effect().unwrap_or(Outcome::Stored)
        };
        assert_eq!(dry, by_sizegate, "the dry run is wrong: {context}");
        self.check_explain(&setup, outcome, &context);
        // Observe mode is checked only for diverting rules, because it merely estimates the result
        // of offloading.
        if case.config["rules"]
            .as_array()
            .unwrap()
            .iter()
            .any(|rule| rule["action"] == "divert")
        {
            let mut observing = case.clone();
            observing.config["mode"] = json!("observe");
            let setup = observing.start();
            assert_eq!(
                (self.send(&setup).0, setup.effect(), counted(&setup)),
                (0, None, 1.0),
                "{context}"
            );
            assert_eq!(setup.stored(case.topic), [self.batch()], "{context}");
            if let Some(observed) = observation(&setup) {
                assert_eq!(observed, by_sizegate, "observe mode is wrong: {context}");
            }
        }
        outcome
    }

    fn dry_run(&self, setup: &Setup) -> Outcome {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        let mut dry_run = DryRun::new(
            Arc::clone(&setup.proxy.shared),
            ConfirmationCache::default(),
        );
        match runtime
            .block_on(dry_run.judge(self.large.topic, 0, &self.batch(), None))
            .fate
        {
            PredictedVerdict::Refused => REFUSED,
            PredictedVerdict::Diverted => Outcome::Diverted,
            PredictedVerdict::Offloaded => Outcome::Offloaded,
            PredictedVerdict::Forwarded | PredictedVerdict::Observed => Outcome::Stored,
            PredictedVerdict::LeftToBroker => panic!("the dry run has no verdict"),
        }
    }

    /// Asks `explain` about the large and the small records separately, because it accepts only one
    /// record size. If both answers are certain, asserts that they are consistent with the outcome
    /// of the mixed batch.
    fn check_explain(&self, setup: &Setup, outcome: Outcome, context: &str) {
        let answers = [&self.large, &self.small].map(|case| case.explain(setup));
        // Skip cases near the batch limit, because a record's compressed size differs slightly
        // between batches. Also skip ratio limits, because a mixed batch's ratio is between those
        // of its parts.
        let is_borderline = |check: &Check| {
            check.what == "gate batch"
                && check
                    .limit_bytes
                    .is_some_and(|limit| limit.abs_diff(check.size_bytes) < limit / 20)
        };
        if !answers.iter().all(is_certain)
            || (self.large.codec != Codec::None && answers[0].checks.iter().any(is_borderline))
            || self.large.config.to_string().contains("ratio")
        {
            return;
        }
        let possible: &[Outcome] = match answers.each_ref().map(prediction) {
            [REFUSED, _] | [_, REFUSED] => &[REFUSED],
            [Outcome::Diverted, Outcome::Stored | Outcome::Diverted] => &[Outcome::Diverted],
            // The tickets and the small records may exceed a limit together.
            [Outcome::Offloaded, _] => &[Outcome::Offloaded, REFUSED],
            _ => return,
        };
        let summaries = answers.map(|answer| answer.summary());
        assert!(
            possible.contains(&outcome),
            "explain is wrong: {summaries:#?}\n{context}"
        );
    }
}

/// Returns the outcome that observe mode has predicted, unless its check timed out.
fn observation(setup: &Setup) -> Option<Outcome> {
    let refusals = setup.proxy.shared.refusals.query(&Default::default());
    let texts = serde_json::to_string(&refusals).unwrap();
    let has = |words: &str| texts.contains(words);
    if has("could not be checked in time") {
        None
    } else if refusals.is_empty() || has("all would be delivered in several batches") {
        Some(Outcome::Stored)
    } else if has("would divert from") {
        Some(Outcome::Diverted)
    } else {
        Some(REFUSED)
    }
}

#[test]
fn every_prediction_of_a_mixed_batch_holds_and_its_refusal_writes_nothing() {
    let outcomes = BTreeSet::from_iter(check_seeds(|case, seed| Mixed::random(case, seed).check()));
    assert_eq!(outcomes.len(), 5, "every outcome occurs: {outcomes:?}");
}

#[test]
fn a_batch_whose_parts_violate_the_codec_rule_is_refused_as_it_was_sent() {
    for (action, limits, small_records, value_bytes) in [
        ("divert", json!({"batch_bytes": 50_000}), 99, 1_000),
        ("divert", json!({"record_bytes": "32KiB"}), 20, 40_000),
        ("offload", json!({"record_bytes": "32KiB"}), 20, 40_000),
    ] {
        let codecs = json!({"allow": ["zstd"], "above": "16KiB"});
        let rule = json!({"name": "logs", "topics": ["orders"], "action": action, "limits": limits, "codecs": codecs});
        let case = Case::new(json!({"rules": [rule]}), Codec::None, value_bytes);
        assert_eq!(
            Mixed::new(case, small_records, 1_000, 10).check(),
            REFUSED,
            "{action} {limits}"
        );
    }
}
