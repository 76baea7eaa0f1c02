//! Estimates the storage and cost of a topic with and without the claim check.
//!
//! The caller supplies all rates, durations and prices. Byte counts are exact except for rounding
//! down. Costs are in the currency of the prices.

use serde::Serialize;
use sizegate_protocol::batch::{BATCH_HEADER_BYTES, varint_bytes};

/// The length of a month, for monthly prices.
const MONTH_DAYS: f64 = 30.0;
/// Prices are per decimal gigabyte.
const GB: f64 = 1e9;
const THOUSAND: f64 = 1e3;
/// The size of a record's attributes, timestamp delta (at most a minute within a batch) and offset
/// delta.
const RECORD_FIELDS_BYTES: u64 = 1 + 2 + 1;

/// The workload and retention settings of a topic.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct Workload {
    /// The number of offloaded records per day.
    pub events_per_day: u64,
    /// The size of one offloaded value.
    pub value_bytes: u64,
    /// The size of a record's key.
    pub key_bytes: u64,
    /// The size of a ticket.
    pub ticket_bytes: u64,
    /// The encoded size of the ticket header.
    pub mark_bytes: u64,
    /// The number of records per batch.
    pub records_per_batch: u64,
    /// The topic's replication factor.
    pub replication: u64,
    /// The retention in Kafka, in days.
    pub kafka_days: u64,
    /// The retention in the object store, in days.
    pub object_days: u64,
    /// The number of times that each value is read.
    pub reads: u64,
}

/// Unit prices. A price of 0 excludes that cost.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub struct Prices {
    /// The price of one GB of broker storage for a month.
    pub kafka_gb_month: f64,
    /// The price of one GB of object storage for a month.
    pub store_gb_month: f64,
    /// The price of 1,000 writes to the store.
    pub puts_1000: f64,
    /// The price of 1,000 reads from the store.
    pub gets_1000: f64,
    /// The price of one GB of replication traffic between zones.
    pub replicated_gb: f64,
}

/// The estimated storage and cost.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Capacity {
    /// The Kafka storage without the claim check, counting only the values.
    pub kafka_without_bytes: u64,
    /// The Kafka storage with the claim check, counting only the tickets.
    pub kafka_tickets_bytes: u64,
    /// The Kafka storage for ticket records in batches of [`Workload::records_per_batch`].
    pub kafka_with_bytes: u64,
    /// The Kafka storage for ticket records with one record per batch.
    pub kafka_with_alone_bytes: u64,
    /// The bytes written to the store per day.
    pub store_bytes_per_day: u64,
    /// The size of the store once the oldest objects start to expire.
    pub store_bytes: u64,
    /// The monthly costs, or `None` if no price was given.
    pub costs: Option<Costs>,
}

/// Monthly costs.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Costs {
    /// The cost of Kafka storage and replication without the claim check.
    pub without: f64,
    /// The cost of Kafka storage and replication with the claim check.
    pub with_kafka: f64,
    /// The cost of object storage.
    pub with_store: f64,
    /// The cost of requests to the store.
    pub with_requests: f64,
}

impl Costs {
    /// Returns the total cost with the claim check.
    pub fn with(&self) -> f64 {
        self.with_kafka + self.with_store + self.with_requests
    }
}

impl Workload {
    /// Returns the encoded size of a record that holds a ticket.
    fn record_bytes(&self) -> u64 {
        let length = |bytes: u64| varint_bytes(u32::try_from(bytes).unwrap_or(u32::MAX));
        let body = [
            RECORD_FIELDS_BYTES,
            length(self.key_bytes),
            self.key_bytes,
            length(self.ticket_bytes),
            self.ticket_bytes,
            // The header count.
            1,
            self.mark_bytes,
        ];
        let body = body.into_iter().fold(0u64, u64::saturating_add);
        body.saturating_add(length(body))
    }

    /// Returns the steady-state Kafka storage for records of `bytes` each.
    fn in_kafka(&self, bytes: u64) -> u64 {
        let kept = self.kafka_days.saturating_mul(self.replication);
        bytes
            .saturating_mul(self.events_per_day)
            .saturating_mul(kept)
    }

    /// Returns the Kafka storage for ticket records in batches of `records`.
    fn in_batches(&self, records: u64) -> u64 {
        let headers = (BATCH_HEADER_BYTES as u64)
            .saturating_mul(self.events_per_day)
            .checked_div(records.max(1))
            .unwrap_or_default();
        let kept = self.kafka_days.saturating_mul(self.replication);
        self.in_kafka(self.record_bytes())
            .saturating_add(headers.saturating_mul(kept))
    }

