//! Defines the data sources and settings that the admin server's handlers read.

use std::sync::Arc;

use sizegate_policy::explain::{Answer, BadQuestion, Producer, Question};
use sizegate_protocol::vocabulary::Histograms;
use sizegate_proxy::{FamilyView, Readiness};
use sizegate_telemetry::{Metrics, ObserverFindings, Refusals, UnconfirmedWaits};

use super::access::{Access, CurrentAccess};
use super::replicas::Replicas;
use super::status::StatusView;
use super::topics::TopicView;

/// The handler of `POST /api/v1/explain`.
pub(crate) type Explain = dyn Fn(&Question, &Producer) -> Result<Answer, BadQuestion> + Send + Sync;

/// The data sources of the admin server. The callbacks are called again for each request.
#[derive(Clone)]
pub struct AdminState {
    /// `/metrics`, `/api/v1/clients` and `/api/v1/sizes`.
    pub metrics: Arc<Metrics>,
    /// The per-topic histograms that `/metrics` includes unless the request selects others.
    pub histograms: Arc<dyn Fn() -> Histograms + Send + Sync>,
    /// `/api/v1/refusals`.
    pub refusals: Arc<Refusals>,
    /// `/api/v1/lingering` and `/api/v1/fetch`.
    pub observed: Arc<ObserverFindings>,
    /// `/readyz`.
    pub ready: Arc<dyn Fn() -> Readiness + Send + Sync>,
    /// `/api/v1/status`.
    pub status: Arc<dyn Fn() -> StatusView + Send + Sync>,
    /// Degraded states that `/readyz` lists after `ready`, one sentence each, such as missing permissions or stale
    /// limits.
    pub notes: Arc<dyn Fn() -> Vec<String> + Send + Sync>,
    /// `/api/v1/topics`.
    pub topics: Arc<dyn Fn() -> Vec<TopicView> + Send + Sync>,
    /// `POST /api/v1/explain`.
    pub explain: Arc<Explain>,
    /// `/api/v1/families`.
    pub families: Arc<dyn Fn() -> Vec<FamilyView> + Send + Sync>,
    /// `?peers=1`.
    pub replicas: Replicas,
    /// `/api/v1/config`. The callback must redact secrets.
    pub config: Arc<dyn Fn() -> serde_json::Value + Send + Sync>,
}

impl std::fmt::Debug for AdminState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AdminState").finish_non_exhaustive()
    }
}

/// The settings and state that a running proxy adds to [`AdminState`]. The default requires no token.
#[derive(Clone)]
pub struct AdminOptions {
    /// The settings that admit readers.
    pub access: CurrentAccess,
    /// See [`sizegate_config::MemoryPlan::working_bytes`].
    pub working_bytes: Option<u64>,
    /// Degraded states that have no field of their own in [`StatusView`], one sentence each.
    pub warnings: Arc<dyn Fn() -> Vec<String> + Send + Sync>,
    /// The arguments that point a command at this proxy's configuration, each preceded by a space.
    pub command_arguments: String,
    /// The features that are off because the control plane cannot log in.
    pub degradation: Arc<dyn Fn() -> Option<sizegate_cluster::Degradation> + Send + Sync>,
    /// Returns whether a topic is a family member that only reports the size limits that it inherits.
    pub is_exempt: Arc<dyn Fn(&str) -> bool + Send + Sync>,
    /// `unconfirmed` in `/api/v1/lingering`.
    pub unconfirmed_waits: Arc<UnconfirmedWaits>,
    /// `/livez`.
    pub is_alive: Arc<dyn Fn() -> bool + Send + Sync>,
}

impl Default for AdminOptions {
    fn default() -> Self {
        Self {
            working_bytes: None,
            command_arguments: String::new(),
            access: Arc::new(Access::default),
            warnings: Arc::new(Vec::new),
            degradation: Arc::new(|| None),
            is_exempt: Arc::new(|_| false),
            unconfirmed_waits: Arc::default(),
            is_alive: Arc::new(|| true),
        }
    }
}
