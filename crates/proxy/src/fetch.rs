//! Handles Fetch and ShareFetch: observes what consumers request and receive, and redeems claim-check tickets.

mod claim_fetches;
mod handler;
mod observe;
mod redeem;
mod response;
mod share;

pub(crate) use self::handler::{FetchHandler, ForwardedFetch, Redeeming, Rewrite};
pub(crate) use self::response::ResponseStream;
