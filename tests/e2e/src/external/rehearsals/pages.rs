//! Follows each page of the manual step by step. The test fails if a page has a step or code block that its module does not
//! handle.

pub mod claim_check;
pub mod claim_removal;
pub mod diverting;
pub mod families;
pub mod removal;
pub mod rollout;
pub mod secured_cluster;
