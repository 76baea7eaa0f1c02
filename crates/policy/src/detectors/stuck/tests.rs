//! Tests the stuck-consumer detector with simulated consumers, request by request.

use super::*;

/// A simulated connection on which a consumer reads one partition.
struct Connection<'a> {
    watch: &'a StuckConsumerTracker,
    consumer: ConsumerId,
    pass: ReadPass,
    visits: Option<BatchVisits>,
    is_reset: bool,
    now: Instant,
    found: Vec<u64>,
}

impl<'a> Connection<'a> {
    fn open(watch: &'a StuckConsumerTracker, now: Instant) -> Self {
        Self::of(watch, "importer", now)
    }

    fn of(watch: &'a StuckConsumerTracker, client_id: &str, now: Instant) -> Self {
        Self {
            watch,
            consumer: watch.consumer(client_id, [127, 0, 0, 1].into()),
            pass: ReadPass::default(),
            visits: None,
            is_reset: false,
            now,
            found: Vec::new(),
        }
    }

    /// Simulates a ListOffsets request for the earliest offset.
    fn at_beginning(mut self) -> Self {
        self.is_reset = true;
        self
    }

    fn in_group(self, name: &str) -> Self {
        let group = self.watch.group(name.as_bytes());
        self.watch.groups.record_group(self.consumer, group);
        self
    }

    fn asks(&mut self, offset: i64) -> &mut Self {
        if let Some(visits) = &mut self.visits {
            visits.asked(offset);
        }
        self
    }

    /// Fetches an offset and receives a large batch.
    fn reads(&mut self, offset: i64) -> &mut Self {
        self.is_served(offset, None)
    }

    /// Fetches an offset and receives a small batch followed by a large one.
    fn reads_behind(&mut self, offset: i64, base_offset: i64) -> &mut Self {
        self.is_served(offset, Some(base_offset))
    }

    fn is_served(&mut self, offset: i64, behind: Option<i64>) -> &mut Self {
        self.asks(offset);
        let joins = self.watch.groups.joins_of(self.consumer);
        let is_reset = &mut self.is_reset;
        let begins = self.pass.served(offset, joins, || std::mem::take(is_reset));
        if behind.is_some() && !begins {
            return self;
        }
        let watch = self.watch;
        let now = self.now;
        let key = watch.consumer_partition(self.consumer, "orders", 0);
        let group = watch.groups.group_of(self.consumer);
        let visits = self
            .visits
            .get_or_insert_with(|| BatchVisits::new(watch, key, group, now));
        let batch = ServedLargeBatch {
            offset,
            behind,
            begins,
            now,
        };
        self.found.extend(visits.served(&batch, &mut self.pass));
        self
    }

    fn ends(&mut self) -> Vec<u64> {
        if let Some(visits) = self.visits.take() {
            visits.leave(self.watch, self.now);
        }
        std::mem::take(&mut self.found)
    }
}

fn watch() -> (StuckConsumerTracker, Instant) {
    (StuckConsumerTracker::default(), Instant::now())
}

#[test]
fn a_consumer_that_seeks_back_is_detected_at_the_third_read_regardless_of_prefetch() {
    // The client prefetches nothing, one batch, or as much as librdkafka's queue holds.
    for ahead in [0, 1, 3, 64, 1_000] {
        let (watch, now) = watch();
        let mut connection = Connection::open(&watch, now);
        connection.reads(5);
        for _ in 0..5 {
            for offset in 0..ahead {
                connection.reads(10 + offset * 10);
            }
            connection.asks(10 + ahead * 10).reads(5);
        }
        assert_eq!(connection.found, [3, 4, 5, 6], "{ahead} ahead");
    }
    // The consumer seeks back to an offset in the middle of the range that it has read.
    let (watch, now) = watch();
    let mut connection = Connection::open(&watch, now);
    connection.reads(0);
    for _ in 0..3 {
        for offset in [100, 200, 300] {
            connection.reads(offset);
        }
        connection.reads(15);
    }
    assert_eq!(
        connection.found,
        [3],
        "offsets 100 to 300 were prefetched each time"
    );
}

#[test]
fn a_consumer_that_restarts_at_the_same_offset_is_detected_at_the_third_start() {
    for ahead in [0, 1, 64] {
        let (watch, now) = watch();
        let starts = (0..4).map(|_| {
            let mut connection = Connection::open(&watch, now);
            connection.reads(5);
            for offset in 0..ahead {
                connection.reads(10 + offset * 10);
            }
            connection.asks(10 + ahead * 10);
            connection.ends()
        });
        let found: Vec<_> = starts.collect();
        assert_eq!(found, [vec![], vec![], vec![3], vec![4]], "{ahead} ahead");
    }
}

