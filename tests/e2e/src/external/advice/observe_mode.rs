//! Tests that sizegate warns when `mode: observe` stops a rule from offloading or diverting. The test takes that
//! setting from the rollout guide.

use sizegate_test_support::guide::Guide;
use sizegate_test_support::stores::Store;
use sizegate_test_support::{Kafka, LATEST_KAFKA, command};

use crate::external::claim::delivery::{Replica, offloading};
use crate::external::claim::deployment::{assert_mentions, cluster};

/// Counts the warnings for each of the three rules: `large` (offload), `logs` (divert) and `orders` (reject).
fn warnings(text: &str) -> [usize; 3] {
    let text = Vec::from_iter(text.split_whitespace()).join(" ");
    ["large", "logs", "orders"].map(|rule| {
        text.matches(&format!("rule `{rule}` only observes"))
            .count()
    })
}

#[test]
fn check_and_the_log_name_each_rule_whose_action_the_mode_stops() {
    let (kafka, store) = (Kafka::shared(LATEST_KAFKA), Store::folder());
    let others = "- {name: logs, topics: [logs], limits: {record_bytes: 64KiB}, action: divert}\n\
                  - {name: orders, topics: [orders], limits: {record_bytes: 64KiB}}\n";
    let enforcing = offloading(&store.yaml()) + others;
    let observing = enforcing.clone() + &Guide::read("docs/rollout.md").block("mode: observe");
    let mut reloaded = Replica::start(kafka, &enforcing);
    assert_eq!(warnings(&reloaded.log()), [0, 0, 0]);
    reloaded.reload(&observing);
    for proxy in [reloaded, Replica::start(kafka, &observing)] {
        proxy.log_line(&["level=warn", "only observes"]);
        assert_eq!(warnings(&proxy.log()), [1, 1, 0]);
    }

    let checked = command::sizegate(&["check"], &(cluster(kafka) + &observing));
    assert_eq!((checked.code, warnings(&checked.out)), (0, [1, 1, 0]));
    assert_mentions(&checked.out, "offload (only observes");
    assert_mentions(&checked.out, "divert (only observes");
}
