//! Stage 1: accepts requests from their batch headers alone, without a full evaluation.
//!
//! A fast path never refuses. Whenever it is not certain that a request passes, it leaves the
//! request to stage 2.

mod early_verdict;
mod same_shape;

pub(crate) use self::early_verdict::{AcceptedRequest, HeaderVerdict};
