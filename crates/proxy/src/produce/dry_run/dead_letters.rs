//! Tests the room for dead letters with the proxy's evaluator, on generated configuration files
//! and topic lists.

mod model;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::json;
use sizegate_policy::Policy;
use sizegate_test_support::client::{frame, produce_request};
use sizegate_test_support::fixtures::tickets::SECRET;
use sizegate_test_support::{Part, Random, Record, Topic, batch};
use tempfile::TempDir;

use self::model::{File, JOB, LIMIT_BYTES, Limits, MIB, NAMES};
use super::{Confirmation, ConfirmationCache, DryRun, Phase, PredictedVerdict, Shared};
use super::{PRODUCE_VERSION, predict, progress};
use crate::testing::{config, shared};

const FILES: u64 = 150;
/// A size above every generated limit plus the headroom.
const MAX_BYTES: usize = 1_110_000;
/// Records that consist mostly of a value, a key or a header of the given size.
const SHAPES: [fn(usize) -> Record; 3] = [
    Record::filled,
    |bytes| Record::filled(1).key(vec![b'k'; bytes]),
    |bytes| Record::filled(1).header("h", vec![b'h'; bytes]),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Within,
    Observed,
    /// The batch is refused at the gate with this key.
    Refused(&'static str),
    /// The batch is selected for diverting or offloading.
    Rewritten,
}

/// A proxy without a cluster.
struct Proxy {
    shared: Arc<Shared>,
    claim_check: String,
    _store: TempDir,
}

impl Proxy {
    fn new() -> Self {
        let store = tempfile::tempdir().unwrap();
        let claim_check = format!(
            "claim_check: {{store: 'file://{}', keys: [{{id: k, secret: '{SECRET}'}}]}}\n",
            store.path().display()
        );
        Self {
            shared: shared(&claim_check),
            claim_check,
            _store: store,
        }
    }

    /// Returns `None` if the file is invalid.
    fn compile(&self, yaml: &str, listed: &[&str]) -> Option<Arc<Policy>> {
        let config = config(&format!("{}{yaml}", self.claim_check)).ok()?;
        let policy = Policy::compile(&config).unwrap();
        let listed = Vec::from_iter(listed.iter().copied().map(Arc::from));
        Some(Arc::new(
            policy.with_families_among(&listed).unwrap_or(policy),
        ))
    }

    /// Returns a function that evaluates one record for this topic.
    fn producer<'a>(
        &'a self,
        policy: &'a Arc<Policy>,
        topic: &'a str,
        client: Option<&'a str>,
    ) -> impl FnMut(Record) -> Verdict + use<'a> {
        let mut dry_run = DryRun::new(Arc::clone(&self.shared), ConfirmationCache::default());
        let destination = Topic {
            name: topic.to_owned(),
            id: uuid::Uuid::nil(),
        };
        move |record| {
            self.shared.policy.store(Arc::clone(policy));
            let parts = [Part::new(&destination, batch([record]).build())];
            let frame = frame(
                &produce_request(None, -1, &parts),
                PRODUCE_VERSION,
                1,
                client,
            );
            let mut progress = progress();
            progress.confirm(topic.into(), Confirmation::Unavailable);
            match dry_run.evaluate(&frame, &mut progress).unwrap() {
                Phase::Rewriting(_) => return Verdict::Rewritten,
                Phase::Ready => {}
                phase => panic!("{phase:?}"),
            }
            let predicted = predict(&dry_run.evaluator.evaluated[0].outcome);
            match predicted.fate {
                PredictedVerdict::Forwarded => Verdict::Within,
                PredictedVerdict::Observed => Verdict::Observed,
                PredictedVerdict::Refused => {
                    Verdict::Refused(predicted.over[0].limit.gate.limit_key())
                }
                verdict => panic!("{verdict:?}"),
            }
        }
    }

    /// Generates one valid file for each seed of this run, and returns it with its policy.
    fn files(&self) -> impl Iterator<Item = (File, Arc<Policy>)> {
        let first = std::env::var("PROPTEST_RNG_SEED").map_or(0, |seed| seed.parse().unwrap());
        (first..first + FILES).map(|seed| {
            let random = &mut Random(seed);
            loop {
                let file = File::random(random);
                if let Some(policy) = self.compile(&file.yaml(true), &file.listed) {
                    return (file, policy);
                }
            }
        })
    }
}

/// Finds the largest records that an ordinary topic accepts. Many files lead to the same limits.
#[derive(Default)]
struct Boundaries(BTreeMap<Limits, [usize; 3]>);

impl Boundaries {
    /// Returns the largest size of each shape that is within these limits, up to [`MAX_BYTES`].
    fn of(&mut self, proxy: &Proxy, limits: &Limits) -> [usize; 3] {
        *self.0.entry(limits.clone()).or_insert_with(|| {
            let rule = json!({"name": "r", "topics": ["*"], "limits": limits});
            let policy = proxy.compile(&format!("rules: [{rule}]"), &[]).unwrap();
            let send = &mut proxy.producer(&policy, "ordinary", None);
            SHAPES.map(|shape| largest_within(send, shape))
        })
    }
}

/// Returns the largest size of this shape that is within every limit.
fn largest_within(send: &mut impl FnMut(Record) -> Verdict, shape: fn(usize) -> Record) -> usize {
    if send(shape(MAX_BYTES)) == Verdict::Within {
        return MAX_BYTES;
    }
    let mut within = 0;
    let mut above = MAX_BYTES;
    while above - within > 1 {
        let middle = within.midpoint(above);
        if send(shape(middle)) == Verdict::Within {
            within = middle;
        } else {
            above = middle;
        }
    }
    within
}

