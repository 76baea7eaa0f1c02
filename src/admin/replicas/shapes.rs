//! The schemas of the responses that can be merged across replicas, by path.
//!
//! Invariant: a field that is not listed here is never taken from a peer.

use super::merge::MergeRule::{
    Added, Count, Earliest, Flag, Latest, LocalOnly, Max, MaxByGate, Min, Number, Object, Optional,
    Rows as List, Sum, SumByKey, SumEach, Text, Texts,
};
use super::merge::Order::{Ascending, Descending, Unsorted};
use super::merge::{Fields, MergeRule, MergeStrategy, Rows};
use crate::admin::health::add_replicas_health;
use crate::admin::lingering::list_producers_once;

/// Returns how the responses for a path are combined, or `None` if all replicas would give the same
/// response or the path answers a question.
pub(super) fn merge_strategy(path: &str) -> Option<&'static MergeStrategy> {
    let (_, strategy) = PATHS.iter().find(|(known, _)| *known == path)?;
    Some(strategy)
}

const PATHS: [(&str, MergeStrategy); 9] = [
    (
        "/api/v1/status",
        MergeStrategy::PerReplica(STATUS, add_replicas_health),
    ),
    (
        "/api/v1/topics",
        MergeStrategy::Merged(&[("topics", List(&TOPICS))]),
    ),
    (
        "/api/v1/sizes",
        MergeStrategy::Merged(&[
            ("topic", Text),
            ("sizes", Optional(&Object(SIZES))),
            ("senders", Added(&List(&SENDERS))),
        ]),
    ),
    (
        "/api/v1/refusals",
        MergeStrategy::Merged(&[
            ("refusals", List(&REFUSALS)),
            ("earlier", Added(&List(&REFUSALS))),
        ]),
    ),
    (
        "/api/v1/refusals/recent",
        MergeStrategy::Merged(&[("groups", List(&GROUPS))]),
    ),
    (
        "/api/v1/clients",
        MergeStrategy::Merged(&[("clients", List(&CLIENTS))]),
    ),
    (
        "/api/v1/lingering",
        MergeStrategy::MergedThen(
            &[
                ("lingering", List(&LINGERING)),
                ("unconfirmed", List(&LINGERING)),
            ],
            list_producers_once,
        ),
    ),
    (
        "/api/v1/fetch",
        MergeStrategy::Merged(&[("oversized", List(&OVERSIZED)), ("stuck", List(&STUCK))]),
    ),
    (
        "/api/v1/claims",
        MergeStrategy::Merged(&[
            ("topics", List(&CLAIM_TOPICS)),
            ("held", List(&HELD)),
            ("store", List(&STORE)),
            ("cache_bytes", Sum),
            ("cache_hits", Sum),
            ("missing_fallback_topics", MergeRule::LocalOnly),
            ("short_retention_topics", MergeRule::LocalOnly),
        ]),
    ),
];

const OPTIONAL_TEXT: MergeRule = Optional(&Text);
const OPTIONAL_COUNT: MergeRule = Optional(&Count);

/// Describes a list whose rows are concatenated instead of merged.
const fn concatenated(
    order: super::merge::Order,
    attribute_by: &'static str,
    fields: Fields,
) -> Rows {
    Rows {
        key: &[],
        newest: None,
        attribute_by: Some(attribute_by),
        order,
        fields,
    }
}

const STATUS: Fields = &[
    ("version", Text),
    ("mode", Text),
    ("health", OPTIONAL_TEXT),
    ("why_not_ready", Texts),
    ("notes", Optional(&Texts)),
    ("warnings", Optional(&Texts)),
    ("connections", Count),
    ("held_bytes", Count),
    ("memory_budget_bytes", Count),
    ("memory_waits", Count),
    (
        "control_plane",
        Object(&[
            ("is_up", Flag),
            ("error", OPTIONAL_TEXT),
            ("limits_age_seconds", OPTIONAL_COUNT),
        ]),
    ),
    (
        "reload",
        Optional(&Object(&[("at", Text), ("error", OPTIONAL_TEXT)])),
    ),
    ("problems", Optional(&List(&PROBLEMS))),
    ("failures", Optional(&List(&FAILURES))),
];

const PROBLEMS: Rows = concatenated(
    Unsorted,
    "title",
    &[
        ("is_urgent", Flag),
        ("title", Text),
        ("text", Text),
        ("advice", Text),
        ("at", OPTIONAL_TEXT),
        ("excerpt", OPTIONAL_TEXT),
        ("items", Texts),
    ],
);

