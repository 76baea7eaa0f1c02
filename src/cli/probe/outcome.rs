//! Interprets the response to one batch of a probe.

use serde_json::{Value, json};
use sizegate_cluster::ProbeResponse;
use sizegate_protocol::error_code::{
    MESSAGE_TOO_LARGE, RECORD_LIST_TOO_LARGE, TOPIC_AUTHORIZATION_FAILED, error_name,
};
use sizegate_protocol::vocabulary::Gate;

/// The layer that stopped a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RefusedBy {
    Nobody,
    Sizegate,
    Broker,
    Unreachable,
}

impl RefusedBy {
    const fn label(self) -> &'static str {
        match self {
            Self::Nobody => "nobody",
            Self::Sizegate => "sizegate",
            Self::Broker => "broker",
            Self::Unreachable => "unreachable",
        }
    }
}

/// The outcome of sending one batch.
pub(super) enum SendOutcome {
    Response(ProbeResponse),
    /// The connection could not be opened, or it broke.
    Unreachable(String),
}

impl SendOutcome {
    pub(super) fn refused_by(&self) -> RefusedBy {
        match self {
            Self::Unreachable(_) => RefusedBy::Unreachable,
            Self::Response(response) if response.error_code == 0 => RefusedBy::Nobody,
            Self::Response(response) => {
                let text = response.text.as_deref().unwrap_or_default();
                // Only the text identifies the sender. One that starts with "sizegate forwarded"
                // explains a refusal by the broker.
                if text.starts_with("sizegate refused ") || text.starts_with("sizegate: ") {
                    RefusedBy::Sizegate
                } else {
                    RefusedBy::Broker
                }
            }
        }
    }

    /// Returns whether the batch's size decided its fate.
    pub(super) fn tests_a_limit(&self) -> bool {
        let Self::Response(response) = self else {
            return false;
        };
        matches!(
            response.error_code,
            0 | MESSAGE_TOO_LARGE | RECORD_LIST_TOO_LARGE
        ) || self.gate().is_some()
    }

    /// Describes an outcome that tests no limit.
    pub(super) fn describe_failure(&self, topic: &str) -> String {
        let cause = match self {
            Self::Response(response) if response.error_code == TOPIC_AUTHORIZATION_FAILED => {
                format!("writing to topic {topic} needs the Write permission")
            }
            _ => format!("topic {topic} accepts no record ({})", self.error_text()),
        };
        format!("nothing was tested, because {cause}")
    }

    /// Describes the outcome for the table. The refusing gate may differ from the one under test if
    /// its limit is lower.
    pub(super) fn summary(&self) -> String {
        match (self.refused_by(), self.gate()) {
            (RefusedBy::Nobody, _) => "accepted".to_owned(),
            (RefusedBy::Unreachable, _) => "unreachable".to_owned(),
            (RefusedBy::Sizegate, Some(gate)) => format!("refused by sizegate (gate {gate})"),
            (layer, _) => format!("refused by {}", layer.label()),
        }
    }

    /// Returns the gate in the bracketed fields at the end of a refusal message.
    pub(super) fn gate(&self) -> Option<Gate> {
        let Self::Response(response) = self else {
            return None;
        };
        let (_, fields) = response.text.as_deref()?.rsplit_once("[gate=")?;
        Gate::from_label(fields.split([' ', ']']).next()?)
    }

    pub(super) fn error_text(&self) -> String {
        match self {
            Self::Unreachable(error) => error.clone(),
            Self::Response(response) if response.error_code == 0 => String::new(),
            Self::Response(response) => {
                let name = error_name(response.error_code);
                let text = response.text.as_deref().unwrap_or("no error message");
                format!("{name}: {text}")
            }
        }
    }

    pub(super) fn to_json(&self) -> Value {
        let (code, text) = match self {
            Self::Unreachable(error) => (None, Some(error.clone())),
            Self::Response(response) => (Some(response.error_code), response.text.clone()),
        };
        json!({"refused_by": self.refused_by().label(), "error_code": code, "text": text})
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_names_the_refusing_layer_and_its_gate() {
        for (error_code, text, expected) in [
            (0, None, "accepted"),
            (10, None, "refused by broker"),
            (
                10,
                Some("sizegate refused t-0: too large. [gate=record size_bytes=9 id=1]"),
                "refused by sizegate (gate record)",
            ),
            (
                10,
                Some("sizegate refused t-0: too large. [gate=unheard_of id=1]"),
                "refused by sizegate",
            ),
            (
                10,
                Some("sizegate forwarded a batch. [gate=batch id=1]"),
                "refused by broker",
            ),
        ] {
            let text = text.map(str::to_owned);
            let outcome = SendOutcome::Response(ProbeResponse { error_code, text });
            assert_eq!(outcome.summary(), expected);
        }
        assert_eq!(
            SendOutcome::Unreachable("timed out".to_owned()).summary(),
            "unreachable"
        );
    }
}
