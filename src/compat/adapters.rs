//! Adapters for the items of earlier releases that connected the configuration with the object store client.

use std::path::Path;

use sizegate_config::{ClaimCheck, Config, ConfigErrors, Env, Overrides};
use sizegate_store::Store;
use sizegate_ticket::{StoreError, StoreUri};

/// Loads the configuration, and validates store options with the object store client.
///
/// # Errors
/// Returns every mistake that was found.
pub fn load(path: Option<&Path>, overrides: &Overrides, env: &Env) -> Result<Config, ConfigErrors> {
    sizegate_config::load(path, overrides, env, sizegate_store::has_option)
}

/// The trait through which release 0.2.0 provides [`ClaimCheck::open_store`].
pub trait ClaimCheckExt {
    /// Opens the configured store without sending a request.
    ///
    /// # Errors
    /// The store's address or options are invalid.
    fn open_store(&self) -> Result<Store, StoreError>;
}

impl ClaimCheckExt for ClaimCheck {
    fn open_store(&self) -> Result<Store, StoreError> {
        Self::open_store(self)
    }
}

/// The trait through which release 0.2.0 provides [`StoreUri::has_option`].
pub trait StoreUriExt {
    /// Returns whether `key` is an option of this kind of store.
    fn has_option(&self, key: &str) -> bool;
}

impl StoreUriExt for StoreUri {
    fn has_option(&self, key: &str) -> bool {
        Self::has_option(self, key)
    }
}
