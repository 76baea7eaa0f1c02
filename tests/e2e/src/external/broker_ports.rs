//! Ports that are derived from broker ids.
