//! Tests that sizegate warns when `mode: observe` stops a rule from offloading or diverting. The
//! test takes that setting from the rollout guide.

use sizegate_test_support::guide::Guide;
use sizegate_test_support::stores::Store;
use sizegate_test_support::{Kafka, LATEST_KAFKA, command};

use crate::external::claim::delivery::{Replica, offloading};
use crate::external::claim::deployment::{assert_mentions, cluster};

/// Counts the warnings that name the offloading rule and the diverting rule, and no other.
fn warnings(text: &str) -> usize {
    let text = Vec::from_iter(text.split_whitespace()).join(" ");
    text.matches("these rules only observe: `large`, `logs`.")
        .count()
}

#[test]
fn check_and_the_log_name_each_rule_whose_action_the_mode_stops() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let others = "- {name: logs, topics: [logs], limits: {record_bytes: 64KiB}, action: divert}\n\
                  - {name: orders, topics: [orders], limits: {record_bytes: 64KiB}}\n";
    let enforcing = offloading(&store.yaml()) + others;
    let observing = enforcing.clone() + &Guide::read("docs/rollout.md").block("mode: observe");
    let mut reloaded = Replica::start(kafka, &enforcing);
    assert_eq!(warnings(&reloaded.log()), 0);
    reloaded.reload(&observing);
    for proxy in [reloaded, Replica::start(kafka, &observing)] {
        proxy.log_line(&["level=warn", "only observe"]);
        assert_eq!(warnings(&proxy.log()), 1);
    }

    let checked = command::sizegate(&["check"], &(cluster(kafka) + &observing));
    assert_eq!((checked.code, warnings(&checked.out)), (0, 1));
    assert_mentions(&checked.out, "offload (only observes");
    assert_mentions(&checked.out, "divert (only observes");

    let topic = kafka.topic("claims", 1, &[]).name;
    let arguments = [
        "explain",
        &topic,
        "--value-bytes=2000000",
        "--max-request-size=6000000",
    ];
    let explained = command::sizegate(&arguments, &(cluster(kafka) + &observing));
    assert_mentions(&explained.out, "Rule \"large\" only observes");
}