const FAILURES: Rows = concatenated(
    Unsorted,
    "name",
    &[
        ("kind", Text),
        ("name", Text),
        ("title", Text),
        ("cause", Text),
        ("advice", Text),
        ("is_failing", Flag),
        ("is_untried", Added(&Flag)),
        ("is_write", Flag),
        ("topic", OPTIONAL_TEXT),
        ("operation", OPTIONAL_TEXT),
        ("client_id", OPTIONAL_TEXT),
        ("software", OPTIONAL_TEXT),
        ("error_code", Optional(&Number)),
        ("batches", Count),
        ("last_at", Text),
    ],
);

const TOPICS: Rows = Rows {
    key: &["topic"],
    newest: None,
    attribute_by: Some("batches"),
    order: Ascending("topic"),
    fields: &[
        ("topic", Text),
        ("rule", OPTIONAL_TEXT),
        ("action", Text),
        (
            "limits",
            List(&Rows {
                key: &["gate"],
                newest: None,
                attribute_by: None,
                order: Unsorted,
                fields: &[
                    ("gate", Text),
                    ("limit_bytes", Count),
                    ("source", Text),
                    ("name", OPTIONAL_TEXT),
                    ("is_per_record", Added(&Flag)),
                    ("is_offloaded_above", Added(&Flag)),
                ],
            }),
        ),
        ("topic_config", LocalOnly),
        ("codecs", LocalOnly),
        ("offload_above_bytes", LocalOnly),
        ("side_topics", LocalOnly),
        ("fallback_topic", LocalOnly),
        ("side_topic_of", Added(&List(&DIVERTING_TOPICS))),
        ("fallback_topic_of", LocalOnly),
        ("diverted_records", Added(&Sum)),
        ("at_least_gates", Texts),
        ("unmeasured_records", Sum),
        ("is_exempt", Added(&Flag)),
        (
            "batches",
            Optional(&Object(&[
                ("forwarded", Sum),
                ("refused", Sum),
                ("observed", Sum),
                ("offloaded", Sum),
                ("diverted", Sum),
            ])),
        ),
        (
            "last",
            Optional(&Object(&[
                ("batch_bytes", OPTIONAL_COUNT),
                ("uncompressed_bytes", OPTIONAL_COUNT),
                ("record_bytes", OPTIONAL_COUNT),
                ("estimate_bytes", OPTIONAL_COUNT),
            ])),
        ),
        ("largest", Optional(&MaxByGate)),
        (
            "largest_sent",
            Optional(&Object(&[("record_bytes", Max), ("at_least", Flag)])),
        ),
        (
            "gates",
            List(&Rows {
                key: &["gate"],
                newest: None,
                attribute_by: None,
                order: Unsorted,
                fields: &[("gate", Text), ("near_limit", Sum), ("violations", Sum)],
            }),
        ),
    ],
};

const DIVERTING_TOPICS: Rows = Rows {
    key: &["topic"],
    newest: None,
    attribute_by: None,
    order: Unsorted,
    fields: &[("topic", Text), ("diverted_records", Sum)],
};

const SIZES: Fields = &[
    ("batch", Object(DISTRIBUTION)),
    ("uncompressed", Object(DISTRIBUTION)),
    ("record", Object(DISTRIBUTION)),
    ("estimate", Object(DISTRIBUTION)),
];

const DISTRIBUTION: Fields = &[
    ("count", Sum),
    ("sum_bytes", Sum),
    ("last_bytes", OPTIONAL_COUNT),
    ("largest_bytes", Optional(&Max)),
    (
        "buckets",
        List(&Rows {
            key: &["le_bytes"],
            newest: None,
            attribute_by: None,
            order: Unsorted,
            fields: &[("le_bytes", OPTIONAL_COUNT), ("count", Sum)],
        }),
    ),
];

const SENDERS: Rows = concatenated(
    Descending("size_bytes"),
    "client_id",
    &[
        ("client_id", Text),
        ("principal", OPTIONAL_TEXT),
        ("software", Text),
        ("address", OPTIONAL_TEXT),
        ("size_bytes", Count),
        ("at_least", Flag),
        ("at", Text),
    ],
);

