//! Names the reasons for which a record is sent only on request, and counts the records that a
//! command leaves out.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use sizegate_protocol::text::{counted, paragraph};

/// The reason why a record is sent only on request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::cli) enum Withheld {
    Repeat,
    EarlierTopic,
    NoRefusalId,
    OriginDeleted,
    UnknownOutcome,
}

impl Withheld {
    pub(in crate::cli) const fn label(self) -> &'static str {
        match self {
            Self::Repeat => "repeat",
            Self::EarlierTopic => "earlier_topic",
            Self::NoRefusalId => "no_refusal_id",
            Self::OriginDeleted => "origin_deleted",
            Self::UnknownOutcome => "unknown_outcome",
        }
    }

    pub(in crate::cli) const fn why(self) -> &'static str {
        match self {
            Self::Repeat => {
                "equal to a record that is waiting or redriven, as after a producer's retry"
            }
            Self::EarlierTopic => "diverted before the topic was deleted and created again",
            Self::NoRefusalId => {
                "uncertain, because equal copies from sizegate 0.3.0 may be a producer's retries or separate records"
            }
            Self::OriginDeleted => {
                "uncertain, because the topic has deleted records that may have included an earlier redrive"
            }
            Self::UnknownOutcome => {
                "uncertain, because the record may be aborted: its transaction is open, or the topic has deleted it"
            }
        }
    }

    /// Returns the flag of `redrive` that sends such records.
    pub(in crate::cli) const fn flag(self) -> &'static str {
        match self {
            Self::Repeat => "--include-repeats",
            Self::EarlierTopic => "--include-earlier-topic",
            Self::NoRefusalId | Self::OriginDeleted | Self::UnknownOutcome => "--include-uncertain",
        }
    }

    /// Returns whether such a record may be missing from its topic, so that the operator must
    /// decide on it.
    pub(in crate::cli) const fn needs_decision(self) -> bool {
        !matches!(self, Self::Repeat)
    }
}

/// The numbers of records that are withheld or not selected.
pub(in crate::cli) struct Omitted {
    withheld: BTreeMap<Withheld, u64>,
    unselected: u64,
}

impl Omitted {
    pub(in crate::cli) fn new(reasons: impl Iterator<Item = Withheld>, unselected: usize) -> Self {
        let mut withheld = BTreeMap::<_, u64>::new();
        for reason in reasons {
            let count = withheld.entry(reason).or_default();
            *count = count.saturating_add(1);
        }
        Self {
            withheld,
            unselected: unselected as u64,
        }
    }

    pub(in crate::cli) fn withheld(&self) -> u64 {
        self.withheld.values().sum()
    }

    pub(in crate::cli) fn needs_decision(&self) -> bool {
        self.withheld.keys().any(|reason| reason.needs_decision())
    }

    /// Says how many records are left out, why, and which flag sends them.
    pub(in crate::cli) fn text(&self) -> String {
        let mut text = String::new();
        for (reason, count) in &self.withheld {
            let records = counted(*count, "record");
            let why = reason.why();
            let flag = reason.flag();
            let them = if *count == 1 { "it" } else { "them" };
            text += &paragraph(
                "withheld: ",
                &format!("{records}: {why}. To send {them} anyway, run redrive with {flag}"),
            );
        }
        if self.unselected > 0 {
            text += &format!("not selected: {}\n", counted(self.unselected, "record"));
        }
        text
    }

    /// Adds the same facts to a JSON object.
    pub(in crate::cli) fn add_to(&self, mut object: Value) -> Value {
        let reasons = self.withheld.iter().map(|(reason, count)| {
            json!({"reason": reason.label(), "records": count, "why": reason.why(), "flag": reason.flag()})
        });
        if let Value::Object(fields) = &mut object {
            fields.insert("withheld".to_owned(), json!(self.withheld()));
            fields.insert("withheld_reasons".to_owned(), reasons.collect());
            fields.insert("not_selected".to_owned(), json!(self.unselected));
        }
        object
    }
}
