//! The names that methods had in earlier releases. See `src/compat.rs` in the root package.

use std::time::SystemTime;

use sizegate_protocol::codec::Decoders;

use crate::{
    Capacity, Digest, Issuer, KeyLayout, Namespace, ObjectForm, ObjectKey, OpenBatch, Plan, Prices,
    SignedTicket, Workload,
};

#[doc(hidden)]
impl OpenBatch {
    #[deprecated(note = "renamed to `allocation_bytes`")]
    pub fn made_bytes(batch: &[u8], max_bytes: u64, decoders: &mut Decoders) -> Option<u64> {
        Self::allocation_bytes(batch, max_bytes, decoders)
    }

    #[deprecated(note = "renamed to `with_permit`")]
    pub fn held_by<P: Send + 'static>(self, permit: P) -> Self {
        self.with_permit(permit)
    }
}

#[doc(hidden)]
impl Namespace {
    #[deprecated(note = "renamed to `key_for_value`")]
    pub fn place(
        &self,
        topic: &str,
        layout: KeyLayout,
        form: ObjectForm,
        digest: &Digest,
        now: SystemTime,
    ) -> ObjectKey {
        self.key_for_value(topic, layout, form, digest, now)
    }
}

#[doc(hidden)]
impl Issuer {
    #[deprecated(note = "renamed to `object_key`")]
    pub fn place(&self, digest: &Digest, form: ObjectForm, now: SystemTime) -> ObjectKey {
        self.object_key(digest, form, now)
    }
}

#[doc(hidden)]
impl Plan {
    #[deprecated(note = "renamed to `placeholders`")]
    pub fn stand_ins(&self, issuer: &Issuer) -> Vec<SignedTicket> {
        self.placeholders(issuer)
    }
}

#[doc(hidden)]
impl Workload {
    #[deprecated(note = "renamed to `estimate`")]
    pub fn account(&self, prices: &Prices) -> Capacity {
        self.estimate(prices)
    }
}
