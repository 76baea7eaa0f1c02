//! Holds one item for each of the claim check's stores.

use sizegate_ticket::{FailureClass, StoreKind};

use crate::failure::Failure;
use crate::store::Store;

/// One item for `claim_check.store`, and one for `claim_check.reference_store` if that is
/// configured.
#[derive(Debug, Clone)]
pub struct Stores<T = Store> {
    age: T,
    reference: Option<T>,
}

impl<T> Stores<T> {
    /// Creates the set.
    pub const fn new(age: T, reference: Option<T>) -> Self {
        Self { age, reference }
    }

    /// Returns the item of `claim_check.store`, which always exists.
    pub(crate) const fn age(&self) -> &T {
        &self.age
    }

    /// Returns the item of a store.
    ///
    /// # Errors
    /// The store is not configured.
    pub fn get(&self, kind: StoreKind) -> Result<&T, Failure> {
        match kind {
            StoreKind::Age => Ok(&self.age),
            StoreKind::Reference => self.reference.as_ref().ok_or_else(|| {
                let text = "claim_check.reference_store was not configured at startup";
                Failure::new(FailureClass::Config, "NoReferenceStore", text)
            }),
        }
    }

    /// Iterates over the configured stores.
    pub fn iter(&self) -> impl Iterator<Item = (StoreKind, &T)> {
        let reference = self.reference.iter();
        std::iter::once((StoreKind::Age, &self.age))
            .chain(reference.map(|item| (StoreKind::Reference, item)))
    }

    /// Creates another item from each item.
    pub(crate) fn map<U>(&self, mut create: impl FnMut(StoreKind, &T) -> U) -> Stores<U> {
        Stores {
            age: create(StoreKind::Age, &self.age),
            reference: self
                .reference
                .as_ref()
                .map(|item| create(StoreKind::Reference, item)),
        }
    }
}
