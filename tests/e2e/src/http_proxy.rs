//! Tests that the object store's client obeys the variables for an HTTP proxy.

use sizegate_test_support::scripted::Broker;
use sizegate_test_support::scripted_s3::S3;
use sizegate_test_support::{Connection, Part, Record, Sizegate, batch};

#[test]
fn a_wildcard_in_no_proxy_exempts_a_store_at_an_ip_address() {
    let broker = Broker::healthy(&[("scans", 1, 1_000_000)]);
    let s3 = S3::start();
    let yaml = format!(
        "claim_check:\n{}  keys: [{{id: k1, secret: '{}'}}]\nrules: [{{name: r, topics: [scans], action: offload}}]",
        s3.yaml(),
        "s".repeat(32)
    );
    let sizegate = Sizegate::builder(&broker.bootstrap())
        .yaml(&yaml)
        .env("HTTP_PROXY", "http://127.0.0.1:1")
        .env("NO_PROXY", "*")
        .env("no_proxy", "*")
        .start();
    let records = batch([Record::random(100_000, 1)]).build();
    let part = Part::new(&broker.topic("scans"), records);
    let results = Connection::open(sizegate.bootstrap()).produce(9, -1, &[part]);
    assert_eq!(results[0].code, 0, "{:?}", results[0].text);
    assert!(s3.objects() > 0);
}
