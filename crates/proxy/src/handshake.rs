//! Handles ApiVersions, SASL and Metadata.

pub(crate) mod advertised;
pub(crate) mod login;
pub(crate) mod metadata_tap;
pub(crate) mod sasl;
