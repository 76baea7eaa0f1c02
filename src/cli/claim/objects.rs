//! Reads the object of a verified ticket from its store, and tells an erased value from a lost one.

use bytes::Bytes;
use sizegate_store::{Failure, ObjectInfo, Store};
use sizegate_ticket::{FailureClass, VerifiedTicket};

use super::ClaimContext;

impl ClaimContext<'_> {
    /// Returns the store that holds a ticket's object.
    pub(super) fn store_of(&self, verified: &VerifiedTicket) -> Result<&Store, Failure> {
        self.stores.get(verified.location.store)
    }

    /// Returns the current address of a ticket's object. It differs from the ticket's URI after a
    /// move.
    pub(super) fn uri_of(&self, verified: &VerifiedTicket) -> String {
        let location = &verified.location;
        format!("{}/{}", self.address(location.store), location.key.key())
    }

    /// Reads and verifies a ticket's original value.
    pub(super) async fn value(&self, verified: &VerifiedTicket) -> Result<Bytes, Failure> {
        let store = self.store_of(verified)?;
        let read = store.value(&verified.ticket, &verified.location.key).await;
        self.noting_erasure(verified, read).await
    }

    /// Like [`Self::value`], but returns the object as it is stored.
    pub(super) async fn intact_object(&self, verified: &VerifiedTicket) -> Result<Bytes, Failure> {
        let store = self.store_of(verified)?;
        let read = store.intact_object(&verified.ticket, &verified.location.key);
        self.noting_erasure(verified, read.await).await
    }

    /// Returns the size and age of a ticket's object, at its key or in the trash.
    pub(super) async fn locate(&self, verified: &VerifiedTicket) -> Result<ObjectInfo, Failure> {
        let store = self.store_of(verified)?;
        if let Some(object) = store.locate(&verified.location.key).await? {
            return Ok(object);
        }
        let missing = Failure::new(
            FailureClass::Missing,
            "NoSuchKey",
            "there is no such object",
        );
        Err(self.erased_or(verified, missing).await?)
    }

    /// Verifies the value of a located object if the object's size is unexpected, because the size
    /// alone does not prove it corrupt. Returns the size of the value that was read, or 0 if none
    /// was.
    pub(super) async fn verify_if_resized(
        &self,
        verified: &VerifiedTicket,
        object: &ObjectInfo,
    ) -> Result<u64, Failure> {
        let ticket = &verified.ticket;
        let expected_bytes = ticket.object_bytes.unwrap_or(ticket.size);
        if object.bytes == expected_bytes && object.bytes <= ticket.size {
            return Ok(0);
        }
        Ok(self.value(verified).await?.len() as u64)
    }

    /// Returns whether an erasure covers a ticket.
    pub(super) async fn is_erased(&self, verified: &VerifiedTicket) -> Result<bool, Failure> {
        let store = self.store_of(verified)?;
        store
            .is_erased(&verified.ticket, &verified.location.key)
            .await
    }

    /// Reports a missing object as erased if an erasure covers its ticket.
    async fn noting_erasure(
        &self,
        verified: &VerifiedTicket,
        read: Result<Bytes, Failure>,
    ) -> Result<Bytes, Failure> {
        match read {
            Err(failure) if failure.class == FailureClass::Missing => {
                Err(self.erased_or(verified, failure).await?)
            }
            read => read,
        }
    }

    async fn erased_or(
        &self,
        verified: &VerifiedTicket,
        missing: Failure,
    ) -> Result<Failure, Failure> {
        Ok(if self.is_erased(verified).await? {
            Failure::erased()
        } else {
            missing
        })
    }
}
