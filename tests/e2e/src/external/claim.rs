//! Tests the claim check: offloading, redeeming and the `claim` commands.

pub(crate) mod commands;
pub(crate) mod crashes;
pub(crate) mod delivery;
pub(crate) mod deployment;
pub(crate) mod example;
pub(crate) mod fetch_cost;
pub(crate) mod forged_tickets;
pub(crate) mod gc;
pub(crate) mod maintenance;
mod maximum;
pub(crate) mod mirror_maker;
pub(crate) mod moves;
pub(crate) mod offload;
mod outliving;
pub(crate) mod producers;
pub(crate) mod readers;
pub(crate) mod recompressed;
pub(crate) mod redeem;
pub(crate) mod redrive;
pub(crate) mod retention;
pub(crate) mod store_outages;
pub(crate) mod stores;
pub(crate) mod streams;
