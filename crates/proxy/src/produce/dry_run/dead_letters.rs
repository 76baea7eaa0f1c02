//! Tests the headroom for dead letters with the proxy's evaluator, on generated configuration files
//! and topic lists.

mod model;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::json;
use sizegate_policy::Policy;
use sizegate_test_support::client::{frame, produce_request};
use sizegate_test_support::fixtures::tickets::SECRET;
use sizegate_test_support::{Part, Random, Record, Topic, batch};
use tempfile::TempDir;

use self::model::{File, JOB, MAINS, NAMES, Name};
use super::{Confirmation, ConfirmationCache, DryRun, Phase, PredictedVerdict, Shared};
use super::{PRODUCE_VERSION, predict, progress};
use crate::testing::{config, shared};

const FILES: u64 = 150;
/// A size above every generated limit plus the headroom.
const MAX_BYTES: usize = 30_000;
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
    Refused,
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
            match predict(&dry_run.evaluator.evaluated[0].outcome).fate {
                PredictedVerdict::Forwarded => Verdict::Within,
                PredictedVerdict::Observed => Verdict::Observed,
                PredictedVerdict::Refused => Verdict::Refused,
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

/// Returns the largest size of this shape that is within every limit.
fn largest_within(send: &mut impl FnMut(Record) -> Verdict, shape: fn(usize) -> Record) -> usize {
    let mut within = 0;
    let mut above = MAX_BYTES + 1;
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

/// Adds the longest header with which a record grows by no more than the headroom.
fn dead_letter(record: &Record, headroom_bytes: usize) -> Record {
    let max_bytes = record.encode(0).len() + headroom_bytes;
    let with_header = |bytes| record.clone().header("trace", vec![b't'; bytes]);
    let mut candidates = (0..headroom_bytes).rev().map(with_header);
    candidates
        .find(|it| it.encode(0).len() <= max_bytes)
        .unwrap()
}

/// Returns the exception that applies, if any. The reference lists these cases, in which sizegate
/// may refuse the dead letter of an accepted record.
fn exception(
    file: &File,
    name: &Name,
    producer: Option<&str>,
    writer: Option<&str>,
) -> Option<&'static str> {
    if file.is_declared(name.topic) {
        let rule = file.rule(name.topic, writer);
        let has_own_rule = rule.is_some_and(|rule| !rule.matches(name.main));
        return has_own_rule.then_some("a declared member's own rule");
    }
    let of_main = file.configured_limits(name.main, producer);
    let own = file.configured_limits(name.topic, writer);
    let is_implied = name.possible_mains.contains(&name.main)
        || of_main
            .iter()
            .all(|(key, bytes)| own.get(key) >= Some(bytes));
    let main_lacks = |(key, bytes): (&&str, &u64)| {
        let has_larger_default = of_main.get(key).is_some_and(|of_main| of_main > bytes)
            && file.set_by_rule(name.main, producer, key).is_none();
        !of_main.contains_key(key) || has_larger_default
    };
    if name.ordinary_names.is_empty() || !is_implied {
        Some("another name")
    } else if own
        .keys()
        .any(|key| file.is_for_dead_letters(name, writer, key))
    {
        Some("a limit for dead letters")
    } else if own.iter().any(main_lacks) {
        Some("a main topic that lacks the limit")
    } else if !file.enforces(name.main, producer) {
        Some("a main topic that observes or offloads")
    } else if matches!(file.action(name.topic, writer), "divert" | "offload") {
        Some("a member that diverts or offloads")
    } else {
        None
    }
}

#[test]
fn the_dead_letter_of_an_accepted_record_is_not_refused() {
    let proxy = Proxy::new();
    let mut counts = BTreeMap::<&str, u32>::new();
    for (file, policy) in proxy.files() {
        // A record that only the job may produce needs a declaration if another client writes its
        // dead letter.
        for (producer, writer) in [(None, None), (None, Some(JOB)), (Some(JOB), Some(JOB))] {
            for main in MAINS {
                let send = &mut proxy.producer(&policy, main, producer);
                let largest = SHAPES.map(|shape| shape(largest_within(send, shape)));
                for name in NAMES.iter().filter(|name| name.main == main) {
                    if let Some(exception) = exception(&file, name, producer, writer) {
                        *counts.entry(exception).or_default() += 1;
                        continue;
                    }
                    *counts.entry("promised").or_default() += 1;
                    let mut write = proxy.producer(&policy, name.topic, writer);
                    for record in &largest {
                        let verdict = write(dead_letter(record, file.headroom_bytes as usize));
                        assert_ne!(
                            verdict,
                            Verdict::Refused,
                            "{} from {writer:?}, listed {:?}\n{}",
                            name.topic,
                            file.listed,
                            file.yaml(true)
                        );
                    }
                }
            }
        }
    }
    assert_eq!(counts.len(), 7, "every case occurs: {counts:?}");
    assert!(counts["promised"] > 1_000, "{counts:?}");
}

#[test]
fn a_dead_letter_topic_gains_exactly_the_documented_headroom_and_no_other_verdict_changes() {
    let proxy = Proxy::new();
    let mut gains = 0;
    for (file, policy) in proxy.files() {
        let without_detection = proxy.compile(&file.yaml(false), &file.listed).unwrap();
        let names = NAMES.iter().map(|name| (name.topic, Some(name)));
        for (topic, name) in names.chain(MAINS.map(|main| (main, None))) {
            for client in [None, Some(JOB)] {
                let context = format!(
                    "{topic} from {client:?}, listed {:?}\n{}",
                    file.listed,
                    file.yaml(true)
                );
                let raised = name.and_then(|name| file.raised_limits(name, client));
                // The expected verdicts are those of an ordinary topic with the raised limits.
                let expected_policy = match &raised {
                    Some(limits) => {
                        let action = file.action(topic, client);
                        let rule = json!({"name": "r", "topics": ["*"], "action": action, "limits": limits});
                        let yaml = format!("families: {{detect: false}}\nrules: [{rule}]");
                        proxy.compile(&yaml, &[]).expect(&context)
                    }
                    None => Arc::clone(&without_detection),
                };
                let mut send = proxy.producer(&policy, topic, client);
                let mut expected = proxy.producer(&expected_policy, topic, client);
                let mut before = proxy.producer(&without_detection, topic, client);
                for shape in SHAPES {
                    let limit = largest_within(&mut expected, shape);
                    for bytes in [limit.saturating_sub(1), limit, limit + 1, MAX_BYTES] {
                        let verdict = send(shape(bytes));
                        assert_eq!(verdict, expected(shape(bytes)), "{bytes} for {context}");
                        let earlier = before(shape(bytes));
                        if verdict != earlier {
                            gains += 1;
                            assert_eq!(verdict, Verdict::Within, "{bytes} for {context}");
                            assert_ne!(earlier, Verdict::Rewritten, "{bytes} for {context}");
                        }
                    }
                }
            }
        }
    }
    assert!(gains > 1_000, "{gains}");
}