/// Returns the largest record that `build` makes from a size up to `max_bytes`, and whose encoding
/// has at most `record_bytes`.
fn largest_record(
    build: impl Fn(usize) -> Record,
    max_bytes: usize,
    record_bytes: usize,
) -> Record {
    let excess_bytes = build(max_bytes).encode(0).len() - record_bytes;
    let record = build(max_bytes - excess_bytes);
    // A length field may have become shorter.
    assert!((record_bytes - 2..=record_bytes).contains(&record.encode(0).len()));
    record
}

/// Adds a header with which a record grows by the headroom.
fn dead_letter(record: &Record, headroom_bytes: usize) -> Record {
    let with_header = |bytes| record.clone().header("trace", vec![b't'; bytes]);
    let record_bytes = record.encode(0).len() + headroom_bytes;
    largest_record(with_header, headroom_bytes, record_bytes)
}

fn context(file: &File, topic: &str, client: Option<&str>) -> String {
    let yaml = file.yaml(true);
    format!("{topic} from {client:?}, listed {:?}\n{yaml}", file.listed)
}

/// Returns the client of a file's `turn`th topic, so that both kinds meet every name.
fn client_for(turn: usize) -> Option<&'static str> {
    turn.is_multiple_of(2).then_some(JOB)
}

#[test]
fn a_topic_with_room_accepts_a_mebibyte_and_the_dead_letter_of_any_record_within_the_file() {
    let proxy = Proxy::new();
    let mut boundaries = Boundaries::default();
    let mebibytes = SHAPES.map(|shape| largest_record(shape, MIB as usize, MIB as usize));
    let mut promised = 0;
    for (seed, (file, policy)) in proxy.files().enumerate() {
        let mut dead_letters = Vec::new();
        for (key, bytes) in BTreeSet::from_iter(file.numbers()) {
            let largest = boundaries.of(&proxy, &Limits::from([(key, bytes)]));
            // The gate does not measure a part that it lets grow to the maximum.
            let limited = SHAPES.iter().zip(largest).filter(|it| it.1 < MAX_BYTES);
            let headroom_bytes = file.headroom_bytes as usize;
            dead_letters
                .extend(limited.map(|(shape, n)| (key, dead_letter(&shape(n), headroom_bytes))));
        }
        for (position, name) in NAMES.iter().enumerate() {
            let client = client_for(seed + position);
            let mut own = file.configured_limits(name.topic, client).into_keys();
            if !file.has_room(name, client)
                || own.any(|key| file.is_for_dead_letters(name, client, key))
            {
                continue;
            }
            promised += 1;
            let context = context(&file, name.topic, client);
            let mut write = proxy.producer(&policy, name.topic, client);
            for record in &mebibytes {
                assert_eq!(write(record.clone()), Verdict::Within, "{context}");
            }
            for (key, record) in &dead_letters {
                assert_ne!(write(record.clone()), Verdict::Refused(key), "{context}");
            }
        }
    }
    assert!(promised > 1_000, "{promised}");
}

#[test]
fn a_declared_member_without_a_rule_of_its_own_refuses_no_size() {
    let proxy = Proxy::new();
    let mut promised = 0;
    for (file, policy) in proxy.files() {
        for name in NAMES.iter().filter(|name| file.is_declared(name.topic)) {
            for client in [None, Some(JOB)] {
                let rule = file.rule(name.topic, client);
                if rule.is_some_and(|rule| !rule.matches("orders")) {
                    continue;
                }
                promised += 1;
                let mut write = proxy.producer(&policy, name.topic, client);
                for shape in SHAPES {
                    let verdict = write(shape(MAX_BYTES));
                    let context = context(&file, name.topic, client);
                    assert!(!matches!(verdict, Verdict::Refused(_)), "{context}");
                }
            }
        }
    }
    assert!(promised > 100, "{promised}");
}

#[test]
fn a_topic_with_room_gains_exactly_the_documented_limit_and_no_other_verdict_changes() {
    let proxy = Proxy::new();
    let mut boundaries = Boundaries::default();
    let mut gains = 0;
    for (seed, (file, policy)) in proxy.files().enumerate() {
        let without_detection = proxy.compile(&file.yaml(false), &file.listed).unwrap();
        for (position, name) in NAMES.iter().enumerate() {
            let client = client_for(seed + position);
            let context = context(&file, name.topic, client);
            let mut send = proxy.producer(&policy, name.topic, client);
            let mut without_room = proxy.producer(&without_detection, name.topic, client);
            if !file.has_room(name, client) {
                // Any headroom or room would change the verdict just above a limit.
                for shape in SHAPES {
                    for bytes in LIMIT_BYTES.map(|bytes| bytes as usize + 200) {
                        let expected = without_room(shape(bytes));
                        assert_eq!(send(shape(bytes)), expected, "{bytes} for {context}");
                    }
                }
                continue;
            }
            // The expected verdicts are those of an ordinary topic with the raised limits.
            let largest = boundaries.of(&proxy, &file.raised_limits(name, client));
            let observes = file.action(name.topic, client) == "observe";
            for (shape, bytes) in SHAPES.into_iter().zip(largest) {
                assert_eq!(send(shape(bytes)), Verdict::Within, "{bytes} for {context}");
                if bytes == MAX_BYTES {
                    continue;
                }
                match send(shape(bytes + 1)) {
                    Verdict::Observed if observes => {}
                    Verdict::Refused(_) if !observes => {}
                    verdict => panic!("{verdict:?} for {bytes} + 1 for {context}"),
                }
                let earlier = without_room(shape(bytes));
                assert_ne!(earlier, Verdict::Rewritten, "{bytes} for {context}");
                gains += u32::from(earlier != Verdict::Within);
            }
        }
    }
    assert!(gains > 1_000, "{gains}");
}
