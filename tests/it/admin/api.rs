//! Tests the admin server's JSON API.

use serde_json::{Value, json};
use sizegate::admin::Readiness;
use sizegate_protocol::vocabulary::Codec;

use super::{HOSTILE, Server, state};

#[tokio::test]
async fn the_status_includes_the_error_of_the_last_reload() {
    let server = Server::ready().await;
    let status = server.json("/api/v1/status").await;
    assert_eq!(
        status["reload"],
        json!({
            "at": "1970-01-01T00:00:00.000Z",
            "error": "sizegate.yaml:3: mode: enforce or observe",
            "needs_restart": [],
        })
    );
    assert_eq!(status["control_plane"]["is_up"], true);
}

#[tokio::test]
async fn the_sizes_endpoint_returns_histograms_by_gate_or_null_for_an_unseen_topic() {
    let state = state(Readiness::default());
    let topic = state.metrics.topic("orders");
    topic.batch(Codec::None, 1_048_588, 1);
    topic.batch(Codec::None, 300, 1);
    let server = Server::start(state).await;
    let sizes = server.json("/api/v1/sizes?topic=orders").await;
    let batch = &sizes["sizes"]["batch"];
    assert_eq!(
        (
            &batch["count"],
            &batch["largest_bytes"],
            &batch["last_bytes"]
        ),
        (&json!(2), &json!(1_048_588), &json!(300))
    );
    let buckets = batch["buckets"].as_array().unwrap();
    assert!(buckets.contains(&json!({"le_bytes": 1_048_588, "count": 1})));
    assert_eq!(buckets.last(), Some(&json!({"le_bytes": null, "count": 0})));
    assert_eq!(sizes["sizes"]["record"]["count"], 0);
    assert_eq!(
        server.json("/api/v1/sizes?topic=none").await,
        json!({"topic": "none", "sizes": null, "senders": []})
    );
    assert_eq!(server.get("/api/v1/sizes").await.status, 400);
}

#[tokio::test]
async fn topics_are_listed_by_name_with_their_limits_and_sources() {
    let server = Server::ready().await;
    let topics = server.json("/api/v1/topics").await;
    let names: Vec<_> = topics["topics"]
        .as_array()
        .unwrap()
        .iter()
        .map(|topic| &topic["topic"])
        .collect();
    assert_eq!(names, ["orders", "payments"]);
    assert_eq!(
        server.json("/api/v1/topics?topic=orders").await["topics"],
        json!([{
            "topic": "orders", "rule": "orders", "action": "reject",
            "limits": [{"gate": "batch", "limit_bytes": 1_048_588, "source": "broker", "name": null}],
            "topic_config": {"segment_bytes": {"min": "16MiB"}, "brokers": false}, "codecs": null,
            "batches": null,
            "last": {"batch_bytes": 5_000, "uncompressed_bytes": null, "record_bytes": null, "estimate_bytes": null},
            "largest": null, "largest_sent": null, "gates": [], "at_least_gates": [], "unmeasured_records": 0,
        }])
    );
    assert_eq!(
        server.json("/api/v1/topics?topic=none").await["topics"],
        json!([])
    );
}

#[tokio::test]
async fn families_are_listed_with_the_gaps_of_each_member() {
    let server = Server::ready().await;
    assert_eq!(
        server.json("/api/v1/families").await,
        json!({"families": [{
            "main": "orders", "alignment": "enforce",
            "members": [{
                "topic": "orders-dlt", "kind": "dead_letter", "membership": "configured",
                "aligned": false, "gap_bytes": 5,
                "gates": [{"gate": "batch", "holder": "member", "main_bytes": 100, "member_bytes": 105, "headroom_bytes": 10, "gap_bytes": 5,
                    "fix": {"text": "raise orders-dlt's max.message.bytes to 110", "command": "sizegate align --apply"}}],
                "warnings": ["its compression.type is gzip, its main topic's is producer"],
            }],
            "absent": ["orders-retry"],
            "writer_max_request_size": 1_048_576,
        }]})
    );
}

#[tokio::test]
async fn refusals_are_listed_newest_first_and_can_be_filtered() {
    let server = Server::ready().await;
    for (query, expected) in [
        ("", "3 2 1"),
        ("?topic=&gate=&limit=", "3 2 1"),
        ("?topic=orders", "3 1"),
        ("?gate=batch", "3 2"),
        ("?topic=orders&gate=record", "1"),
        ("?limit=1", "3"),
        ("?id=2", "2"),
        ("?id=4", ""),
        ("?limit=0", ""),
        ("?topic=none", ""),
    ] {
        let refusals = server.json(&format!("/api/v1/refusals{query}")).await;
        let ids: Vec<_> = refusals["refusals"]
            .as_array()
            .unwrap()
            .iter()
            .map(|r| r["id"].as_str().unwrap())
            .collect();
        assert_eq!(ids.join(" "), expected, "{query}");
    }
}

#[tokio::test]
async fn an_invalid_query_returns_400_with_a_json_error() {
    let server = Server::ready().await;
    let response = server.get("/api/v1/refusals?gate=batches").await;
    assert_eq!(response.status, 400);
    assert!(
        response
            .body
            .contains("gate must be one of batch, uncompressed, record"),
        "{}",
        response.body
    );
    for query in ["?limit=many", "?limit=-1", "?topics=orders"] {
        assert_eq!(
            server.get(&format!("/api/v1/refusals{query}")).await.status,
            400,
            "{query}"
        );
    }
    // An invalid query gets a JSON error on every API path.
    for path in ["topics?name=orders", "sizes", "refusals?topics=orders"] {
        let response = server.get(&format!("/api/v1/{path}")).await;
        let body: Value = serde_json::from_str(&response.body).unwrap();
        assert_eq!((response.status, body["error"].is_string()), (400, true));
    }
}

#[tokio::test]
async fn hostile_client_names_cannot_inject_headers_or_markup() {
    let state = state(Readiness::default());
    let _connection = state.metrics.client_software(HOSTILE, "1.0", HOSTILE);
    let server = Server::start(state).await;
    let refusals = server.get("/api/v1/refusals").await;
    assert_eq!(refusals.header("content-type"), "application/json");
    assert_eq!(refusals.header("x-injected"), "");
    let refusals: Value = serde_json::from_str(&refusals.body).unwrap();
    assert_eq!(refusals["refusals"][0]["client_id"], HOSTILE);
    let clients = server.json("/api/v1/clients").await;
    assert_eq!(clients["clients"][0]["client_ids"][0], HOSTILE);
    assert_eq!(clients["clients"][0]["connections"], 1);
    assert!(
        !clients["clients"][0]["software"]
            .as_str()
            .unwrap()
            .contains('<')
    );
}

#[tokio::test]
async fn the_config_endpoint_returns_the_proxys_configuration() {
    let server = Server::ready().await;
    assert_eq!(
        server.json("/api/v1/config").await,
        json!({"mode": "enforce"})
    );
}

#[tokio::test]
async fn not_found_is_json_for_api_paths_and_text_for_others() {
    let server = Server::ready().await;
    for path in ["/api/v1/nothing", "/api", "/api/v2/topics"] {
        let response = server.get(path).await;
        assert_eq!(
            (response.status, response.header("content-type")),
            (404, "application/json")
        );
        let body: Value = serde_json::from_str(&response.body).unwrap();
        assert!(
            body["error"].as_str().unwrap().contains("not found"),
            "{body}"
        );
    }
    let response = server.get("/nothing-here").await;
    assert_eq!(response.status, 404);
    assert!(response.body.starts_with("not found"), "{}", response.body);
}
