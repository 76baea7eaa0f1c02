//! Distinguishes the `acks` that a client has asked for from the `acks` that its broker receives.
//!
//! Invariant: only this module reads a request's `acks`, which `clippy.toml` enforces.

use sizegate_protocol::wire::produce::ProduceLayout;

/// The acknowledgement of one Produce request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Acks {
    /// The broker responds, and the client waits for that.
    Awaited,
    /// A value that the broker answers with an error.
    Invalid,
    /// `acks=0`.
    None,
    /// A part of a request with `acks=0`. It is sent with `acks=1`, because a broker would close
    /// the connection after an error.
    NoneInParts,
}

impl Acks {
    /// Returns the acknowledgement of a request. `split` is that of the parts which are being read,
    /// if there are any.
    #[inline]
    #[expect(clippy::disallowed_fields, reason = "this is the one reader")]
    pub(crate) const fn of(layout: &ProduceLayout, split: Option<Self>) -> Self {
        match (layout.acks, split) {
            (_, Some(Self::NoneInParts)) => Self::NoneInParts,
            (0, _) => Self::None,
            (-1 | 1, _) => Self::Awaited,
            _ => Self::Invalid,
        }
    }

    /// Returns the acknowledgement of a split request's parts.
    pub(crate) const fn of_parts(client_waits: bool) -> Self {
        if client_waits {
            Self::Awaited
        } else {
            Self::NoneInParts
        }
    }

    /// Returns whether the client receives a response, and so can retry.
    #[inline]
    pub(crate) const fn client_waits(self) -> bool {
        matches!(self, Self::Awaited | Self::Invalid)
    }

    /// Returns whether the broker sends a response.
    #[inline]
    pub(crate) const fn broker_responds(self) -> bool {
        !matches!(self, Self::None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[expect(clippy::disallowed_fields, reason = "the test writes a request")]
    fn a_part_of_a_request_without_acks_is_answered_but_cannot_be_retried() {
        for (sent, client_waits, expected) in [
            (0, None, (false, false)),
            (1, None, (true, true)),
            (-1, Some(true), (true, true)),
            (1, Some(false), (false, true)),
        ] {
            let mut layout = ProduceLayout::default();
            layout.acks = sent;
            let acks = Acks::of(&layout, client_waits.map(Acks::of_parts));
            assert_eq!((acks.client_waits(), acks.broker_responds()), expected);
        }
    }
}
