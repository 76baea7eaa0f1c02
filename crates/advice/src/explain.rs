//! Explains which party would refuse a record of given sizes first, and why: the client, sizegate
//! or the broker. If none would, it reports the memory that consumers need. `sizegate explain` and
//! `POST /api/v1/explain` both show the result.
//!
//! | Job | Modules |
//! |---|---|
//! | Resolve the question | `question`, `numbers`, `case`, `record`, `limits`, `clients` |
//! | Predict the outcome | `checks` (clients and brokers); `gates`, `offloaded` and `memory` (sizegate); `symptom`, `outage` |
//! | Predict the effect on other records | `full_batch`, `members` |
//! | Advise | `changes`, which follows `large_values` and from which `remedy` is derived; `divert` |
//! | Read an error message | `diagnosis` |
//! | Present the result | `answer`, `text` |
//!
//! Invariant: sizes are computed as Kafka computes them and are exact for the question asked. An
//! unknown limit is reported as unknown, never as a pass.

mod answer;
mod case;
mod changes;
mod checks;
mod clients;
mod diagnosis;
mod divert;
mod full_batch;
mod gates;
mod limits;
mod members;
mod memory;
mod numbers;
mod offloaded;
mod outage;
mod preferred;
mod question;
mod record;
mod remedy;
mod symptom;
mod text;

pub use answer::{Answer, answer, answer_during};
pub use changes::Change;
pub use checks::{Check, CheckOutcome, LIBRDKAFKA_RECEIVE_BYTES, Party};
pub use diagnosis::{
    By, Cause, Diagnosis, FailedWrite, Missing, Mistake, NOT_RECOGNISED, diagnose,
};
pub use limits::{Candidate, CandidateRole, GateLimit};
pub use numbers::parse_size;
pub use outage::Outage;
pub use question::{BadQuestion, Producer, Question, SizeBasis, client_name, client_names};
pub use record::EstimatedRecord;
pub use remedy::{Advice, AdviceState};
use sizegate_config::Config;
pub use sizegate_protocol::vocabulary::DEFAULT_MAX_REQUEST_SIZE;

use sizegate_policy::Policy;
use sizegate_policy::facts::{BrokerFacts, TopicFacts, UnreadFact};

/// The configuration and cluster state that an explanation is based on.
pub struct ExplainInputs<'a> {
    /// The configuration.
    pub config: &'a Config,
    /// The policy compiled from the configuration, including its families.
    pub policy: &'a Policy,
    /// Looks up a topic's settings.
    pub topics: &'a dyn Fn(&str) -> Option<TopicFacts>,
    /// The brokers' settings; empty if unknown.
    pub brokers: &'a [BrokerFacts],
    /// Whether no configuration was loaded, so that sizegate's own limits are unknown.
    pub lacks_rules: bool,
    /// The settings that could not be read.
    pub unseen: Vec<UnreadFact>,
}

impl ExplainInputs<'_> {
    /// Returns the largest batch that the broker accepts for a topic.
    pub fn batch_limit_of(&self, topic: &str) -> Option<u64> {
        Some((self.topics)(topic)?.batch_limit()?.0)
    }
}
