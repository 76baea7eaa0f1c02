//! Handles Fetch and ShareFetch.

pub(crate) mod claim_fetches;
pub(crate) mod consumer;
pub(crate) mod observe;
pub(crate) mod redeem;
pub(crate) mod request;
pub(crate) mod response;
pub(crate) mod share;
