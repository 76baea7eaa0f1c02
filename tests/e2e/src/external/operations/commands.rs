//! Tests the commands on clusters and stores that are slow, throttled or partly unreadable.

mod conditions;
mod full_size;
mod inputs;
mod site;
