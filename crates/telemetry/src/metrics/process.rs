//! The process-wide counters: request latency by API, and inspections by codec.

use sizegate_protocol::vocabulary::Codec;

use crate::counters::{Counter, TimeHistogram};
use crate::kafka_names::API_COUNT;

/// The `proof` labels of `inspection_total`: how a batch's sizes were determined. The last covers
/// any other value.
pub(super) const PROOFS: [&str; 6] = ["header", "bound", "walk", "decode", "sampled", "other"];

/// The counters by API and by codec.
#[derive(Debug)]
pub(super) struct ProcessCounters {
    pub apis: [ApiTimes; API_COUNT],
    /// Shared by API keys beyond the table.
    pub other_apis: ApiTimes,
    inspections: [[Counter; Codec::ALL.len()]; PROOFS.len()],
    pub inspection_seconds: [TimeHistogram; Codec::ALL.len()],
}

/// The latency histograms of one API key.
#[derive(Debug, Default)]
pub(super) struct ApiTimes {
    pub request: TimeHistogram,
    pub proxy: TimeHistogram,
}

impl ProcessCounters {
    pub(super) fn new() -> Self {
        Self {
            apis: std::array::from_fn(|_| ApiTimes::default()),
            other_apis: ApiTimes::default(),
            inspections: Default::default(),
            inspection_seconds: Default::default(),
        }
    }

    /// Returns the histograms of an API key. Keys beyond the table share one entry.
    #[inline]
    pub(super) fn api(&self, api_key: i16) -> &ApiTimes {
        let index = usize::try_from(api_key).ok();
        let api = index.and_then(|index| self.apis.get(index));
        api.unwrap_or(&self.other_apis)
    }

    #[inline]
    pub(super) fn inspection(&self, proof: &str, codec: Codec) -> &Counter {
        let [header, bound, walk, decode, sampled, other] = &self.inspections;
        codec.select(match proof {
            "header" => header,
            "bound" => bound,
            "walk" => walk,
            "decode" => decode,
            "sampled" => sampled,
            _ => other,
        })
    }
}
