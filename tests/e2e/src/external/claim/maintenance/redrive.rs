//! Tests that `claim redrive` returns each record to its original partition.

use sizegate_test_support::admin::fetch_stored;
use sizegate_test_support::stores::Store;
use sizegate_test_support::{HANG_TIMEOUT, Kafka, LATEST_KAFKA, Program, admin, eventually};

use super::deploy_on;
use crate::external::claim::deployment::WEEK;

const PARTITIONS: i32 = 4;

#[test]
fn records_that_librdkafka_partitioned_return_to_their_partitions() {
    let deployment = deploy_on(
        Kafka::shared(LATEST_KAFKA),
        Store::folder(),
        PARTITIONS,
        &WEEK,
    );
    let kafka = deployment.kafka;
    let name = deployment.main_topic().name.as_str();
    let fallback = deployment.sibling(".claim.missing");
    // Partition -1 leaves the choice to librdkafka, which hashes keys differently from Java.
    let sent = Program::python("produce.py")
        .arg("client", "confluent")
        .arg("bootstrap", deployment.proxy().bootstrap())
        .arg("topic", name)
        .arg("partition", -1)
        .arg("keyed", true)
        .arg("values", ["100000"; 6].join(","))
        .run();
    assert_eq!(sent.lines_where("ok", true).len(), 6);
    let ends = || {
        (0..PARTITIONS)
            .map(|partition| kafka.latest_offset(name, partition))
            .collect::<Vec<_>>()
    };
    let before = ends();

    let keys: Vec<String> = deployment
        .store
        .keys()
        .into_iter()
        .filter(|key| key.contains("/dt="))
        .collect();
    keys.iter()
        .for_each(|key| deployment.store.rename(key, &format!("{key}.lost")));
    eventually(
        HANG_TIMEOUT,
        "all six records are in the fallback topic",
        || {
            for partition in (0..PARTITIONS).filter(|partition| before[*partition as usize] > 0) {
                fetch_stored(&deployment.proxy().bootstrap(), name, partition, 1 << 20);
            }
            (kafka.latest_offset(&fallback.name, 0) == 6).then_some(())
        },
    );
    keys.iter()
        .for_each(|key| deployment.store.rename(&format!("{key}.lost"), key));

    // Adding partitions changes the partition to which each key hashes.
    admin::create_partitions(&kafka.bootstrap(), name, PARTITIONS + 3);
    let ran = deployment.claim(&["redrive", name, "--apply"]);
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(ends(), before.iter().map(|end| 2 * end).collect::<Vec<_>>());
}
