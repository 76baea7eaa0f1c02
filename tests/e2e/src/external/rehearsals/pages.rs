//! Follows each page of the manual step by step. A step or a block that a module does not know fails the test.

pub mod claim_check;
pub mod claim_removal;
pub mod diverting;
pub mod families;
pub mod removal;
pub mod rollout;
pub mod secured_cluster;
