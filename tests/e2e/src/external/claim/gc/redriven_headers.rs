//! Tests that a redriven record keeps its own headers.

use std::fs;

use sizegate_test_support::Record;

use super::{deploy, object_of, read, send, value};
use crate::external::claim::deployment::claim;

#[test]
fn a_dead_letter_keeps_its_own_headers_that_are_named_like_the_fallback_headers() {
    let deployment = deploy();
    let topic = deployment.topic("age", &[]);
    let proxy = deployment.proxy().bootstrap();
    // Spring Cloud Stream writes the numbers in binary.
    let dead_letter = Record::value(value(1))
        .header("x-original-topic", "orders")
        .header("x-original-partition", 7i32.to_be_bytes())
        .header("x-original-offset", 42i64.to_be_bytes())
        .header("x-claim-error", "of the application")
        .header("trace", "abc");
    send(&proxy, &topic, dead_letter.clone());
    let object = object_of(&deployment.store, 1);
    fs::remove_file(&object).unwrap();
    assert!(read(&proxy, &topic, 0).is_empty());

    fs::write(&object, value(1)).unwrap();
    claim(&deployment.yaml(), &["redrive", &topic.name, "--apply"], 0);
    let (_, redriven) = read(&deployment.start().bootstrap(), &topic, 1).remove(0);
    let expected = dead_letter.header("x-claim-redriven-from", format!("{}/0/0", topic.name));
    assert_eq!(redriven.headers, expected.headers);
}
