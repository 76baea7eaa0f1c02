//! Merges the responses of several replicas into one. Performs no I/O.
//!
//! Invariant: only values of the expected shape are taken from a peer, and their number and length
//! are bounded. An entry of any other shape is dropped.

use std::collections::HashMap;

use serde_json::{Map, Value};
use sizegate_protocol::text::first_chars;
use sizegate_protocol::vocabulary::Gate;

/// The maximum number of rows in a list.
const MAX_ROWS: usize = 20_000;
/// The maximum number of entries in any other array or map.
const MAX_ENTRIES: usize = 1_000;
/// The maximum length of a string. A refusal's text has up to 4,096 bytes, and configuration errors
/// may be longer.
const MAX_TEXT_CHARS: usize = 8_192;

/// The fields of an object. A missing field counts as null.
pub(super) type Fields = &'static [(&'static str, MergeRule)];

/// The way in which the responses for a path are combined.
pub(super) enum MergeStrategy {
    /// All responses are merged into one object.
    Merged(Fields),
    /// Like `Merged`, followed by a step that compares the merged fields with each other.
    MergedThen(Fields, fn(&mut Value)),
    /// The local response is kept, and these fields of each replica's response are added to the
    /// list of replicas. A final step then compares the replicas.
    PerReplica(Fields, fn(&mut Value)),
}

