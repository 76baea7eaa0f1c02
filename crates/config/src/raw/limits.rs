//! Declares the keys of a `limits` section, each with its smallest value.

use serde::Deserialize;

use super::Key;
use crate::raw::scalars::{OrNone, Ratio, Size};
use crate::types::{BatchLimit, ConfiguredLimit, Limits};

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct RawLimits {
    batch_bytes: Key<BatchLimit>,
    uncompressed_bytes: Key<OrNone<Size<68>>>,
    record_bytes: Key<OrNone<Size<7>>>,
    estimate_bytes: Key<OrNone<Size<68>>>,
    key_bytes: Key<OrNone<Size<1>>>,
    value_bytes: Key<OrNone<Size<1>>>,
    headers_bytes: Key<OrNone<Size<1>>>,
    ratio: Key<OrNone<Ratio>>,
}

impl RawLimits {
    /// Returns the limits that are set to valid values.
    pub(crate) fn into_limits(self) -> Limits {
        Limits {
            batch_bytes: self.batch_bytes.value(),
            uncompressed_bytes: size(self.uncompressed_bytes),
            record_bytes: size(self.record_bytes),
            estimate_bytes: size(self.estimate_bytes),
            key_bytes: size(self.key_bytes),
            value_bytes: size(self.value_bytes),
            headers_bytes: size(self.headers_bytes),
            ratio: self.ratio.value().map(|limit| limit.limit(|ratio| ratio.0)),
        }
    }
}

fn size<const MIN: u64>(key: Key<OrNone<Size<MIN>>>) -> Option<ConfiguredLimit> {
    Some(key.value()?.limit(|size| size.0))
}
