//! The size limits that a rule or the `limits` section sets.

use sizegate_protocol::vocabulary::Gate;

/// The limit of gate `batch`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BatchLimit {
    /// The topic's own `max.message.bytes`, learned from the cluster.
    Inherit,
    /// A fixed size. The learned limit still applies if it is smaller.
    Bytes(u64),
    /// No limit. The learned limit is not applied either.
    None,
}

/// The limit of a gate other than `batch`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConfiguredLimit<T = u64> {
    /// A size in bytes, or the ratio.
    At(T),
    /// No limit. A rule uses this to lift a limit of the `limits` section.
    None,
}

impl<T> ConfiguredLimit<T> {
    /// Returns the limit's value, if there is a limit.
    pub fn number(self) -> Option<T> {
        match self {
            Self::At(number) => Some(number),
            Self::None => None,
        }
    }
}

/// The limits of one rule or of the `limits` section. `None` means not set.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Limits {
    /// Gate `batch`. Always set in the `limits` section, where it defaults to `inherit`.
    pub batch_bytes: Option<BatchLimit>,
    /// Gate `uncompressed`. In the `limits` section, this and the following fields are never [`ConfiguredLimit::None`].
    pub uncompressed_bytes: Option<ConfiguredLimit>,
    /// Gate `record`.
    pub record_bytes: Option<ConfiguredLimit>,
    /// Gate `estimate`.
    pub estimate_bytes: Option<ConfiguredLimit>,
    /// Gate `key`.
    pub key_bytes: Option<ConfiguredLimit>,
    /// Gate `value`.
    pub value_bytes: Option<ConfiguredLimit>,
    /// Gate `headers`.
    pub headers_bytes: Option<ConfiguredLimit>,
    /// Gate `ratio`: uncompressed / wire.
    pub ratio: Option<ConfiguredLimit<f64>>,
}

impl Limits {
    /// Returns these limits with the unset ones taken from `base`.
    pub fn with_base(&self, base: &Self) -> Self {
        Self {
            batch_bytes: self.batch_bytes.or(base.batch_bytes),
            uncompressed_bytes: self.uncompressed_bytes.or(base.uncompressed_bytes),
            record_bytes: self.record_bytes.or(base.record_bytes),
            estimate_bytes: self.estimate_bytes.or(base.estimate_bytes),
            key_bytes: self.key_bytes.or(base.key_bytes),
            value_bytes: self.value_bytes.or(base.value_bytes),
            headers_bytes: self.headers_bytes.or(base.headers_bytes),
            ratio: self.ratio.or(base.ratio),
        }
    }

    /// Iterates over the limits other than `batch` that are set, in gate order. The ratio is rounded down.
    pub fn inside(&self) -> impl Iterator<Item = (Gate, ConfiguredLimit)> {
        let ratio = self.ratio.map(|limit| match limit {
            ConfiguredLimit::At(ratio) => ConfiguredLimit::At(ratio as u64),
            ConfiguredLimit::None => ConfiguredLimit::None,
        });
        let all = [
            (Gate::Uncompressed, self.uncompressed_bytes),
            (Gate::Record, self.record_bytes),
            (Gate::Estimate, self.estimate_bytes),
            (Gate::Key, self.key_bytes),
            (Gate::Value, self.value_bytes),
            (Gate::Headers, self.headers_bytes),
            (Gate::Ratio, ratio),
        ];
        all.into_iter()
            .filter_map(|(gate, limit)| Some((gate, limit?)))
    }

    /// Treats `none` as unset. The `limits` section has no base whose limits it could lift.
    pub(crate) fn without_none(self) -> Self {
        let at =
            |limit: Option<ConfiguredLimit>| limit.filter(|limit| *limit != ConfiguredLimit::None);
        Self {
            batch_bytes: self.batch_bytes,
            uncompressed_bytes: at(self.uncompressed_bytes),
            record_bytes: at(self.record_bytes),
            estimate_bytes: at(self.estimate_bytes),
            key_bytes: at(self.key_bytes),
            value_bytes: at(self.value_bytes),
            headers_bytes: at(self.headers_bytes),
            ratio: self.ratio.filter(|limit| *limit != ConfiguredLimit::None),
        }
    }
}
