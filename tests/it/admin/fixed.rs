//! A proxy whose state a test supplies.

use std::sync::Arc;

use serde_json::Value;
use sizegate::admin::{
    Access, AdminState, FamilyView, ProxyView, Readiness, Replicas, StatusView, TopicView,
};
use sizegate_advice::explain::{Answer, BadQuestion, Question};
use sizegate_protocol::vocabulary::Histograms;
use sizegate_telemetry::{Metrics, Refusals};

pub struct Fixed {
    pub status: StatusView,
    pub family: FamilyView,
    pub config: Value,
    pub topics: Box<dyn Fn() -> Vec<TopicView> + Send + Sync>,
    pub explain: Box<dyn Fn() -> Result<Answer, BadQuestion> + Send + Sync>,
}

impl Fixed {
    pub fn state(self, metrics: Arc<Metrics>, refusals: Arc<Refusals>) -> AdminState {
        AdminState {
            proxy: Arc::new(self),
            metrics,
            refusals,
            observed: Arc::default(),
            replicas: Replicas::new("pod-1:9644", Vec::new),
            working_bytes: None,
        }
    }
}

impl ProxyView for Fixed {
    fn access(&self) -> Access {
        Access::default()
    }

    fn histograms(&self) -> Histograms {
        Histograms::Few
    }

    fn is_alive(&self) -> bool {
        true
    }

    fn readiness(&self) -> Readiness {
        let why_not = self.status.why_not_ready.clone();
        Readiness { why_not }
    }

    fn status(&self) -> StatusView {
        self.status.clone()
    }

    fn topics(&self, only: Option<&str>) -> Vec<TopicView> {
        let mut topics = (self.topics)();
        topics.retain(|view| only.is_none_or(|name| name == view.topic));
        topics
    }

    fn is_exempt(&self, _: &str) -> bool {
        false
    }

    fn families(&self) -> Vec<FamilyView> {
        vec![self.family.clone()]
    }

    fn config(&self) -> Value {
        self.config.clone()
    }

    fn explain(&self, _: &Question) -> Result<Answer, BadQuestion> {
        (self.explain)()
    }
}
