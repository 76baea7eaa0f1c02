//! The claim check's object stores, the operations on them, and their results.

/// One of the claim check's two stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum StoreKind {
    /// `claim_check.store`, whose objects may expire by age.
    Age,
    /// `claim_check.reference_store`, whose objects are kept for as long as a ticket references
    /// them.
    Reference,
}

impl StoreKind {
    /// Returns the value of `offload.lifetime` that selects the store.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Age => "age",
            Self::Reference => "reference",
        }
    }

    /// Returns the configuration key of the store's address.
    pub const fn config_key(self) -> &'static str {
        match self {
            Self::Age => "claim_check.store",
            Self::Reference => "claim_check.reference_store",
        }
    }
}

labelled! {
    /// The class of an object store failure.
    FailureClass {
        /// The store is slow, busy or unreachable. A retry may succeed.
        Transient = "transient",
        /// The object does not exist.
        Missing = "missing",
        /// The object does not match its ticket.
        Corrupt = "corrupt",
        /// The failure persists until the store, its permissions or sizegate's configuration is
        /// changed.
        Config = "config",
        /// The object does not exist, because `claim erase` has removed it.
        Erased = "erased",
    }
}

labelled! {
    /// A request of the proxy to the store.
    StoreOperation {
        /// Writes an object.
        Put = "put",
        /// Reads an object.
        Get = "get",
        /// Lists the topic markers.
        List = "list",
    }
}

labelled! {
    /// The result of a [`StoreOperation`].
    StoreOutcome {
        /// The object was written.
        Created = "created",
        /// The object already existed and was recent enough.
        There = "there",
        /// The object existed but was too old or had another size, so it was written again.
        Renewed = "renewed",
        /// The read succeeded.
        Ok = "ok",
        /// See [`FailureClass::Transient`].
        Transient = "transient",
        /// The object does not exist, whatever the reason.
        Missing = "missing",
        /// See [`FailureClass::Corrupt`].
        Corrupt = "corrupt",
        /// See [`FailureClass::Config`].
        Config = "config",
    }
}

impl StoreOutcome {
    /// Returns whether the store itself failed. A missing or corrupt object is a valid response.
    pub const fn is_store_failure(self) -> bool {
        matches!(self, Self::Transient | Self::Config)
    }
}

impl From<FailureClass> for StoreOutcome {
    fn from(class: FailureClass) -> Self {
        match class {
            FailureClass::Transient => Self::Transient,
            FailureClass::Missing | FailureClass::Erased => Self::Missing,
            FailureClass::Corrupt => Self::Corrupt,
            FailureClass::Config => Self::Config,
        }
    }
}
