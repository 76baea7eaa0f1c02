//! Kills and pauses brokers and proxies, changes the limits, and creates and deletes topics.

use std::assert_matches;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Part, Random, Record, Sizegate, Topic, admin, batch, eventually,
    lock, unique,
};

use super::{BROKERS, World, batch_bytes, config, now_ms, tls};
use crate::soak::oracle::Window;
use crate::soak::{LEARNED, LIMITS, TOPICS};

/// The number of temporary topics that exist at once.
const TEMPORARY_TOPICS: usize = 5;

#[derive(Debug, Default)]
pub(super) struct Counts {
    brokers_killed: AtomicU64,
    brokers_stopped: AtomicU64,
    proxies_killed: AtomicU64,
    proxies_ended: AtomicU64,
    proxies_stopped: AtomicU64,
    limits_reloaded: AtomicU64,
    limits_altered: AtomicU64,
    topics_created: AtomicU64,
    topics_deleted: AtomicU64,
    temporary_clients: AtomicU64,
}

fn add(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

impl World {
    /// Injects one fault at a time, and lets the cluster recover before the next.
    pub(super) fn inject_faults(&self, random: &mut Random) {
        let mut topics: Vec<Topic> = Vec::new();
        let mut recovered = None;
        while !self.is_over() {
            let node = 1 + random.below(BROKERS as u64) as i32;
            let short = random.below(5_000);
            let long = 500 + random.below(11_500);
            let fault = random.below(10);
            let started = now_ms();
            // Faults 8 and 9 only change a limit. That must not lose any record, so they do not end
            // the healthy period.
            if fault < 8 {
                lock(&self.healthy).extend(recovered.take().map(|since| since..started));
            }
            match fault {
                0 | 1 => {
                    self.kafka.kill(node);
                    add(&self.counts.brokers_killed);
                    self.pause(short);
                    self.kafka.restart(node);
                }
                2 | 3 => {
                    self.kafka.pause(node);
                    add(&self.counts.brokers_stopped);
                    self.pause(long);
                    self.kafka.resume(node);
                }
                4 => self.restart_a_proxy("KILL", short, &self.counts.proxies_killed),
                5 => {
                    lock(&self.drains).push(started);
                    self.restart_a_proxy("TERM", short, &self.counts.proxies_ended);
                }
                6 | 7 => {
                    let proxy = &self.proxies[random.below(2) as usize];
                    lock(proxy).process().signal("STOP");
                    add(&self.counts.proxies_stopped);
                    self.pause(long);
                    lock(proxy).process().signal("CONT");
                }
                8 => self.reload_limits(),
                _ => self.alter_limits(),
            }
            // A resumed broker needs time to notice that it is behind.
            self.pause(3_000);
            (1..=BROKERS).for_each(|node| self.wait_until_in_sync(node));
            self.rotate_topics(&mut topics);
            recovered.get_or_insert_with(now_ms);
            self.pause(2_500 + random.below(4_000));
        }
        lock(&self.healthy).extend(recovered.map(|since| since..now_ms()));
    }

    /// Restarts the first proxy. The second runs for the whole test.
    fn restart_a_proxy(&self, signal: &str, pause_ms: u64, counter: &AtomicU64) {
        lock(&self.proxies[0]).stop_with_signal(signal);
        add(counter);
        self.pause(pause_ms);
        lock(&self.proxies[0]).restart();
    }

    /// Changes the rule in the file that both proxies read.
    fn reload_limits(&self) {
        self.change_window(0, |limit| {
            std::fs::write(self.path("sizegate.yaml"), config(&self.kafka, limit)).unwrap();
            for proxy in &self.proxies {
                lock(proxy).process().signal("HUP");
            }
            let probe = self.create_topic();
            for proxy in &self.proxies {
                let code = |bytes| self.probe(proxy, &probe, bytes);
                eventually(HANG_TIMEOUT, "the new limit applies", || {
                    ((code(limit), code(limit + 1)) == (0, 10)).then_some(())
                });
            }
            self.delete_topic(&probe);
        });
        add(&self.counts.limits_reloaded);
    }

    /// Changes the topic's own limit, which the proxies learn.
    fn alter_limits(&self) {
        self.change_window(1, |limit| {
            let limit = batch_bytes(limit).to_string();
            let change = [("max.message.bytes", Some(&*limit))];
            self.kafka.alter_topic_config(LEARNED, &change);
        });
        add(&self.counts.limits_altered);
    }

    /// Switches to the other limit. During the change, either limit may apply.
    fn change_window(&self, of: usize, change: impl FnOnce(usize)) {
        let windows = &self.windows[of];
        let limit = {
            let mut windows = lock(windows);
            let last = windows.last_mut().unwrap();
            last.until = now_ms();
            LIMITS[usize::from(last.limit == LIMITS[0])]
        };
        change(limit);
        // The change needs time to reach every broker and connection.
        std::thread::sleep(Duration::from_secs(3));
        lock(windows).push(Window::from(now_ms(), limit));
    }

    /// Sends a unique batch with one value of this size to the topic's leader, as a new client.
    /// Returns the error code.
    fn probe(&self, proxy: &Mutex<Sizegate>, topic: &Topic, bytes: usize) -> i16 {
        static TIME: AtomicU64 = AtomicU64::new(1_700_000_000_000);
        let time = TIME.fetch_add(1, Ordering::Relaxed) as i64;
        let records = batch([Record::filled(bytes)]).base_timestamp(time).build();
        let leader = admin::leader(&self.kafka.bootstrap(), &topic.name, 0);
        let node = (1..=BROKERS)
            .find(|node| self.kafka.node(*node) == leader)
            .unwrap();
        let address = lock(proxy).node(node);
        add(&self.counts.temporary_clients);
        tls::produce(&address, self.kafka.certs(), Part::new(topic, records))
    }

    fn create_topic(&self) -> Topic {
        let name = unique("temporary");
        add(&self.counts.topics_created);
        self.kafka.create_topic(&name, 1, 3, &[])
    }

    fn delete_topic(&self, topic: &Topic) {
        self.kafka.delete_topic(&topic.name);
        add(&self.counts.topics_deleted);
    }

    /// Creates a topic, checks that each proxy applies its rule to it, and deletes the oldest
    /// temporary topic.
    fn rotate_topics(&self, topics: &mut Vec<Topic>) {
        let topic = self.create_topic();
        for proxy in &self.proxies {
            eventually(HANG_TIMEOUT, "the rule applies to the new topic", || {
                let within = self.probe(proxy, &topic, LIMITS[0]);
                let above = self.probe(proxy, &topic, LIMITS[1] + 1);
                // Tolerate UNKNOWN_TOPIC_OR_PARTITION (3) and NOT_LEADER_OR_FOLLOWER (6) while the
                // topic is new. The oversized batch must eventually get MESSAGE_TOO_LARGE (10).
                assert_matches!(within, 0 | 3 | 6);
                assert_matches!(above, 3 | 10);
                (within == 0 && above == 10).then_some(())
            });
        }
        topics.push(topic);
        if topics.len() > TEMPORARY_TOPICS {
            self.delete_topic(&topics.remove(0));
        }
    }

    /// Waits until a broker reports all replicas in sync, so that the cluster tolerates the next
    /// fault.
    fn wait_until_in_sync(&self, node: i32) {
        eventually(HANG_TIMEOUT, "all replicas in sync", || {
            let mut connection = Connection::try_open(self.kafka.node(node)).ok()?;
            let metadata = admin::metadata(&mut connection, &TOPICS);
            let mut parts = metadata.topics.iter().flat_map(|topic| &topic.partitions);
            parts
                .all(|part| part.isr_nodes.len() == BROKERS as usize && part.leader_id.0 > 0)
                .then_some(())
        });
    }
}