    /// Computes the estimate.
    pub fn estimate(&self, prices: &Prices) -> Capacity {
        let day = self.events_per_day.saturating_mul(self.value_bytes);
        let account = Capacity {
            kafka_without_bytes: self.in_kafka(self.value_bytes),
            kafka_tickets_bytes: self.in_kafka(self.ticket_bytes),
            kafka_with_bytes: self.in_batches(self.records_per_batch),
            kafka_with_alone_bytes: self.in_batches(1),
            store_bytes_per_day: day,
            store_bytes: day.saturating_mul(self.object_days),
            costs: None,
        };
        let costs = (*prices != Prices::default()).then(|| self.costs(prices, &account));
        Capacity { costs, ..account }
    }

    fn costs(&self, prices: &Prices, account: &Capacity) -> Costs {
        let gb = |bytes: u64| bytes as f64 / GB;
        let events_per_month = self.events_per_day as f64 * MONTH_DAYS;
        // Each replica except the leader receives the data once over the network.
        let copies = self.replication.saturating_sub(1) as f64;
        let kafka = |kept_bytes: u64| {
            let copies_kept = self
                .kafka_days
                .max(1)
                .saturating_mul(self.replication.max(1));
            let gb_per_day = gb(kept_bytes) / copies_kept as f64;
            gb(kept_bytes) * prices.kafka_gb_month
                + gb_per_day * MONTH_DAYS * copies * prices.replicated_gb
        };
        Costs {
            without: kafka(account.kafka_without_bytes),
            with_kafka: kafka(account.kafka_with_bytes),
            with_store: gb(account.store_bytes) * prices.store_gb_month,
            with_requests: events_per_month / THOUSAND
                * (prices.puts_1000 + self.reads as f64 * prices.gets_1000),
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::arithmetic_side_effects)]
mod tests {
    use super::*;

    /// The worked example: a million events of 307,206 bytes a day, three copies for a week.
    fn example() -> Workload {
        Workload {
            events_per_day: 1_000_000,
            value_bytes: 307_206,
            key_bytes: 23,
            ticket_bytes: 233,
            mark_bytes: 42,
            records_per_batch: 10,
            replication: 3,
            kafka_days: 7,
            object_days: 16,
            reads: 2,
        }
    }

    #[test]
    fn the_capacity_estimate_matches_the_published_example() {
        let account = example().estimate(&Prices::default());
        // 6.45 TB without the claim check.
        assert_eq!(account.kafka_without_bytes, 307_206 * 1_000_000 * 3 * 7);
        assert_eq!(account.kafka_without_bytes, 6_451_326_000_000);
        // 4.9 GB of bare tickets.
        assert_eq!(account.kafka_tickets_bytes, 4_893_000_000);
        // 6.6 to 7.7 GB as records.
        let tenths = |bytes: u64| (bytes + 50_000_000) / 100_000_000;
        assert_eq!(tenths(account.kafka_with_bytes), 66);
        assert_eq!(tenths(account.kafka_with_alone_bytes), 77);
        // 307 GB a day.
        assert_eq!(account.store_bytes_per_day, 307_206_000_000);
        assert_eq!(account.store_bytes, 307_206_000_000 * 16);
        assert_eq!(account.costs, None);
    }

    #[test]
    fn costs_are_computed_from_the_storage_request_and_replication_prices() {
        let prices = Prices {
            kafka_gb_month: 0.1,
            store_gb_month: 0.02,
            puts_1000: 0.005,
            gets_1000: 0.0004,
            replicated_gb: 0.01,
        };
        let costs = example().estimate(&prices).costs.unwrap();
        let near = |found: f64, expected: f64| {
            assert!((found - expected).abs() < 0.01, "{found} {expected}")
        };
        // 6,451.326 GB at 0.1, and 307.206 GB a day, twice, 30 times, at 0.01.
        near(costs.without, 645.1326 + 307.206 * 2.0 * 30.0 * 0.01);
        near(costs.with_store, 307.206 * 16.0 * 0.02);
        near(costs.with_requests, 30_000.0 * (0.005 + 2.0 * 0.0004));
        near(
            costs.with(),
            costs.with_kafka + costs.with_store + costs.with_requests,
        );
        let free = Prices {
            puts_1000: 0.0,
            gets_1000: 0.0,
            ..prices
        };
        near(example().estimate(&free).costs.unwrap().with_requests, 0.0);
    }
}
