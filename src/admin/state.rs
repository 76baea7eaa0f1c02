//! Defines the data sources that the admin server's handlers read.

use std::sync::Arc;

use sizegate_advice::explain::{Answer, BadQuestion, Question};
use sizegate_protocol::vocabulary::Histograms;
use sizegate_proxy::Readiness;
use sizegate_telemetry::{Metrics, ObserverFindings, Refusals};

use super::access::Access;
use super::families::FamilyView;
use super::replicas::Replicas;
use super::status::StatusView;
use super::topics::TopicView;

/// The state of a proxy that is computed for each request, so that a reload takes effect at once.
pub trait ProxyView: Send + Sync {
    /// Returns the settings that admit readers.
    fn access(&self) -> Access;
    /// Returns the per-topic histograms that `/metrics` includes unless the request selects others.
    fn histograms(&self) -> Histograms;
    /// Answers `/livez`.
    fn is_alive(&self) -> bool;
    /// Answers `/readyz`.
    fn readiness(&self) -> Readiness;
    /// Answers `/api/v1/status`.
    fn status(&self) -> StatusView;
    /// Answers `/api/v1/topics`, for one topic or for all.
    fn topics(&self, only: Option<&str>) -> Vec<TopicView>;
    /// Returns whether a topic is a family member that only reports the size limits that it
    /// inherits.
    fn is_exempt(&self, topic: &str) -> bool;
    /// Answers `/api/v1/families`.
    fn families(&self) -> Vec<FamilyView>;
    /// Answers `/api/v1/config`, with the secrets redacted.
    fn config(&self) -> serde_json::Value;
    /// Answers `POST /api/v1/explain`.
    ///
    /// # Errors
    /// The question is invalid, or its topic is unknown.
    fn explain(&self, question: &Question) -> Result<Answer, BadQuestion>;
}

/// The data sources of the admin server.
#[derive(Clone)]
pub struct AdminState {
    /// The rest of the proxy's state.
    pub proxy: Arc<dyn ProxyView>,
    /// `/metrics`, `/api/v1/clients` and `/api/v1/sizes`.
    pub metrics: Arc<Metrics>,
    /// `/api/v1/refusals`.
    pub refusals: Arc<Refusals>,
    /// `/api/v1/lingering` and `/api/v1/fetch`.
    pub observed: Arc<ObserverFindings>,
    /// `?peers=1`.
    pub replicas: Replicas,
    /// See [`sizegate_config::MemoryPlan::working_bytes`].
    pub working_bytes: Option<u64>,
}

impl std::fmt::Debug for AdminState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AdminState").finish_non_exhaustive()
    }
}
