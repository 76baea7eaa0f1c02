//! Tests that a logged-in client cannot fill the object store with values for a topic that it may
//! not write to.

use sizegate_test_support::admin::TopicAcl;
use sizegate_test_support::client::produce_request;
use sizegate_test_support::stores::Store;
use sizegate_test_support::{HANG_TIMEOUT, Part, Record, Sizegate, Topic, batch};

use super::{UNAUTHORIZED, logged_in, secured, secured_proxy, set_write_access};
use crate::trust::uploads::{orphans, produce_large};
use crate::trust::{TOPIC_AUTHORIZATION_FAILED, large, objects, offloading};

fn scene() -> (Topic, Store, Sizegate) {
    let topic = secured().topic("uploads", 1, &[]);
    let store = Store::folder();
    let sizegate = secured_proxy(&store, &format!("rules:\n{}", offloading(&topic)));
    (topic, store, sizegate)
}

#[test]
fn nothing_is_uploaded_for_a_user_without_write_permission() {
    const DESCRIBE: i8 = 8;
    let (topic, store, sizegate) = scene();
    for may_describe in [false, true] {
        let mut connection = logged_in(&sizegate.node(1), UNAUTHORIZED);
        if may_describe {
            let acl = TopicAcl {
                principal: "User:guest",
                topic: &topic.name,
                operation: DESCRIBE,
                allows: true,
            };
            acl.create(&secured().bootstrap());
            let metadata = sizegate_test_support::admin::metadata(&mut connection, &[&topic.name]);
            assert_eq!(metadata.topics[0].error_code, 0);
        }
        for seed in 0..10 {
            connection.send_produce(9, 1, &[large(&topic, seed)]);
        }
        for _ in 0..10 {
            assert_eq!(
                connection.receive_produce(9).unwrap().1[0].code,
                TOPIC_AUTHORIZATION_FAILED
            );
        }
        connection.send_produce(9, 0, &[large(&topic, 10)]);
        assert!(connection.is_closed_within(HANG_TIMEOUT));
    }
    assert_eq!(objects(&store, &topic), [""; 0]);
}

#[test]
fn uploads_stop_when_the_permission_is_revoked_and_resume_when_it_is_granted_again() {
    let (topic, store, sizegate) = scene();
    set_write_access(&topic, true);
    let [mut connection, mut without_acks] =
        [(); 2].map(|()| logged_in(&sizegate.node(1), UNAUTHORIZED));
    assert_eq!(produce_large(&mut connection, &topic, 0), 0);
    without_acks.send_produce(9, 0, &[large(&topic, 1)]);
    assert_eq!(produce_large(&mut without_acks, &topic, 1), 0);

    set_write_access(&topic, false);
    for seed in 2..6 {
        assert_eq!(
            produce_large(&mut connection, &topic, seed),
            TOPIC_AUTHORIZATION_FAILED
        );
    }
    // Each connection uploads one more value if its last check is less than a second old, and
    // counts that as an orphan.
    let referenced_with_orphans_up_to = |max| {
        let orphans = orphans(&sizegate);
        assert!(orphans <= max, "{orphans}");
        objects(&store, &topic).len() - orphans
    };
    assert_eq!(referenced_with_orphans_up_to(1), 2);
    without_acks.send_produce(9, 0, &[large(&topic, 6)]);
    assert!(without_acks.is_closed_within(HANG_TIMEOUT));
    assert_eq!(referenced_with_orphans_up_to(2), 2);

    set_write_access(&topic, true);
    assert_eq!(produce_large(&mut connection, &topic, 7), 0);
    assert_eq!(referenced_with_orphans_up_to(2), 3);
}

#[test]
fn uploads_stop_after_a_transactional_id_is_denied() {
    let (topic, store, sizegate) = scene();
    set_write_access(&topic, true);
    let mut connection = logged_in(&sizegate.node(1), UNAUTHORIZED);
    for seed in 0..3 {
        let records = batch([Record::random(100_000, seed)])
            .producer(1, 0, 0)
            .transactional();
        let request = produce_request(Some("foreign"), -1, &[Part::new(&topic, records.build())]);
        let response = connection.ask(&request, 9);
        assert_eq!(response.responses[0].partition_responses[0].error_code, 53);
    }
    assert_eq!((objects(&store, &topic).len(), orphans(&sizegate)), (1, 1));
}

#[test]
fn a_new_folder_store_is_closed_to_other_users_and_an_existing_one_is_unchanged() {
    use std::os::unix::fs::PermissionsExt as _;
    let mode =
        |path: &std::path::Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
    let parent = sizegate_test_support::process::new_dir("store");
    let new = parent.join("missing/claims");
    let existing = parent.join("existing");
    std::fs::create_dir(&existing).unwrap();
    let before = mode(&existing);
    let topic = secured().topic("private", 1, &[]);
    let key = "0123456789abcdef".repeat(2);
    let proxy = sizegate_test_support::Sizegate::start(
        secured(),
        &format!(
            "claim_check: {{store: 'file://{}', reference_store: 'file://{}', keys: [{{id: k, secret: {key}}}]}}\n\
             rules: [{{name: r, topics: [{}], limits: {{record_bytes: 64KiB}}, action: offload}}]",
            new.display(),
            existing.display(),
            topic.name
        ),
    );
    let mut connection = sizegate_test_support::Connection::open(proxy.node(1));
    assert_eq!(connection.produce(9, -1, &[large(&topic, 0)])[0].code, 0);
    assert_eq!((mode(&new), mode(&existing)), (before & 0o770, before));
}
