//! Keeps the paths of earlier releases.
#![allow(missing_docs)]

mod fetch_reader;

pub use sizegate_cluster as cluster;
pub use sizegate_config::{families, patterns};
pub use sizegate_net as net;
pub use sizegate_policy as policy;
pub use sizegate_policy::{explain, findings};
pub use sizegate_protocol::{batch, codec, error_code, inspect, text, vocabulary};
pub use sizegate_proxy as proxy;
pub use sizegate_telemetry as telemetry;

pub mod claim {
    pub use sizegate_store::*;
    pub use sizegate_ticket::*;
}

pub mod config {
    pub use sizegate_config::*;

    pub fn load(
        path: Option<&std::path::Path>,
        overrides: &Overrides,
        env: &Env,
    ) -> Result<Config, ConfigErrors> {
        sizegate_config::load(path, overrides, env, sizegate_store::has_option)
    }
}

pub mod wire {
    pub use sizegate_protocol::wire::*;

    pub mod fetch {
        pub use sizegate_protocol::wire::fetch::*;

        pub use crate::compat::fetch_reader::{RequestReader, RequestVisitor};
    }
}
