//! Tests the commands on clusters and stores that are slow, throttled or partly unreadable.

mod collection;
mod conditions;
mod full_size;
mod groups;
mod inputs;
mod site;
mod taps;
mod tiered;
