//! Tests that the page and its peers work with an admin token.

use serde_json::Value;
use sizegate_test_support::{HANG_TIMEOUT, Kafka, LATEST_KAFKA, Program, eventually};

use crate::external::monitoring::access::{ROTATED, TOKEN, get, with_token, write_token};

#[test]
fn peers_present_the_token_and_a_browser_can_log_in_with_it() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let dir = tempfile::tempdir().unwrap();
    let mut peer = with_token(kafka, &write_token(dir.path(), "peer", TOKEN)).start();
    let own_token = write_token(dir.path(), "own", TOKEN);
    let sizegate = with_token(kafka, &own_token)
        .env("SIZEGATE__ADMIN__PEERS", &peer.admin().to_string())
        .start();
    let peer_status = || {
        let body = get(&sizegate, "/api/v1/status?peers=1", Some(TOKEN)).body;
        serde_json::from_str::<Value>(&body).unwrap()["replicas"][1].clone()
    };
    eventually(HANG_TIMEOUT, "the peer answers", || {
        (peer_status()["mode"] == "enforce").then_some(())
    });

    let browser = Program::browser("replicas.mjs")
        .arg("url", format!("http://{}", sizegate.admin()))
        .arg("phase", "token")
        .arg("token", TOKEN)
        .arg("file", own_token.display())
        .run();
    assert_eq!(browser.lines.len(), 4, "{:?}", browser.lines);
    for line in &browser.lines {
        assert!(line.get("error").is_none(), "{line}");
    }
    eventually(HANG_TIMEOUT, "the script has restored the token", || {
        (peer_status()["mode"] == "enforce").then_some(())
    });

    write_token(dir.path(), "peer", ROTATED);
    peer.process().signal("HUP");
    eventually(HANG_TIMEOUT, "the peer with another token is named", || {
        let status = peer_status();
        status["error"]
            .as_str()?
            .contains("same admin.token_file")
            .then_some(())
    });
}
