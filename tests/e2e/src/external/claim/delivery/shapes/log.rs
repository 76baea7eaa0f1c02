//! Writes a partition from a description of its batches, and damages the objects of its values.

use std::fs;
use std::path::PathBuf;
use std::time::SystemTime;

use kafka_protocol::records::RecordBatchDecoder;
use sizegate_protocol::batch::BatchHeader;
use sizegate_test_support::batch::Batch;
use sizegate_test_support::fixtures::batches::batches;
use sizegate_test_support::stores::Store;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, Part, Record, Sizegate, Topic, admin, batch, command,
    eventually,
};

use crate::external::claim::delivery::offloading;
use crate::external::claim::deployment::folder_of;
use crate::external::claim::redeem::Ask;
use crate::external::gates::batch::Transactions;

/// Two values of this size exceed the clients' default fetch size.
const VALUE_BYTES: usize = 600_000;
const SKIPPED_BYTES: usize = 2_000_000;
const SMALL_BYTES: usize = 10;
const GAP_RECORDS: usize = 200;
pub(super) const HOUR_MS: i64 = 3_600_000;

/// One record of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Small,
    /// An offloaded value.
    Value,
    Erased,
    /// A value whose object is corrupt, so that the record goes to the fallback topic.
    Lost,
    /// A value whose object is missing, so that its ticket is delivered.
    Passed,
    /// A value whose object cannot be read until [`Log::release`].
    Held,
}

/// One batch of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Entry {
    Plain(&'static [Kind]),
    Committed(&'static [Kind]),
    Aborted(&'static [Kind]),
    /// Records that compaction removes together with their batch.
    Gap,
    /// The last batch of an idempotent producer, which compaction leaves without records.
    Emptied,
}

/// A record that a consumer receives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Delivered {
    pub offset: i64,
    pub bytes: usize,
}

/// The parts that all partitions share.
pub(super) struct Site<'a> {
    pub kafka: &'a Kafka,
    pub store: Store,
    pub proxy: Sizegate,
    yaml: String,
}

impl<'a> Site<'a> {
    pub(super) fn start(kafka: &'a Kafka) -> Self {
        let store = Store::folder();
        let options = "  grace: 0s\n  fallback: {on_missing: pass, on_corrupt: fallback}\n";
        let yaml = offloading(&store.yaml()).replace("  grace: 1s\n", options);
        let logging = "telemetry: {log_level: trace, log: json}\n";
        Self {
            proxy: Sizegate::start(kafka, &format!("{logging}{yaml}")),
            kafka,
            store,
            yaml,
        }
    }
}

/// A partition, and what its consumers must receive.
pub(super) struct Log {
    pub topic: Topic,
    /// The records that are neither skipped nor removed, including those of aborted transactions.
    pub records: Vec<Delivered>,
    pub aborted: Vec<i64>,
    pub markers: Vec<i64>,
    /// The offset and the object of each value that cannot be read yet.
    held: Vec<(i64, PathBuf)>,
    /// The offsets that compaction must remove.
    removed: Vec<i64>,
    end: i64,
}

impl Log {
    /// Creates the topic and writes its batches. The record after a gap overwrites the gap's
    /// records.
    pub(super) fn write(site: &Site<'_>, name: &str, entries: &[Entry]) -> Self {
        let topic = site
            .kafka
            .topic(&format!("claims-{name}"), 1, &[("segment.ms", "3600000")]);
        let fallback = format!("{}.claim.missing", topic.name);
        site.kafka.create_topic(&fallback, 1, 1, &[]);
        let mut log = Self {
            topic,
            records: Vec::new(),
            aborted: Vec::new(),
            markers: Vec::new(),
            held: Vec::new(),
            removed: Vec::new(),
            end: 0,
        };
        let is_compacted = entries.contains(&Entry::Gap) || entries.contains(&Entry::Emptied);
        for (index, entry) in entries.iter().enumerate() {
            // The last batch starts a new segment, because the broker does not compact the newest
            // one.
            let age_ms = if is_compacted && index + 1 < entries.len() {
                2 * HOUR_MS
            } else {
                0
            };
            log.append(site, *entry, age_ms);
        }
        if is_compacted {
            let compact = [
                ("cleanup.policy", Some("compact")),
                ("min.cleanable.dirty.ratio", Some("0.0")),
            ];
            site.kafka.alter_topic_config(&log.topic.name, &compact);
        }
        log
    }

    /// Writes one batch with a timestamp that is `age_ms` old.
    pub(super) fn append(&mut self, site: &Site<'_>, entry: Entry, age_ms: i64) {
        let kinds = match entry {
            Entry::Plain(kinds) | Entry::Committed(kinds) | Entry::Aborted(kinds) => kinds,
            Entry::Gap => &[Kind::Small; GAP_RECORDS],
            Entry::Emptied => &[Kind::Small],
        };
        let offsets = self.end..self.end + kinds.len() as i64;
        let is_removed = matches!(entry, Entry::Gap | Entry::Emptied);
        let records = kinds.iter().zip(offsets.clone()).map(|(kind, offset)| {
            let key = if is_removed { offsets.end } else { offset };
            Record::filled(size(*kind, offset)).key(key.to_string())
        });
        let now_ms = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
        self.send(
            site,
            entry,
            batch(records).base_timestamp(now_ms - age_ms),
            kinds.len(),
        );
        self.end = offsets.end;
        match entry {
            Entry::Gap | Entry::Emptied => return self.removed.extend(offsets),
            Entry::Aborted(_) => self.aborted.extend(offsets.clone()),
            Entry::Plain(_) | Entry::Committed(_) => {}
        }
        if !matches!(entry, Entry::Plain(_)) {
            self.markers.push(self.end);
            self.end += 1;
            eventually(HANG_TIMEOUT, "the marker is written", || {
                (site.kafka.latest_offset(&self.topic.name, 0) == self.end).then_some(())
            });
        }
        for (kind, offset) in kinds.iter().zip(offsets) {
            let bytes = self.damage(site, *kind, offset);
            self.records
                .extend(bytes.map(|bytes| Delivered { offset, bytes }));
        }
    }

