//! Keeps a producer out of the unconfirmed rows of `/api/v1/lingering` if its wait is confirmed.

use std::collections::HashSet;

use serde_json::Value;

/// Removes each unconfirmed row whose producer has a confirmed row for the same topic, on any
/// replica.
pub(super) fn list_producers_once(body: &mut Value) {
    let confirmed = body.get("lingering").and_then(Value::as_array);
    let confirmed: HashSet<_> = confirmed.into_iter().flatten().map(key).collect();
    if let Some(Value::Array(rows)) = body.get_mut("unconfirmed") {
        rows.retain(|row| !confirmed.contains(&key(row)));
    }
}

fn key(row: &Value) -> [Option<Value>; 3] {
    ["topic", "client_id", "software"].map(|field| row.get(field).cloned())
}
