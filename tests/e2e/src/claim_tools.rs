//! The claim check's commands when something is wrong: they delete nothing in doubt, and they name the cause.

pub mod memory;
