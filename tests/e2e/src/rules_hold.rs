//! Rules apply to every batch that a broker would store, even if the control plane has stale or missing metadata.

pub mod behind;
