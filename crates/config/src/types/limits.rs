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
    /// Gate `uncompressed`. In the `limits` section, this and the following fields are never
    /// [`ConfiguredLimit::None`].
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
    /// Returns the field of a gate whose limit is a size, other than `batch`.
    pub fn size_mut(&mut self, gate: Gate) -> Option<&mut Option<ConfiguredLimit>> {
        Some(match gate {
            Gate::Uncompressed => &mut self.uncompressed_bytes,
            Gate::Record => &mut self.record_bytes,
            Gate::Estimate => &mut self.estimate_bytes,
            Gate::Key => &mut self.key_bytes,
            Gate::Value => &mut self.value_bytes,
            Gate::Headers => &mut self.headers_bytes,
            Gate::Batch | Gate::Ratio | Gate::Frame | Gate::Codec | Gate::Config => return None,
        })
    }

    /// Iterates over the size limits other than `batch` that are set, in gate order.
    pub(crate) fn sizes(&self) -> impl Iterator<Item = (Gate, ConfiguredLimit)> + use<> {
        let mut limits = self.clone();
        let gates = Gate::ALL.iter();
        gates.filter_map(move |&gate| Some((gate, (*limits.size_mut(gate)?)?)))
    }

    /// Returns these limits with the unset ones taken from `base`.
    pub fn with_base(&self, base: &Self) -> Self {
        let mut limits = Self {
            batch_bytes: self.batch_bytes.or(base.batch_bytes),
            ratio: self.ratio.or(base.ratio),
            ..self.clone()
        };
        for (gate, inherited) in base.sizes() {
            if let Some(limit) = limits.size_mut(gate) {
                limit.get_or_insert(inherited);
            }
        }
        limits
    }

    /// Iterates over the limits other than `batch` that are set, in gate order. The ratio is
    /// rounded down.
    pub fn inside(&self) -> impl Iterator<Item = (Gate, ConfiguredLimit)> {
        let ratio = self.ratio.map(|limit| match limit {
            ConfiguredLimit::At(ratio) => (Gate::Ratio, ConfiguredLimit::At(ratio as u64)),
            ConfiguredLimit::None => (Gate::Ratio, ConfiguredLimit::None),
        });
        self.sizes().chain(ratio)
    }

    /// Treats `none` as unset. The `limits` section has no base whose limits it could lift.
    pub(crate) fn without_none(mut self) -> Self {
        for &gate in Gate::ALL {
            if let Some(limit) = self.size_mut(gate) {
                limit.take_if(|limit| *limit == ConfiguredLimit::None);
            }
        }
        self.ratio.take_if(|limit| *limit == ConfiguredLimit::None);
        self
    }
}
