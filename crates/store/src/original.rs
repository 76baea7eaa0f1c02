//! Reads the original value of a ticket and verifies it.
//!
//! The object is checked against the ticket's signed digest and size, whatever the store reports about it. A value is
//! returned complete and correct, or not at all.

use std::ops::ControlFlow;

use bytes::Bytes;
use sizegate_protocol::codec::{DecodeOutcome, DecodeSink, Decoders};
use sizegate_protocol::vocabulary::Codec;
use sizegate_ticket::{Digest, FailureClass, ObjectForm, ObjectKey, Ticket};

use crate::failure::Failure;
use crate::store::Store;

/// The maximum that is allocated for a value before it is decompressed.
const MAX_PREALLOCATED_BYTES: usize = 16 * 1024 * 1024;

impl Store {
    /// Reads the value of a verified ticket.
    ///
    /// # Errors
    /// [`FailureClass::Corrupt`] is final: the object was read and does not match the ticket.
    pub async fn value(&self, ticket: &Ticket, key: &ObjectKey) -> Result<Bytes, Failure> {
        let object_bytes = ticket.object_bytes.unwrap_or(ticket.size);
        // An object is never larger than its value. Such a ticket would make us read more than its stated size.
        if object_bytes > ticket.size {
            return Err(corrupt(
                "SizeMismatch",
                "the ticket declares an object that is larger than its value",
            ));
        }
        let (form, size, digest) = (ticket.form, ticket.size, ticket.sha256);
        let restored = move |object| restore(object, form, size, &digest);
        self.object_and_map(key, object_bytes, restored).await?
    }
}

fn corrupt(code: &str, text: &str) -> Failure {
    Failure::new(FailureClass::Corrupt, code, text)
}

/// Decodes an object and verifies the value's size and digest.
fn restore(object: Bytes, form: ObjectForm, size: u64, digest: &Digest) -> Result<Bytes, Failure> {
    let value = match form {
        ObjectForm::Plain => object,
        ObjectForm::Zstd => decompress(&object, size)?,
    };
    if value.len() as u64 != size {
        return Err(corrupt(
            "SizeMismatch",
            "the value's size does not match the ticket",
        ));
    }
    if Digest::of(&value) != *digest {
        return Err(corrupt(
            "DigestMismatch",
            "the value's digest does not match the ticket",
        ));
    }
    Ok(value)
}

fn decompress(object: &[u8], size: u64) -> Result<Bytes, Failure> {
    struct Collector(Vec<u8>);

    impl DecodeSink for Collector {
        fn piece(&mut self, bytes: &[u8]) -> ControlFlow<()> {
            self.0.extend_from_slice(bytes);
            ControlFlow::Continue(())
        }
    }

    // The size is signed, but a declared size alone must not cause a large allocation.
    let capacity = usize::try_from(size)
        .unwrap_or(0)
        .min(MAX_PREALLOCATED_BYTES);
    let mut value = Collector(Vec::with_capacity(capacity));
    let decoded = Decoders::new()
        .decoder(Codec::Zstd, size)
        .decode(object, &mut value);
    match decoded {
        Ok(DecodeOutcome::Complete) => Ok(value.0.into()),
        Ok(_) => Err(corrupt(
            "SizeMismatch",
            "the value is larger than the ticket declares",
        )),
        Err(error) => Err(corrupt("Undecodable", error.label())),
    }
}
