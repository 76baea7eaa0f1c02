//! Checks sizegate against the test vectors in `docs/reference/ticket-format.md`, which were
//! computed independently.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use sizegate_test_support::batch::{Record, batch};
use sizegate_test_support::programs;
use sizegate_ticket::{
    Digest, Keys, ObjectForm, Origin, OriginTrust, SigningKey, StoreKind, VerifiedTicket, Verifier,
};

use crate::claim_batches::open;

#[derive(Debug, Deserialize)]
struct Vectors {
    cluster: String,
    store: String,
    earlier_stores: Vec<String>,
    keys: BTreeMap<String, String>,
    trust: Vec<Trust>,
    objects: BTreeMap<String, String>,
    cases: Vec<Case>,
}

#[derive(Debug, Deserialize)]
struct Trust {
    origin_cluster: String,
    origin_topic: String,
    topic: String,
}

#[derive(Debug, Deserialize)]
struct Case {
    name: String,
    topic: String,
    header: String,
    ticket: String,
    result: String,
    value: Option<String>,
    key: Option<String>,
    marker: Option<String>,
}

impl OriginTrust for Vectors {
    fn allows(&self, _cluster: &str, topic: &str, origin: &Origin) -> bool {
        self.trust.iter().any(|trust| {
            trust.topic == topic
                && trust.origin_cluster == origin.cluster
                && trust.origin_topic == origin.topic
        })
    }
}

fn vectors() -> Arc<Vectors> {
    let path = programs::repo().join("docs/reference/ticket-format.md");
    let page = std::fs::read_to_string(path).unwrap();
    let blocks: Vec<&str> = page.split("```json\n").skip(1).collect();
    assert_eq!(blocks.len(), 1, "programs expect a single JSON block");
    let (json, _) = blocks[0].split_once("```").unwrap();
    Arc::new(serde_json::from_str(json).unwrap())
}

/// Verifies a case's record as the proxy does. Returns `None` if it is invalid.
fn verify(vectors: &Arc<Vectors>, case: &Case) -> Option<VerifiedTicket> {
    let keys = vectors.keys.iter();
    let keys = keys.map(|(id, secret)| SigningKey::from_text(id, secret).unwrap());
    let addresses = std::iter::once(&vectors.store).chain(&vectors.earlier_stores);
    let addresses = addresses.map(|address| (StoreKind::Age, address.clone()));
    let trust = Arc::clone(vectors);
    let verifier = Verifier::new(Arc::new(Keys::new(keys).unwrap()), addresses).with_trust(trust);

    let record = Record::value(case.ticket.as_str()).header("x-claim-check", case.header.as_str());
    let batch = open(&batch([record]).build());
    let mut tickets = verifier.tickets(&vectors.cluster, &case.topic, &batch, 0);
    let (_, verified) = tickets.next().unwrap();
    verified.ok()
}

#[test]
fn only_the_valid_vectors_verify_and_their_keys_match() {
    let vectors = vectors();
    for result in ["value", "erased", "missing", "corrupt", "invalid"] {
        assert!(vectors.cases.iter().any(|case| case.result == result));
    }
    for case in &vectors.cases {
        let name = &case.name;
        let key = verify(&vectors, case).map(|verified| verified.location.key);
        assert_eq!(key.is_none(), case.result == "invalid", "{name}");
        let Some(key) = key else { continue };
        assert_eq!(Some(key.key()), case.key.as_deref(), "{name}");
        if let Some(marker) = &case.marker {
            assert_eq!(key.erasure_marker().key(), marker, "{name}");
        }
    }
}

#[test]
fn signing_reproduces_the_tickets_and_headers() {
    let vectors = vectors();
    for case in vectors.cases.iter().filter(|case| case.result != "invalid") {
        let VerifiedTicket { ticket, location } = verify(&vectors, case).unwrap();
        assert_eq!(ticket.to_json(), case.ticket.as_bytes(), "{}", case.name);

        let Origin { cluster, topic } = &location.origin;
        let signer = if *cluster == vectors.cluster {
            "k1"
        } else {
            "w1"
        };
        // A secret file often ends with a line break, which signing must ignore.
        let key = SigningKey::from_text("k1", &format!("{}\n", vectors.keys[signer])).unwrap();
        let header = Keys::new([key]).unwrap().sign(cluster, topic, &ticket);
        let is_only_verified = case.name == "secret with a line break";
        assert_eq!(header != case.header, is_only_verified, "{}", case.name);
    }
}

#[test]
#[allow(
    clippy::disallowed_methods,
    reason = "a decoder other than the product's"
)]
fn objects_are_at_their_keys_or_in_the_trash_and_match_their_tickets() {
    let vectors = vectors();
    for case in vectors.cases.iter().filter(|case| case.result != "invalid") {
        let name = &case.name;
        let VerifiedTicket { ticket, location } = verify(&vectors, case).unwrap();
        let object = [location.key.in_trash(), location.key]
            .iter()
            .find_map(|key| vectors.objects.get(key.key()))
            .map(|object| STANDARD.decode(object).unwrap());
        assert_eq!(object.is_none(), case.marker.is_some(), "{name}");
        let Some(object) = object else { continue };
        let object_bytes = ticket.object_bytes.unwrap_or(ticket.size);
        let is_replaced = ["zstd from another encoder", "truncated zstd"].contains(&name.as_str());
        assert_eq!(object.len() as u64 != object_bytes, is_replaced, "{name}");
        let content = match ticket.form {
            ObjectForm::Plain => Some(object),
            ObjectForm::Zstd => zstd::decode_all(&object[..]).ok(),
        };
        let is_intact = content.is_some_and(|content| Digest::of(&content) == ticket.sha256);
        assert_eq!(is_intact, case.result != "corrupt", "{name}");
        if let Some(value) = &case.value {
            assert_eq!(Digest::of(value.as_bytes()), ticket.sha256, "{name}");
            assert_eq!(value.len() as u64, ticket.size, "{name}");
        }
    }
}
