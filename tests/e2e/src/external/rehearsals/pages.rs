//! Follows the pages of the manual step by step, with one module for each page. A test fails if a
//! page has a step or code block that the module does not handle.

pub mod claim_check;
pub mod claim_removal;
pub mod diverting;
pub mod families;
pub mod removal;
pub mod rollout;
pub mod secured_cluster;