const REFUSALS: Rows = concatenated(
    Descending("at"),
    "id",
    &[
        ("refused_by", Text),
        ("id", Text),
        ("at", Text),
        ("text", Text),
        ("topic", Text),
        ("partition", Count),
        ("gate", OPTIONAL_TEXT),
        ("size_bytes", Count),
        ("at_least", Optional(&Flag)),
        ("limit_bytes", OPTIONAL_COUNT),
        ("source", OPTIONAL_TEXT),
        ("rule", OPTIONAL_TEXT),
        ("member", OPTIONAL_TEXT),
        ("action", OPTIONAL_TEXT),
        ("error_code", Count),
        ("is_loop", Optional(&Flag)),
        ("client_id", Text),
        ("software", Text),
        ("address", Text),
        ("principal", OPTIONAL_TEXT),
        ("batch_bytes", OPTIONAL_COUNT),
        ("uncompressed_bytes", OPTIONAL_COUNT),
        ("codec", OPTIONAL_TEXT),
        ("records", OPTIONAL_COUNT),
        ("record", OPTIONAL_COUNT),
        ("record_key", OPTIONAL_TEXT),
        ("client", OPTIONAL_TEXT),
    ],
);

const GROUPS: Rows = Rows {
    key: &[
        "topic",
        "gate",
        "client_id",
        "refused_by",
        "is_observed",
        "is_diverted",
    ],
    newest: Some("last_at"),
    attribute_by: Some("topic"),
    order: Descending("last_ten_minutes"),
    fields: &[
        ("topic", Text),
        ("gate", OPTIONAL_TEXT),
        ("client_id", Text),
        ("software", Text),
        ("refused_by", Text),
        ("is_observed", Flag),
        ("is_diverted", Flag),
        ("collateral_records", Sum),
        ("diverted_records", Sum),
        ("producer_stops", Flag),
        ("is_exempt", Added(&Flag)),
        ("last_ten_minutes", Sum),
        ("last_hour", Sum),
        ("by_minute", SumEach),
        ("first_at", Earliest),
        ("last_at", Latest),
        ("last_id", Text),
    ],
};

const CLIENTS: Rows = Rows {
    key: &["software", "version"],
    newest: None,
    attribute_by: Some("software"),
    order: Descending("connections"),
    fields: &[
        ("software", Text),
        ("version", Text),
        ("connections", Sum),
        ("connections_total", Sum),
        ("client_ids", Texts),
        ("more_client_ids", Flag),
    ],
};

const LINGERING: Rows = concatenated(
    Descending("last_at"),
    "topic",
    &[
        ("topic", Text),
        ("client_id", Text),
        ("software", Text),
        ("address", Text),
        ("linger_seconds", Number),
        ("batch_bytes", Count),
        ("largest_bytes", Count),
        ("suggestion", Text),
        ("count", Count),
        ("first_at", Text),
        ("last_at", Text),
    ],
);

const OVERSIZED: Rows = concatenated(
    Descending("last_at"),
    "topic",
    &[
        ("topic", Text),
        ("partition", Count),
        ("offset", Count),
        ("client_id", Text),
        ("software", Text),
        ("address", Text),
        ("batch_bytes", Count),
        ("largest_bytes", Count),
        ("setting", Text),
        ("setting_bytes", Count),
        ("note", Text),
        ("count", Count),
        ("first_at", Text),
        ("last_at", Text),
    ],
);

const STUCK: Rows = concatenated(
    Descending("last_at"),
    "topic",
    &[
        ("topic", Text),
        ("partition", Count),
        ("offset", Count),
        ("batch_offset", OPTIONAL_COUNT),
        ("client_id", Text),
        ("software", Text),
        ("address", Text),
        ("batch_bytes", Count),
        ("served", Count),
        ("note", Text),
        ("count", Count),
        ("first_at", Text),
        ("last_at", Text),
    ],
);

const CLAIM_TOPICS: Rows = Rows {
    key: &["topic"],
    newest: None,
    attribute_by: Some("topic"),
    order: Ascending("topic"),
    fields: &[
        ("topic", Text),
        ("offloaded_records", Sum),
        ("offloaded_bytes", Sum),
        ("log_bytes", Optional(&Sum)),
        ("redeemed_records", Sum),
        ("redeemed_bytes", Sum),
        ("fallback_records", SumByKey),
        ("fallback_age_seconds", Optional(&Min)),
        ("fallback_failures", Sum),
        ("redeem_failures", SumByKey),
        ("forged", Sum),
        ("orphans", Sum),
    ],
};

