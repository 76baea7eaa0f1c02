//! Says how much of a batch is looked at.

/// How much one inspection does.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Effort {
    measures: bool,
    all_gates: bool,
    near_share: Option<f64>,
    decode_at_most_bytes: u64,
}

impl Effort {
    /// Only what the limits need.
    pub const VERDICT: Self = Self {
        measures: false,
        all_gates: false,
        near_share: None,
        decode_at_most_bytes: u64::MAX,
    };

    /// All measures, for metrics, whether or not a limit needs them.
    pub const MEASURES: Self = Self {
        measures: true,
        all_gates: false,
        near_share: None,
        decode_at_most_bytes: u64::MAX,
    };

    /// Decompresses no more than so many bytes, and scans no longer than that takes. Where that does not suffice for a verdict the finding is
    /// [`Unfinished`](super::Judgement::Unfinished); where it does not suffice for measures, they are missing.
    pub const fn decode_at_most(self, bytes: u64) -> Self {
        Self {
            decode_at_most_bytes: bytes,
            ..self
        }
    }

    /// Notices sizes above this share of their limit ([`Inspection::near`](super::Inspection::near)): what would prove
    /// a batch within its limits must then prove it far from them, or the next rung is climbed.
    pub const fn noticing_near(self, share: f64) -> Self {
        Self {
            near_share: Some(share),
            ..self
        }
    }

    /// Does not stop at the first violation: [`Scratch::overs`](super::Scratch::overs) has one for every gate.
    pub const fn of_all_gates(self) -> Self {
        Self {
            all_gates: true,
            ..self
        }
    }

    pub(super) const fn near_share(self) -> Option<f64> {
        self.near_share
    }

    pub(super) const fn is_of_all_gates(self) -> bool {
        self.all_gates
    }

    pub(super) const fn less(self, bytes: u64) -> Self {
        self.decode_at_most(self.decode_at_most_bytes.saturating_sub(bytes))
    }

    pub(super) const fn measures(self) -> bool {
        self.measures
    }

    pub(super) const fn decode_at_most_bytes(self) -> u64 {
        self.decode_at_most_bytes
    }
}