/// The type of a value and the way two values are merged. `Text`, `Count` and `Number` keep the
/// first value.
pub(super) enum MergeRule {
    Text,
    Count,
    Number,
    /// A boolean that is true if either value is.
    Flag,
    Sum,
    Min,
    Max,
    /// The earlier of two timestamps. `Latest` is the later one.
    Earliest,
    Latest,
    /// An array of numbers, added element by element.
    SumEach,
    /// A map of numbers, added by key.
    SumByKey,
    /// An optional maximum for each gate that measures bytes, keyed by the name of the gate's
    /// limit.
    MaxByGate,
    /// A set of strings.
    Texts,
    /// A value that is taken only from the local response.
    LocalOnly,
    Optional(&'static MergeRule),
    /// A flag, count or list that replicas of the previous release omit. It then counts as false, 0
    /// or empty.
    Added(&'static MergeRule),
    Object(Fields),
    Rows(&'static Rows),
}

/// A list of objects.
pub(super) struct Rows {
    /// The fields that identify a row. Rows with the same key are merged; without a key, all rows
    /// are kept.
    pub key: &'static [&'static str],
    /// The field that decides which of two rows is newer. The newer row supplies the values that
    /// are not aggregated.
    pub newest: Option<&'static str>,
    /// If set, rows name the replicas that they came from. With a key, a replica is named only if
    /// this field is not null in its row.
    pub attribute_by: Option<&'static str>,
    pub order: Order,
    pub fields: Fields,
}

pub(super) enum Order {
    Unsorted,
    /// Ascending by a field.
    Ascending(&'static str),
    /// Descending by a field.
    Descending(&'static str),
}

/// Merges the local response (`own`) with those of the peers (`others`), each paired with its
/// replica's name. `replicas` lists every replica that was queried.
pub(super) fn merge_responses(
    strategy: &MergeStrategy,
    own: (String, Value),
    others: impl IntoIterator<Item = (String, Value)>,
    mut queried: Vec<Value>,
) -> Value {
    let (name, mut body) = own;
    match strategy {
        MergeStrategy::Merged(fields) | MergeStrategy::MergedThen(fields, _) => {
            let rule = MergeRule::Object(fields);
            attribute(&rule, &mut body, &name);
            for (name, other) in others {
                match rule.validate(other) {
                    Some(mut other) => {
                        attribute(&rule, &mut other, &name);
                        rule.merge(&mut body, other);
                    }
                    None => annotate_replica(&mut queried, &name, not_understood()),
                }
            }
            sort_and_truncate(&rule, &mut body);
        }
        MergeStrategy::PerReplica(fields, _) => {
            let rule = MergeRule::Object(fields);
            for (name, state) in others.into_iter().chain([(name, body.clone())]) {
                let state = match rule.validate(state) {
                    Some(Value::Object(state)) => state,
                    _ => not_understood(),
                };
                annotate_replica(&mut queried, &name, state);
            }
        }
    }
    if let Value::Object(body) = &mut body {
        body.insert("replicas".to_owned(), Value::Array(queried));
    }
    if let MergeStrategy::MergedThen(_, finish) | MergeStrategy::PerReplica(_, finish) = strategy {
        finish(&mut body);
    }
    body
}

/// The error for a response of an unexpected shape, which probably comes from another version.
const NOT_UNDERSTOOD: &str = "the response has an unexpected format";

fn not_understood() -> Map<String, Value> {
    Map::from_iter([("error".to_owned(), NOT_UNDERSTOOD.into())])
}

/// Adds fields to a replica's entry in the list of replicas.
fn annotate_replica(queried: &mut [Value], name: &str, more: Map<String, Value>) {
    let mut replicas = queried.iter_mut().filter_map(Value::as_object_mut);
    let has_name = |replica: &&mut Map<String, Value>| {
        replica
            .get("instance")
            .is_some_and(|queried| *queried == *name)
    };
    if let Some(replica) = replicas.find(has_name) {
        replica.extend(more);
    }
}

impl MergeRule {
    /// Validates and truncates a peer's value. Returns `None` if it has another type.
    fn validate(&self, value: Value) -> Option<Value> {
        match (self, value) {
            (Self::Text | Self::Earliest | Self::Latest, Value::String(text)) => {
                Some(first_chars(&text, MAX_TEXT_CHARS).into())
            }
            (Self::Count | Self::Sum | Self::Min | Self::Max, value) => {
                value.as_i64().is_some().then_some(value)
            }
            (Self::Number, value) => value.as_f64().is_some().then_some(value),
            (Self::Flag, value @ Value::Bool(_)) => Some(value),
            (Self::SumEach, value) => list(&Self::Sum, value, MAX_ENTRIES),
            (Self::Texts, value) => list(&Self::Text, value, MAX_ENTRIES),
            (Self::SumByKey, Value::Object(counts)) => {
                let counts = counts.into_iter().take(MAX_ENTRIES);
                let validate = counts.filter_map(|(key, count)| {
                    Some((
                        first_chars(&key, MAX_TEXT_CHARS).to_owned(),
                        Self::Sum.validate(count)?,
                    ))
                });
                Some(Value::Object(validate.collect()))
            }
            (Self::LocalOnly, _) | (Self::Optional(_), Value::Null) => Some(Value::Null),
            (Self::Added(Self::Flag), Value::Null) => Some(false.into()),
            (Self::Added(Self::Rows(_)), Value::Null) => Some(Value::Array(Vec::new())),
            (Self::Added(_), Value::Null) => Some(0.into()),
            (Self::Optional(rule) | Self::Added(rule), value) => rule.validate(value),
            (Self::Object(fields), Value::Object(mut object)) => {
                let validate = fields.iter().map(|(name, rule)| {
                    let value = object.remove(*name).unwrap_or_default();
                    Some(((*name).to_owned(), rule.validate(value)?))
                });
                validate.collect::<Option<Map<_, _>>>().map(Value::Object)
            }
            (Self::MaxByGate, Value::Object(mut sizes)) => {
                let validate = Gate::sized().map(Gate::limit_key).map(|key| {
                    let bytes = sizes.remove(key).unwrap_or_default();
                    Some((key.to_owned(), Self::Optional(&Self::Max).validate(bytes)?))
                });
                validate.collect::<Option<Map<_, _>>>().map(Value::Object)
            }
            (Self::Rows(rows), value) => list(&Self::Object(rows.fields), value, MAX_ROWS),
            _ => None,
        }
    }

    /// Merges `other`, which has been validated, into `value`.
    fn merge(&self, value: &mut Value, other: Value) {
        match (self, value, other) {
            (Self::Optional(_), value @ Value::Null, other) => *value = other,
            (Self::Optional(_), _, Value::Null) => {}
            (Self::Optional(rule) | Self::Added(rule), value, other) => rule.merge(value, other),
            (Self::Flag, Value::Bool(value), Value::Bool(other)) => *value |= other,
            (Self::Sum, value, other) => *value = count(value).saturating_add(count(&other)).into(),
            (Self::Min, value, other) => *value = count(value).min(count(&other)).into(),
            (Self::Max, value, other) => *value = count(value).max(count(&other)).into(),
            (Self::Earliest, Value::String(value), Value::String(other)) if other < *value => {
                *value = other;
            }
            (Self::Latest, Value::String(value), Value::String(other)) if other > *value => {
                *value = other;
            }
            (Self::SumEach, Value::Array(value), Value::Array(other)) => {
                for (value, other) in value.iter_mut().zip(other) {
                    Self::Sum.merge(value, other);
                }
            }
            (Self::SumByKey, Value::Object(value), Value::Object(other)) => {
                for (key, count) in other {
                    Self::Sum.merge(value.entry(key).or_insert_with(|| 0.into()), count);
                }
            }
            (Self::MaxByGate, Value::Object(value), Value::Object(other)) => {
                for (key, bytes) in other {
                    Self::Optional(&Self::Max)
                        .merge(value.entry(key).or_insert(Value::Null), bytes);
                }
            }
            (Self::Texts, Value::Array(value), Value::Array(other)) => {
                for text in other {
                    if value.len() < MAX_ENTRIES && !value.contains(&text) {
                        value.push(text);
                    }
                }
            }
            (Self::Object(fields), Value::Object(value), Value::Object(mut other)) => {
                for (name, rule) in *fields {
                    if let (Some(value), Some(other)) = (value.get_mut(*name), other.remove(*name))
                    {
                        rule.merge(value, other);
                    }
                }
                if let (Some(value), Some(other)) =
                    (value.get_mut(REPLICAS), other.remove(REPLICAS))
                {
                    Self::Texts.merge(value, other);
                }
            }
            (Self::Rows(rows), Value::Array(value), Value::Array(other)) => {
                rows.merge(value, other)
            }
            _ => {}
        }
    }
}

/// The fields that name a row's origin: `REPLICAS` in merged rows, and `REPLICA` in lists without a
/// key.
const REPLICAS: &str = "replicas";
const REPLICA: &str = "replica";

impl Rows {
    fn merge(&self, rows: &mut Vec<Value>, others: Vec<Value>) {
        if self.key.is_empty() {
            rows.extend(others);
            return;
        }
        let mut index_by_key: HashMap<String, usize> = HashMap::new();
        for (index, row) in rows.iter().enumerate() {
            index_by_key.insert(self.key_of(row), index);
        }
        let rule = MergeRule::Object(self.fields);
        for mut other in others {
            let index = *index_by_key
                .entry(self.key_of(&other))
                .or_insert(rows.len());
            let Some(row) = rows.get_mut(index) else {
                rows.push(other);
                continue;
            };
            if self
                .newest
                .is_some_and(|field| text(&other, field) > text(row, field))
            {
                std::mem::swap(row, &mut other);
            }
            rule.merge(row, other);
        }
    }

    fn key_of(&self, row: &Value) -> String {
        let parts = self
            .key
            .iter()
            .map(|field| row.get(*field).unwrap_or(&Value::Null));
        parts.map(|part| format!("{part}\n")).collect()
    }

    fn attribute(&self, row: &mut Value, name: &str) {
        let is_attributed = self.attribute_by.is_some_and(|attribute_by| {
            row.get(attribute_by).is_some_and(|value| !value.is_null())
        });
        if let (true, Value::Object(row)) = (self.attribute_by.is_some(), row) {
            let (field, origin) = if self.key.is_empty() {
                (REPLICA, Value::from(name))
            } else if is_attributed {
                (REPLICAS, vec![name].into())
            } else {
                (REPLICAS, Value::Array(Vec::new()))
            };
            row.insert(field.to_owned(), origin);
        }
    }

    fn sort_and_truncate(&self, rows: &mut Vec<Value>) {
        match self.order {
            Order::Unsorted => {}
            Order::Ascending(field) => {
                rows.sort_by(|a, b| sort_key(a, field).cmp(&sort_key(b, field)))
            }
            Order::Descending(field) => {
                rows.sort_by(|a, b| sort_key(b, field).cmp(&sort_key(a, field)))
            }
        }
        rows.truncate(MAX_ROWS);
    }
}

fn list(rule: &MergeRule, value: Value, max: usize) -> Option<Value> {
    let Value::Array(values) = value else {
        return None;
    };
    let validate = values
        .into_iter()
        .take(max)
        .filter_map(|value| rule.validate(value));
    Some(validate.collect())
}

fn count(value: &Value) -> i64 {
    value.as_i64().unwrap_or(0)
}

fn text<'a>(row: &'a Value, field: &str) -> &'a str {
    row.get(field).and_then(Value::as_str).unwrap_or_default()
}

/// Returns a sort key that orders numbers by value and strings alphabetically.
fn sort_key<'a>(row: &'a Value, field: &str) -> (i64, &'a str) {
    (row.get(field).map_or(0, count), text(row, field))
}

/// Adds the replica's name to every row.
fn attribute(rule: &MergeRule, value: &mut Value, name: &str) {
    each_list(rule, value, &mut |rows, list| {
        for row in list {
            rows.attribute(row, name);
        }
    });
}

fn sort_and_truncate(rule: &MergeRule, value: &mut Value) {
    each_list(rule, value, &mut |rows, list| rows.sort_and_truncate(list));
}

/// Calls `act` for each list of rows in a response.
fn each_list(rule: &MergeRule, value: &mut Value, act: &mut impl FnMut(&Rows, &mut Vec<Value>)) {
    match (rule, value) {
        (MergeRule::Object(fields), Value::Object(object)) => {
            for (name, rule) in *fields {
                if let Some(value) = object.get_mut(*name) {
                    each_list(rule, value, act);
                }
            }
        }
        (MergeRule::Added(rule), value) => each_list(rule, value, act),
        (MergeRule::Rows(rows), Value::Array(list)) => act(rows, list),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::admin::replicas::shapes::merge_strategy;

    fn all(path: &str, own: Value, others: &[Value]) -> Value {
        let names = ["b", "c", "d"].map(str::to_owned);
        let others = names.into_iter().zip(others.iter().cloned());
        let queried = ["a", "b", "c"].map(|name| json!({"instance": name}));
        merge_responses(
            merge_strategy(path).unwrap(),
            ("a".to_owned(), own),
            others,
            queried.to_vec(),
        )
    }

    fn group(client: &str, minutes: [u32; 3], last_at: &str, last_id: &str) -> Value {
        json!({
            "topic": "orders", "gate": "record", "client_id": client, "software": "x", "refused_by": "sizegate",
            "is_observed": false, "is_diverted": false, "collateral_records": 0,
            "diverted_records": 0, "producer_stops": false, "is_exempt": false,
            "last_ten_minutes": minutes[2], "last_hour": minutes.iter().sum::<u32>(),
            "by_minute": minutes, "first_at": last_at, "last_at": last_at, "last_id": last_id,
        })
    }

    #[test]
    fn groups_with_the_same_topic_gate_and_client_are_summed_and_keep_the_newest_id() {
        let own = json!({"groups": [group("app", [1, 2, 3], "2026-01-01T00:02:00Z", "old")]});
        let other = json!({"groups": [
            group("app", [10, 0, 5], "2026-01-01T00:03:00Z", "new"),
            group("job", [0, 0, 9], "2026-01-01T00:01:00Z", "job"),
        ]});
        let body = all("/api/v1/refusals/recent", own, &[other]);
        let groups = body["groups"].as_array().unwrap();
        assert_eq!(groups.len(), 2);
        let job = &groups[0];
        let app = &groups[1];
        assert_eq!(
            (&job["client_id"], &job["replicas"]),
            (&json!("job"), &json!(["b"]))
        );
        assert_eq!(app["by_minute"], json!([11, 2, 8]));
        assert_eq!(
            (&app["last_ten_minutes"], &app["last_hour"]),
            (&json!(8), &json!(21))
        );
        assert_eq!(
            (&app["first_at"], &app["last_at"], &app["last_id"]),
            (
                &json!("2026-01-01T00:02:00Z"),
                &json!("2026-01-01T00:03:00Z"),
                &json!("new")
            )
        );
        let mut replicas = app["replicas"].as_array().unwrap().clone();
        replicas.sort_by_key(ToString::to_string);
        assert_eq!(replicas, [json!("a"), json!("b")]);
    }

    #[test]
    fn malformed_groups_and_unknown_fields_from_a_replica_are_dropped() {
        let own = json!({"groups": []});
        let mut wrong = group("app", [1, 1, 1], "x", "y");
        wrong["topic"] = json!({"toLowerCase": 1});
        let mut more = group("job", [1, 1, 1], "x", "y");
        more["__proto__"] = json!({"x": 1});
        more["last_id"] = "z".repeat(100_000).into();
        for foreign in [
            json!(null),
            json!([]),
            json!({"groups": 3}),
            json!({"groups": [7, null, wrong]}),
        ] {
            let body = all("/api/v1/refusals/recent", own.clone(), &[foreign]);
            assert_eq!(body["groups"], json!([]), "{body}");
        }
        let body = all("/api/v1/refusals/recent", own, &[json!({"groups": [more]})]);
        let kept = &body["groups"][0];
        assert!(kept.get("__proto__").is_none());
        assert_eq!(kept["last_id"].as_str().unwrap().len(), MAX_TEXT_CHARS);
    }

    #[test]
    fn refusals_from_all_replicas_are_listed_individually_newest_first() {
        let refusal = |id: &str, at: &str| {
            json!({"id": id, "at": at, "text": "", "topic": "t", "partition": 0, "gate": "batch", "size_bytes": 1,
                "limit_bytes": null, "error_code": 10, "client_id": "", "software": "", "address": "", "refused_by": "broker"})
        };
        let own = json!({"refusals": [refusal("1", "2026-01-01T00:00:03Z"), refusal("2", "2026-01-01T00:00:01Z")]});
        let other = json!({"refusals": [refusal("1", "2026-01-01T00:00:02Z")]});
        let body = all("/api/v1/refusals", own, &[other]);
        let rows = body["refusals"].as_array().unwrap();
        let queried: Vec<String> = rows
            .iter()
            .map(|row| format!("{}{}", row["id"], row["replica"]))
            .collect();
        assert_eq!(queried, [r#""1""a""#, r#""1""b""#, r#""2""a""#]);
        assert_eq!(body["replicas"].as_array().unwrap().len(), 3);
    }

    #[test]
    fn one_inexact_replica_makes_a_topics_sizes_inexact() {
        let replica = |gates: &[&str], records: u64| {
            json!({"topics": [{"topic": "t", "action": "reject", "limits": [], "gates": [], "at_least_gates": gates,
                "unmeasured_records": records}]})
        };
        for (others, expected) in [
            ([replica(&[], 0), replica(&[], 0)], json!([[], 0])),
            (
                [replica(&["record"], 2), replica(&["key"], 3)],
                json!([["record", "key"], 5]),
            ),
        ] {
            let row = &all("/api/v1/topics", replica(&[], 0), &others)["topics"][0];
            assert_eq!(
                json!([row["at_least_gates"], row["unmeasured_records"]]),
                expected
            );
        }
    }

    #[test]
    fn unconfirmed_waits_are_merged_unless_any_replica_confirms_them() {
        let row = |topic: &str, client: &str, at: &str| {
            json!({"topic": topic, "client_id": client, "software": "x", "address": "", "linger_seconds": 1.0,
                "batch_bytes": 1, "largest_bytes": 1, "suggestion": "", "count": 1, "first_at": at, "last_at": at})
        };
        let own = json!({"lingering": [], "unconfirmed": [row("orders", "app", "3"), row("orders", "job", "1")]});
        let confirming = json!({"lingering": [row("orders", "app", "0")], "unconfirmed": []});
        let other = json!({"lingering": [], "unconfirmed": [row("logs", "app", "2")]});
        let body = all("/api/v1/lingering", own, &[confirming, other]);
        let listed = |list: &str| {
            let rows = body[list].as_array().unwrap().iter();
            Value::from_iter(
                rows.map(|row| json!([row["topic"], row["client_id"], row["replica"]])),
            )
        };
        assert_eq!(listed("lingering"), json!([["orders", "app", "b"]]));
        assert_eq!(
            listed("unconfirmed"),
            json!([["logs", "app", "c"], ["orders", "job", "a"]])
        );
        assert_eq!(body["replicas"][1], json!({"instance": "b"}));
    }

    #[test]
    fn status_is_reported_per_replica_and_not_summed() {
        let state = |name: &str, connections: u64| {
            json!({"instance": name, "version": "1", "mode": "enforce", "why_not_ready": [], "connections": connections,
                "held_bytes": 1, "memory_budget_bytes": 2, "memory_waits": 0, "reload": null,
                "control_plane": {"is_up": true, "limits_age_seconds": 3, "error": null}})
        };
        let body = all(
            "/api/v1/status",
            state("a", 5),
            &[state("b", 7), json!("no")],
        );
        assert_eq!(body["connections"], 5);
        assert_eq!(body["replicas"][1]["connections"], 7);
        assert_eq!(body["replicas"][0]["control_plane"]["is_up"], true);
        assert_eq!(
            body["replicas"][2],
            json!({"instance": "c", "error": NOT_UNDERSTOOD, "health": "unknown"})
        );
    }
}