const HELD: Rows = Rows {
    key: &["topic", "partition", "offset"],
    newest: None,
    attribute_by: Some("topic"),
    order: Descending("seconds"),
    fields: &[
        ("topic", Text),
        ("partition", Count),
        ("offset", Count),
        ("seconds", Max),
    ],
};

const STORE: Rows = concatenated(
    Ascending("operation"),
    "operation",
    &[
        ("operation", Text),
        ("outcomes", SumByKey),
        ("mean_seconds", Number),
        ("failing", OPTIONAL_TEXT),
        ("failing_seconds", OPTIONAL_COUNT),
        ("failed_age_seconds", OPTIONAL_COUNT),
    ],
);

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::time::SystemTime;

    use serde_json::json;
    use sizegate_protocol::vocabulary::Gate;

    use super::*;
    use crate::admin::problems::Problem;
    use crate::admin::status::{FailureKind, FailureView};

    /// The API's fields, which another test compares with the responses of a running proxy.
    const SURFACE: &str = include_str!("../../../tests/data/surface/http.txt");

    /// The paths of a schema's fields, such as `.clients[].version`.
    #[derive(Default)]
    struct Listed {
        paths: BTreeSet<String>,
        /// The fields whose content the schema does not list.
        opaque: Vec<String>,
    }

    impl Listed {
        fn add_fields(&mut self, parent: &str, fields: Fields) {
            for (name, rule) in fields {
                let path = format!("{parent}.{name}");
                self.add_content(&path, rule);
                self.paths.insert(path);
            }
        }

        fn add_content(&mut self, path: &str, rule: &MergeRule) {
            match rule {
                Optional(rule) | Added(rule) => self.add_content(path, rule),
                Object(fields) => self.add_fields(path, fields),
                List(rows) => self.add_fields(&format!("{path}[]"), rows.fields),
                MaxByGate => {
                    let keys = Gate::sized().map(|gate| format!("{path}.{}", gate.limit_key()));
                    self.paths.extend(keys);
                }
                LocalOnly | SumByKey => self.opaque.push(path.to_owned()),
                _ => {}
            }
        }

        fn covers(&self, path: &str) -> bool {
            let rests = self.opaque.iter().filter_map(|it| path.strip_prefix(it));
            self.paths.contains(path) || rests.into_iter().any(|it| it.starts_with(['.', '[']))
        }
    }

    /// Returns the fields of one replica's responses for a route.
    fn fields_of(route: &str) -> BTreeSet<&'static str> {
        let lines = SURFACE.lines().filter_map(|line| line.split_once(": "));
        let of_route = lines.filter(|(request, _)| {
            let path = request.split('?').next();
            path == Some(&format!("GET {route}")) && !request.contains("peers")
        });
        of_route.map(|(_, field)| field).collect()
    }

    #[test]
    fn every_field_of_a_merged_route_is_listed() {
        for (route, strategy) in &PATHS {
            let served = fields_of(route);
            assert!(!served.is_empty(), "{route}");
            let mut listed = Listed::default();
            match strategy {
                MergeStrategy::Merged(fields) | MergeStrategy::MergedThen(fields, _) => {
                    listed.add_fields("", fields);
                    for path in served {
                        assert!(listed.covers(path), "{route} does not merge {path}");
                    }
                }
                // Only some fields are taken from a peer, and each must exist.
                MergeStrategy::PerReplica(fields, _) => {
                    for (name, _) in *fields {
                        assert!(served.contains(&*format!(".{name}")), "{route} {name}");
                    }
                }
            }
        }
    }

    /// The surface has no fields of these rows, because its proxy is healthy.
    #[test]
    fn problems_and_failures_have_exactly_the_listed_fields() {
        let failure = FailureView {
            kind: FailureKind::Store,
            name: String::new(),
            title: String::new(),
            cause: String::new(),
            advice: String::new(),
            is_failing: true,
            is_untried: false,
            is_write: true,
            operation: None,
            topic: None,
            client_id: None,
            software: None,
            error_code: None,
            batches: 1,
            last_at: SystemTime::UNIX_EPOCH,
        };
        for (rows, row) in [
            (&PROBLEMS, json!(Problem::default())),
            (&FAILURES, json!(failure)),
        ] {
            let listed = BTreeSet::from_iter(rows.fields.iter().map(|(name, _)| *name));
            let served = row.as_object().unwrap().keys().map(String::as_str);
            assert_eq!(listed, BTreeSet::from_iter(served));
        }
    }
}
