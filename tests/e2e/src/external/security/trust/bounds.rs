//! Tests that sizegate does only a bounded amount of work for an unauthenticated or unauthorized
//! client. The security guide states the bounds.

use sizegate_test_support::client::{frame, produce_request};
use sizegate_test_support::stores::Store;
use sizegate_test_support::{Connection, HANG_TIMEOUT};

use super::{UNAUTHORIZED, logged_in, secured, secured_proxy, set_write_access};
use crate::trust::{TOPIC_AUTHORIZATION_FAILED, large, objects};

#[test]
fn at_most_48_pipelined_requests_are_uploaded_or_diverted_after_a_revocation() {
    for action in ["offload", "divert"] {
        let topic = secured().topic("pipelined", 1, &[]);
        let store = Store::folder();
        let side = secured().create_topic(&format!("{}.oversized", topic.name), 1, 1, &[]);
        let rules = format!(
            "rules: [{{name: r, topics: [{}], limits: {{record_bytes: 64KiB}}, action: {action}}}]\n",
            topic.name
        );
        let sizegate = secured_proxy(&store, &rules);
        let written =
            || objects(&store, &topic).len() as i64 + secured().latest_offset(&side.name, 0);
        set_write_access(&topic, true);
        let mut connection = logged_in(&sizegate.node(1), UNAUTHORIZED);
        assert_eq!(connection.produce(9, -1, &[large(&topic, 0)])[0].code, 0);
        assert_eq!(written(), 1, "{action}");

        set_write_access(&topic, false);
        for seed in 1..=100 {
            connection.send_produce(9, -1, &[large(&topic, seed)]);
        }
        let codes = [(); 100].map(|()| connection.receive_produce(9).unwrap().1[0].code);
        assert_eq!(codes[48..], [TOPIC_AUTHORIZATION_FAILED; 52], "{action}");
        assert!(written() <= 1 + 48, "{action}: {}", written());
    }
}

#[test]
fn nothing_is_uploaded_or_diverted_a_second_after_a_revocation() {
    for action in ["offload", "divert"] {
        let topic = secured().topic("revoked", 1, &[]);
        let store = Store::folder();
        let side = secured().create_topic(&format!("{}.oversized", topic.name), 1, 1, &[]);
        let rules = format!(
            "rules: [{{name: r, topics: [{}], limits: {{record_bytes: 64KiB}}, action: {action}}}]\n",
            topic.name
        );
        let sizegate = secured_proxy(&store, &rules);
        set_write_access(&topic, true);
        let mut connection = logged_in(&sizegate.node(1), UNAUTHORIZED);
        assert_eq!(connection.produce(9, -1, &[large(&topic, 0)])[0].code, 0);

        set_write_access(&topic, false);
        std::thread::sleep(std::time::Duration::from_secs(1));
        let code = connection.produce(9, -1, &[large(&topic, 1)])[0].code;
        let written = objects(&store, &topic).len() as i64 + secured().latest_offset(&side.name, 0);
        assert_eq!((code, written), (TOPIC_AUTHORIZATION_FAILED, 1), "{action}");
    }
}

#[test]
fn a_client_without_a_login_cannot_keep_an_incomplete_produce_request_buffered() {
    let topic = secured().topic("incomplete", 1, &[]);
    let store = Store::folder();
    let sizegate = secured_proxy(&store, "limits: {record_bytes: 64KiB}\n");
    let request = frame(&produce_request(None, -1, &[large(&topic, 0)]), 9, 1, None);
    let mut connection = Connection::open(sizegate.node(1));
    connection.send_bytes(&request[..request.len() - 1]);
    assert!(connection.is_closed_within(HANG_TIMEOUT));
    sizegate.log_line(&["reason=unauthenticated"]);
}