#[test]
fn the_restart_count_resets_after_more_than_ten_minutes() {
    for (pause_seconds, expected) in [(600, vec![3]), (601, vec![])] {
        let (watch, now) = watch();
        let start = |nth: u64| {
            let now = now + Duration::from_secs(nth * pause_seconds);
            Connection::open(&watch, now).reads(5).ends()
        };
        let found: Vec<u64> = (0..3).flat_map(start).collect();
        assert_eq!(found, expected, "{pause_seconds}");
    }
}

#[test]
fn a_consumer_that_returns_to_a_small_batch_before_the_large_one_is_detected() {
    let (watch, now) = watch();
    let found: Vec<_> = (0..3)
        .map(|_| {
            Connection::open(&watch, now)
                .reads_behind(4, 5)
                .asks(6)
                .ends()
        })
        .collect();
    assert_eq!(found, [vec![], vec![], vec![3]]);
    // A consumer that processes several records at a time seeks back to the first of them.
    let mut connection = Connection::of(&watch, "batches", now);
    for _ in 0..3 {
        connection.reads_behind(4, 5).asks(6);
    }
    assert_eq!(connection.found, [3]);
    // This consumer never requests an offset beyond the large batch, so it may not have received
    // that batch. Its repeated fetches therefore do not count.
    let mut connection = Connection::of(&watch, "other", now);
    for _ in 0..9 {
        connection.reads_behind(4, 5);
    }
    assert!(connection.found.is_empty());
}

#[test]
fn a_consumer_that_advances_between_retries_is_not_stuck() {
    let (watch, now) = watch();
    let mut connection = Connection::open(&watch, now);
    for offset in 0..1_000 {
        connection
            .reads(offset)
            .asks(2_000)
            .reads(offset)
            .asks(2_000);
    }
    assert!(connection.found.is_empty());
}

#[test]
fn groups_that_start_concurrently_are_not_mistaken_for_one_stuck_consumer() {
    let (watch, now) = watch();
    for _round in 0..2 {
        let mut groups: Vec<_> = (0..20).map(|_| Connection::open(&watch, now)).collect();
        for offset in [0, 10, 20] {
            for group in &mut groups {
                group.reads(offset);
            }
        }
        for mut group in groups {
            group.asks(30);
            assert!(group.ends().is_empty());
        }
    }
}

#[test]
fn rereading_from_the_beginning_counts_as_stuck_only_in_the_same_group_or_without_progress() {
    let (watch, now) = watch();
    for n in 0..5 {
        let name = format!("console-consumer-{n}");
        let mut console = Connection::open(&watch, now).in_group(&name).at_beginning();
        console.reads(0).reads(10).asks(20);
        assert!(console.ends().is_empty());
        // A tool such as kcat reads from the beginning without a group.
        let mut kcat = Connection::of(&watch, "rdkafka", now).at_beginning();
        kcat.reads(0).reads(10).asks(20);
        assert!(kcat.ends().is_empty());
    }
    // A group is stuck if it has no committed offsets and always fails at its first batch.
    let found = (0..3).flat_map(|_| {
        let first = Connection::of(&watch, "fresh", now).in_group("fresh");
        first.at_beginning().reads(0).asks(10).ends()
    });
    assert_eq!(found.collect::<Vec<_>>(), [3]);
    // A consumer without a group is stuck if it never advances past its first batch.
    let found = (0..3).flat_map(|_| {
        let first = Connection::of(&watch, "heap", now);
        first.at_beginning().reads(0).ends()
    });
    assert_eq!(found.collect::<Vec<_>>(), [3]);
}

#[test]
fn seek_to_beginning_does_not_count_as_stuck() {
    let (watch, now) = watch();
    let mut connection = Connection::open(&watch, now);
    for _ in 0..9 {
        connection.is_reset = true;
        connection.reads(0).reads(10).reads(20).asks(30);
    }
    assert!(connection.found.is_empty());
}

