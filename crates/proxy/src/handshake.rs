//! Handles the requests with which a client introduces itself and finds the brokers: ApiVersions,
//! SASL and Metadata.
//!
//! The requests are forwarded. Their responses are changed only to cap API versions and to replace
//! broker addresses.

pub(crate) mod api_versions;
pub(crate) mod login;
pub(crate) mod metadata;
pub(crate) mod sasl;
pub(crate) mod topic_lookup;
