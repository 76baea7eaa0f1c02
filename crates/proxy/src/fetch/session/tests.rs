//! Tests the fetch session's limits, and compares its behaviour with a simple model of KIP-227.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;

/// A partition's history in these tests: the fetch offset of each request after the first.
type Offsets = Vec<i64>;
type Session = FetchSession<Offsets>;
/// Topic names, each with its partitions.
type Topics<'a> = &'a [(&'a str, Vec<i32>)];

impl History for Offsets {
    fn on_request(&mut self, offset: i64) {
        self.push(offset);
    }
}

/// Encodes and parses a version 7 request that fetches every partition from `offset`.
fn request(
    id: i32,
    epoch: i32,
    offset: i64,
    topics: Topics<'_>,
    forgotten: Topics<'_>,
) -> (FetchRequestLayout, Vec<u8>) {
    // Zeros for the frame head, client id, replica id, `max_wait_ms`, `min_bytes`, `max_bytes` and
    // isolation level.
    let mut frame = vec![0; 12 + 2 + 4 * 4 + 1];
    frame.extend([id, epoch].into_iter().flat_map(i32::to_be_bytes));
    let position = [&offset.to_be_bytes()[..], &[0; 8], &1_024_i32.to_be_bytes()].concat();
    for (topics, fields) in [(topics, &position[..]), (forgotten, &[])] {
        frame.extend((topics.len() as i32).to_be_bytes());
        for (name, partitions) in topics {
            frame.extend((name.len() as i16).to_be_bytes());
            frame.extend(name.as_bytes());
            frame.extend((partitions.len() as i32).to_be_bytes());
            for partition in partitions {
                frame.extend(partition.to_be_bytes());
                frame.extend(fields);
            }
        }
    }
    (FetchRequestLayout::read(&frame, 7).unwrap(), frame)
}

fn track(
    session: &mut Session,
    id_and_epoch: (i32, i32),
    offset: i64,
    topics: Topics<'_>,
) -> Result<Option<Arc<PartitionTable>>, Malformed> {
    let (layout, frame) = request(id_and_epoch.0, id_and_epoch.1, offset, topics, &[]);
    session.track(&layout, &frame)
}

fn observe(session: &mut Session, epoch: i32, offset: i64, topics: Topics<'_>) {
    let (layout, frame) = request(0, epoch, offset, topics, &[]);
    session.observe(&layout, &frame);
}

fn key(name: &str) -> TopicKey<'_> {
    TopicKey::Name(name.as_bytes())
}

fn history(session: &mut Session, name: &str, partition: i32) -> Option<Offsets> {
    Some(session.observed(key(name), partition)?.history.clone())
}

fn partitions(count: usize) -> Vec<i32> {
    (0..count as i32).collect()
}

#[test]
fn an_incremental_request_must_continue_the_session_of_its_connection() {
    let mut session = Session::default();
    for (id_and_epoch, is_accepted) in [
        ((7, 1), false),
        ((0, 0), true),
        ((7, 1), true),
        ((8, 2), false),
        ((7, 2), true),
        ((7, -1), true),
        ((7, 3), false),
    ] {
        let tracked = track(&mut session, id_and_epoch, 0, &[]).unwrap();
        assert_eq!(tracked.is_some(), is_accepted, "{id_and_epoch:?}");
    }
}

#[test]
fn a_history_outlives_requests_without_its_partition() {
    let mut session = Session::default();
    for (offset, name) in [(1, "a"), (2, "a"), (3, "b"), (4, "a")] {
        observe(&mut session, -1, offset, &[(name, vec![0])]);
    }
    assert_eq!(history(&mut session, "a", 0), Some(vec![2, 4]));
}

#[test]
fn histories_are_limited_and_their_slots_are_reused() {
    let mut session = Session::default();
    for offset in [1, 2] {
        observe(
            &mut session,
            -1,
            offset,
            &[("a", partitions(MAX_HISTORIES + 1))],
        );
    }
    let last = MAX_HISTORIES as i32 - 1;
    assert_eq!(history(&mut session, "a", last), Some(vec![2]));
    assert_eq!(history(&mut session, "a", last + 1), None);
    assert_eq!(session.table.stored_partitions, MAX_HISTORIES);

    observe(&mut session, -1, 3, &[("a", vec![0]), ("b", vec![0])]);
    assert_eq!(history(&mut session, "a", 0), Some(vec![2, 3]));
    assert_eq!(history(&mut session, "a", 1), None);
    assert_eq!(history(&mut session, "b", 0), Some(vec![]));
}

#[test]
fn a_tracked_session_is_limited_and_a_full_request_frees_its_memory() {
    let mut session = Session::default();
    let half = partitions(MAX_ENTRIES / 2);
    track(&mut session, (0, 0), 0, &[("a", half.clone())]).unwrap();
    track(&mut session, (7, 1), 0, &[("b", half)]).unwrap();
    assert!(track(&mut session, (7, 2), 0, &[("c", vec![0])]).is_err());
    track(&mut session, (0, 0), 0, &[]).unwrap();
    assert_eq!(
        session.table.memory_bytes(),
        TOPIC_BYTES + MAX_HISTORIES * PARTITION_BYTES
    );
}

#[test]
fn an_observed_request_does_not_change_a_tracked_session() {
    let mut session = Session::default();
    track(&mut session, (0, 0), 1, &[("a", vec![0])]).unwrap();
    observe(&mut session, -1, 2, &[("a", vec![0]), ("b", vec![0])]);
    assert_eq!(history(&mut session, "a", 0), None);
    let table = track(&mut session, (7, 1), 3, &[]).unwrap().unwrap();
    assert_eq!(table.topics().collect::<Vec<_>>(), [key("a")]);
    assert_eq!(table.partition(key("a"), 0).unwrap().offset, 1);
}

const NAMES: [&str; 3] = ["a", "b", "c"];

/// Generates topic entries that together can exceed [`MAX_HISTORIES`].
fn topic_entries() -> impl Strategy<Value = Vec<(&'static str, Vec<i32>)>> {
    let count = prop::sample::select(vec![0, 1, 2, 600]);
    let entry = (
        prop::sample::select(NAMES.to_vec()),
        count.prop_map(partitions),
    );
    prop::collection::vec(entry, 0..4)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn every_snapshot_is_the_session_as_of_its_request(
        requests in prop::collection::vec((prop::bool::weighted(0.3), topic_entries(), topic_entries()), 1..10),
    ) {
        let mut session = Session::default();
        let mut model: BTreeMap<&str, BTreeMap<i32, i64>> = BTreeMap::new();
        let mut snapshots = Vec::new();
        for (offset, (is_full, topics, forgotten)) in (0..).zip(requests) {
            let is_full = is_full || offset == 0;
            if is_full {
                model.clear();
            }
            for (name, partitions) in &forgotten {
                let topic = model.entry(name).or_default();
                for partition in partitions {
                    topic.remove(partition);
                }
                if topic.is_empty() {
                    model.remove(name);
                }
            }
            for (name, partitions) in &topics {
                model.entry(name).or_default().extend(partitions.iter().map(|index| (*index, offset)));
            }
            let (layout, frame) = request(7, i32::from(!is_full), offset, &topics, &forgotten);
            snapshots.push((session.track(&layout, &frame).unwrap().unwrap(), model.clone()));
        }
        for (table, model) in &snapshots {
            prop_assert_eq!((table.topics().count(), table.active_topics), (model.len(), model.len()));
            prop_assert_eq!(table.active_partitions, model.values().map(BTreeMap::len).sum::<usize>());
            let stored = || table.by_name.values().flat_map(|topic| topic.partitions.values());
            prop_assert_eq!(table.stored_partitions, stored().count());
            prop_assert!(table.stored_partitions <= table.active_partitions + MAX_HISTORIES);
            let mut slots = BTreeSet::new();
            prop_assert!(stored().all(|state| state.slot == NO_SLOT || slots.insert(state.slot)));
            for name in NAMES {
                prop_assert_eq!(table.topics().any(|topic| topic == key(name)), model.contains_key(name));
                for index in [0, 1, 2, 399, 400, 599] {
                    let expected = model.get(name).and_then(|topic| topic.get(&index).copied());
                    prop_assert_eq!(table.partition(key(name), index).map(|state| state.offset), expected);
                }
            }
        }
        for [(before, old), (after, new)] in snapshots.windows(2).map(|pair| [&pair[0], &pair[1]]) {
            prop_assert!(old.keys().eq(new.keys()) || before.topics_revision() != after.topics_revision());
        }
    }
}