#[test]
fn rereads_after_a_rebalance_are_ignored_but_rereads_after_an_eviction_count() {
    let (watch, now) = watch();
    let mut connection = Connection::open(&watch, now);
    // A new member sends JoinGroup twice: first without a member id, then with one.
    let begin = || {
        watch.groups.record_join(connection.consumer, false);
        watch.groups.record_join(connection.consumer, true);
    };
    begin();
    for _ in 0..9 {
        watch.groups.record_join(connection.consumer, true);
        connection.reads(5).asks(10);
    }
    assert!(connection.found.is_empty());
    // With KIP-848, a member that lost and regained its partition has a different epoch.
    let mut connection = Connection::of(&watch, "newer", now);
    let member = watch.member(b"a member");
    for epoch in 0..9 {
        for _heartbeat in 0..3 {
            watch
                .groups
                .record_epoch(connection.consumer, member, epoch);
        }
        connection.reads(5).asks(10);
    }
    assert!(connection.found.is_empty());
    // A heartbeat with an unchanged epoch is not a rebalance. This holds even if a member of
    // another group has the same client id and a different epoch.
    let other = watch.member(b"a member of another group");
    for _ in 0..2 {
        watch.groups.record_epoch(connection.consumer, member, 8);
        watch.groups.record_epoch(connection.consumer, other, 3);
        connection.reads(5).asks(10);
    }
    assert_eq!(connection.found, [3]);
    // Processing takes so long that the consumer is evicted and has to rejoin.
    for asks_for_beginning in [false, true] {
        let client_id = format!("slow {asks_for_beginning}");
        let mut connection = Connection::of(&watch, &client_id, now);
        for _ in 0..3 {
            watch.groups.record_join(connection.consumer, false);
            watch.groups.record_join(connection.consumer, true);
            connection.is_reset = asks_for_beginning;
            connection.reads(5).asks(10);
        }
        assert_eq!(connection.found, [3]);
    }
}

#[test]
fn groups_that_share_a_client_id_are_tracked_separately() {
    let (watch, now) = watch();
    for n in 0..9 {
        let mut connection = Connection::open(&watch, now).in_group(&format!("group-{n}"));
        connection.reads(5).asks(10);
        assert!(connection.ends().is_empty());
    }
}

#[test]
fn rereading_once_an_hour_does_not_count_as_stuck() {
    let (watch, mut now) = watch();
    let mut stays = Connection::of(&watch, "stays", now);
    for _ in 0..9 {
        now += Duration::from_hours(1);
        stays.now = now;
        stays.reads(5).asks(10);
        let mut restarts = Connection::open(&watch, now);
        assert!(restarts.reads(5).asks(10).ends().is_empty());
    }
    assert!(stays.found.is_empty());
}

#[test]
fn a_hundred_thousand_consumers_are_tracked_separately_in_bounded_memory() {
    const CONSUMERS: usize = 100_000;
    let (watch, now) = watch();
    let one = |n: usize| {
        let mut connection = Connection::of(&watch, &n.to_string(), now);
        connection.reads(5).asks(10);
        connection.ends()
    };
    // Every consumer starts twice. Only a sample starts a third time, which is enough to check the
    // detection rate.
    assert_eq!((0..CONSUMERS).flat_map(one).count(), 0);
    assert_eq!((0..CONSUMERS).flat_map(one).count(), 0);
    let third = CONSUMERS / 20;
    let found = (0..third).flat_map(one).count();
    assert!(found * 1_000 >= third * 999, "{found} of {third}");
    assert!(watch.left.len() <= ClosedHistories::CAPACITY);
}

#[test]
fn closed_histories_stay_bounded_under_churn_and_retain_a_stuck_consumer() {
    let (mut watch, now) = watch();
    let shards = 4;
    let buckets = 8;
    watch.left = ClosedHistories::with_dimensions(shards, buckets);
    let capacity = ClosedHistories::capacity(shards, buckets);
    let one = |client_id: &str| {
        let mut connection = Connection::of(&watch, client_id, now);
        connection.reads(5).asks(10);
        connection.ends()
    };
    assert!(one("stuck").is_empty() && one("stuck").is_empty());
    for n in 0..20 * capacity {
        one(&n.to_string());
        assert!(watch.left.len() <= capacity);
    }
    assert_eq!(
        one("stuck"),
        [3],
        "the only consumer seen twice should not be evicted"
    );
}

#[test]
fn tracking_a_partition_takes_no_lock_after_its_first_large_batch() {
    let (watch, now) = watch();
    let mut connection = Connection::open(&watch, now);
    connection.reads(0);
    let (done, is_done) = std::sync::mpsc::channel();
    std::thread::scope(|scope| {
        let held = watch.left.lock_all();
        scope.spawn(move || {
            for offset in 1..1_000 {
                connection.reads(offset).asks(offset + 1).reads(offset);
            }
            let _ = done.send(connection.found.len());
        });
        let found = is_done.recv_timeout(Duration::from_mins(1));
        drop(held);
        assert_eq!(found, Ok(0));
    });
}
