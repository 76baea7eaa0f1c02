//! Describes a value to be read, and the key under which its read is shared.

use std::sync::Arc;
use std::time::Duration;

use sizegate_telemetry::ClaimCounts;
use sizegate_ticket::{Digest, ObjectForm, ObjectKey, StoreKind, Ticket, TicketVerifyError};

/// A value that a consumer waits for.
#[derive(Debug, Clone)]
pub struct WantedValue {
    /// The value's ticket.
    pub ticket: Arc<Ticket>,
    /// The store that holds the value's object.
    pub store: StoreKind,
    /// The key of the value's object.
    pub place: ObjectKey,
    /// How long a missing object may still appear, counted from when it was written or first found
    /// missing.
    pub grace: Duration,
    /// How long a lost value is remembered as lost. After that it is read again, in case it has
    /// been restored.
    pub lost_for: Duration,
    /// The counters of the value's topic.
    pub counts: Arc<ClaimCounts>,
    /// Set if the ticket's signature could not be verified. The value is then never read. If the
    /// object exists, the ticket is taken for a real one whose key is missing and stays pending;
    /// otherwise it is reported as lost.
    pub unverified: Option<TicketVerifyError>,
}

/// Two tickets with the same key have the same value.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct ValueKey {
    pub(super) store: StoreKind,
    pub(super) place: ObjectKey,
    sha256: Digest,
    size: u64,
    object_bytes: Option<u64>,
    is_verified: bool,
}

impl WantedValue {
    pub(super) fn key(&self) -> ValueKey {
        ValueKey {
            store: self.store,
            place: self.place.clone(),
            sha256: self.ticket.sha256,
            size: self.ticket.size,
            object_bytes: self.ticket.object_bytes,
            is_verified: self.unverified.is_none(),
        }
    }

    /// Returns the size of the value that will be read; nothing is read for an unverified ticket.
    pub fn value_bytes(&self) -> u64 {
        self.unverified.map_or(self.ticket.size, |_| 0)
    }

    /// Returns the memory for the value and, if that is stored compressed, for an object of the
    /// expected size.
    pub(super) fn memory_bytes(&self) -> u64 {
        self.memory_bytes_with(self.ticket.object_bytes.unwrap_or(0))
    }

    /// Like [`Self::memory_bytes`], for an object of this size.
    pub(super) fn memory_bytes_with(&self, object_bytes: u64) -> u64 {
        let value_bytes = self.value_bytes();
        match self.ticket.form {
            ObjectForm::Plain => value_bytes,
            ObjectForm::Zstd => value_bytes.saturating_add(object_bytes.min(value_bytes)),
        }
    }
}
