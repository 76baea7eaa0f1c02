//! Tests that the page flags only the refusals of real applications. Neither a run of
//! `sizegate probe` nor a large dead-letter record needs attention. The checks are in
//! `tests/browser/attention.mjs`.

use sizegate_test_support::{Kafka, KafkaOptions, LATEST_KAFKA, Program, Sizegate, command};

use super::{BROWSING, assert_all_passed, connect, send};

#[test]
fn only_refusals_of_applications_need_attention() {
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    let [main, member, refusing] =
        ["orders", "failed", "payments"].map(|name| kafka.topic(name, 1, &[]).name);
    let rules = format!(
        "rules: [{{name: orders, topics: [{main}, {refusing}], limits: {{record_bytes: 32KiB}}}}]\n\
         families: {{detect: false, members: [{{main: {main}, dead_letter: [{member}]}}]}}"
    );
    let sizegate = Sizegate::start(&kafka, &rules);
    let probed = command::sizegate(
        &["probe", "--like", &main, "--through", &sizegate.bootstrap()],
        &format!(
            "cluster: {{bootstrap_servers: ['{}']}}\n{rules}",
            kafka.bootstrap()
        ),
    );
    assert_eq!(probed.code, 0, "{probed:?}");
    let mut client = connect(&sizegate, "shop", "librdkafka", "2.16.1");
    assert_eq!(send(&mut client, &main, &[30_000]), [0]);
    assert_eq!(send(&mut client, &member, &[200_000]), [0]);
    assert_eq!(send(&mut client, &refusing, &[40_000]), [10]);

    let browser = Program::browser("attention.mjs")
        .arg("url", format!("http://{}", sizegate.admin()))
        .arg("main", &main)
        .arg("member", &member)
        .arg("refusing", &refusing);
    assert_all_passed(&browser.limit(BROWSING).run(), 5);
}
