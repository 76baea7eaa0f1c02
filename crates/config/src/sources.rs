//! Merges the file, the environment and the flags, and reads the result into the `raw` types.

pub(crate) mod content;
pub(crate) mod deserialize;
pub(crate) mod interpolate;
pub(crate) mod layers;
pub(crate) mod unknown_variables;
pub(crate) mod yaml;