    fn send(&self, site: &Site<'_>, entry: Entry, mut batch: Batch, count: usize) {
        if let Entry::Committed(_) | Entry::Aborted(_) = entry {
            let mut transaction = Transactions::begin(&site.proxy, 9, self.topic.clone());
            assert_eq!(transaction.send(batch, count as i32).base_offset, self.end);
            return assert_eq!(transaction.end(matches!(entry, Entry::Committed(_))), 0);
        }
        if entry == Entry::Emptied {
            let (id, epoch) = admin::init_producer_id(&site.kafka.bootstrap());
            batch = batch.producer(id, epoch, 0);
        }
        let part = Part::new(&self.topic, batch.build());
        let stored = eventually(HANG_TIMEOUT, "the batch is stored", || {
            let leader = admin::leader(&site.proxy.bootstrap(), &self.topic.name, 0);
            let response = Connection::open(leader).produce(9, -1, std::slice::from_ref(&part));
            assert!([0, 6, 19].contains(&response[0].code), "{response:?}");
            (response[0].code == 0).then_some(response[0].base_offset)
        });
        assert_eq!(stored, self.end);
    }

    /// Damages a record's object. Returns the size of the value that consumers receive, if they
    /// receive the record.
    fn damage(&mut self, site: &Site<'_>, kind: Kind, offset: i64) -> Option<usize> {
        let object = || {
            let paths = site
                .store
                .keys()
                .into_iter()
                .filter(|key| key.contains(&self.topic.name));
            let mut paths = paths.map(|key| folder_of(&site.store).join(key));
            let has_size = |path: &PathBuf| {
                path.metadata()
                    .is_ok_and(|it| it.len() == size(kind, offset) as u64)
            };
            paths.find(has_size).unwrap()
        };
        match kind {
            Kind::Small | Kind::Value => return Some(size(kind, offset)),
            Kind::Erased => {
                let cluster = format!("cluster: {{bootstrap_servers: ['{}']}}", site.kafka.node(1));
                let erase = [
                    "claim",
                    "erase",
                    &self.topic.name,
                    "0",
                    &offset.to_string(),
                    "--apply",
                ];
                let erased = command::sizegate(&erase, &format!("{cluster}\n{}", site.yaml));
                assert_eq!(erased.code, 0, "{erased:?}");
            }
            Kind::Lost => fs::write(object(), vec![0xff; size(kind, offset)]).unwrap(),
            Kind::Passed => {
                fs::remove_file(object()).unwrap();
                let ticket = self.stored(site).into_iter().find(|it| it.offset == offset);
                return Some(ticket.unwrap().bytes);
            }
            Kind::Held => {
                // A link to itself cannot be opened, whoever runs the test.
                let object = object();
                fs::rename(&object, aside(site, &self.topic, offset)).unwrap();
                std::os::unix::fs::symlink(&object, &object).unwrap();
                self.held.push((offset, object));
                return Some(size(kind, offset));
            }
        }
        None
    }

    /// Returns the records that the broker has stored.
    fn stored(&self, site: &Site<'_>) -> Vec<Delivered> {
        let mut connection = Connection::open(site.kafka.bootstrap());
        let mut stored = Vec::new();
        let mut next = 0;
        // A response ends with its segment.
        while next < self.end {
            for mut batch in batches(&Ask::at(12, next).send(&mut connection, &self.topic)) {
                let header = BatchHeader::read(&batch).unwrap();
                next = header.base_offset + i64::from(header.last_offset_delta) + 1;
                let records = RecordBatchDecoder::decode(&mut batch).unwrap().records;
                stored.extend(records.into_iter().map(|record| Delivered {
                    offset: record.offset,
                    bytes: record.value.unwrap_or_default().len(),
                }));
            }
        }
        stored
    }

    /// Waits until the broker has removed the overwritten records.
    pub(super) fn await_compaction(&self, site: &Site<'_>) {
        eventually(HANG_TIMEOUT, "the partition is compacted", || {
            let stored = self.stored(site);
            (!stored.iter().any(|it| self.removed.contains(&it.offset))).then_some(())
        });
    }

    /// Returns the offset at which consumers have to wait.
    pub(super) fn readable_end(&self) -> i64 {
        self.held.first().map_or(self.end, |(offset, _)| *offset)
    }

    /// Makes the held values readable.
    pub(super) fn release(&mut self, site: &Site<'_>) {
        for (offset, object) in self.held.drain(..) {
            fs::rename(aside(site, &self.topic, offset), object).unwrap();
        }
    }
}

/// Returns a value's size, which differs for each offset.
const fn size(kind: Kind, offset: i64) -> usize {
    offset as usize
        + match kind {
            Kind::Small => SMALL_BYTES,
            Kind::Value | Kind::Held | Kind::Passed => VALUE_BYTES,
            Kind::Erased | Kind::Lost => SKIPPED_BYTES,
        }
}

/// Returns the place in which a held object is kept.
fn aside(site: &Site<'_>, topic: &Topic, offset: i64) -> PathBuf {
    folder_of(&site.store).join(format!("held-{}-{offset}", topic.id))
}
