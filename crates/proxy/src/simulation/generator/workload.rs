//! Chooses the shape of requests: their partitions, their codec and the sizes of their records.

use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::Random;

use crate::simulation::records::MIN_VALUE_BYTES;
use crate::simulation::scenario::{BatchPlan, PARTITIONS, RequestPlan, TOPICS};

/// The approximate maximum number of records in a request, which limits the wall-clock time of a
/// run.
const MAX_RECORDS: usize = 500;
/// The maximum size of a request that is compressed with gzip, which limits the wall-clock time of
/// a run.
const MAX_GZIP_BYTES: usize = 1_000_000;

/// The properties that the requests of similar clients share.
#[derive(Clone, Copy)]
pub(super) struct Workload {
    pub bytes: usize,
    is_fetch: bool,
    partitions: usize,
    first_topic: usize,
    codec: Codec,
    is_compressible: bool,
    /// The average value size of ordinary records.
    value_bytes: usize,
    /// The size of the occasional large record, if there is any.
    outlier_bytes: Option<usize>,
}

impl Workload {
    /// Chooses a random workload in which the values of each request total `bytes`.
    pub(super) fn new(random: &mut Random, bytes: usize, is_fetch: bool) -> Self {
        let codec = if random.one_in(2) {
            Codec::None
        } else {
            random.choose(Codec::ALL)
        };
        Self {
            bytes,
            is_fetch,
            partitions: random
                .choose::<usize>(&[1, 1, 4, 4, 4, PARTITIONS])
                .min(bytes / 500),
            first_topic: random.index(TOPICS.len()),
            codec: if codec == Codec::Gzip && bytes > MAX_GZIP_BYTES {
                Codec::Zstd
            } else {
                codec
            },
            is_compressible: random.one_in(3),
            value_bytes: random
                .choose::<usize>(&[100, 1000, 10_000, 20_000])
                .max(bytes / MAX_RECORDS),
            outlier_bytes: random.choose(&[
                None,
                None,
                None,
                Some(50_000),
                Some(200_000),
                Some(1_500_000),
            ]),
        }
    }

    /// Returns a request for partitions of this group.
    pub(super) fn request(&self, random: &mut Random, group: usize, brokers: usize) -> RequestPlan {
        if self.is_fetch {
            return RequestPlan::Fetch {
                max_bytes: self.bytes,
            };
        }
        let topics = TOPICS.into_iter().cycle().skip(self.first_topic);
        let partitions = topics.flat_map(|topic| {
            (group..PARTITIONS)
                .step_by(brokers)
                .map(move |index| (topic, index))
        });
        let batches = partitions
            .take(self.partitions)
            .map(|(topic, partition)| BatchPlan {
                topic,
                partition,
                codec: self.codec,
                is_compressible: self.is_compressible,
                values: self.values(random),
            });
        RequestPlan::Produce(batches.collect())
    }

    fn values(&self, random: &mut Random) -> Vec<usize> {
        let mut left_bytes = self.bytes / self.partitions;
        let outlier = self
            .outlier_bytes
            .filter(|_| random.one_in(2))
            .map(|bytes| bytes.min(left_bytes));
        left_bytes -= outlier.unwrap_or(0);
        let mut values = Vec::new();
        while left_bytes >= MIN_VALUE_BYTES {
            let bytes = random
                .between(self.value_bytes / 2, self.value_bytes * 3 / 2)
                .min(left_bytes);
            values.push(bytes);
            left_bytes -= bytes;
        }
        if let Some(bytes) = outlier {
            values.insert(random.index(values.len() + 1), bytes);
        }
        values
    }
}
