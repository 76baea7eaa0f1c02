//! Tests that a redrive keeps each partition's order while it writes several partitions at a time.

use sizegate_test_support::{admin, batch};

use super::{HIGH, KEPT, TIME, Topics, kafka, large, send};

#[test]
fn each_partition_keeps_its_order_even_if_its_copies_are_in_several_partitions_of_the_side_topic() {
    let topics = Topics {
        main: kafka().topic("origin", 6, &[]),
        side: kafka().topic("side", 2, &KEPT),
    };
    let divert = |keys: std::ops::Range<u32>| {
        let proxy = topics.proxy();
        for partition in 0..6 {
            let records = batch(keys.clone().map(large)).base_timestamp(TIME);
            send(&proxy.node(1), &topics.main, partition, records.build());
        }
    };
    divert(0..20);
    // Later copies go to a partition with the same or a higher number.
    admin::create_partitions(&kafka().bootstrap(), &topics.side.name, 6);
    divert(20..40);
    assert_eq!(topics.run("redrive --apply", HIGH, 0)["back"], 240);
    let stored = topics.stored();
    for partition in 0..6 {
        let records = stored
            .iter()
            .filter(|record| record["partition"] == partition);
        let keys = records.map(|record| record["key"].as_str().unwrap().parse::<u32>().unwrap());
        assert_eq!(Vec::from_iter(keys), Vec::from_iter(0..40), "{partition}");
    }
    assert_eq!(topics.run("redrive --apply", HIGH, 0)["back_before"], 240);
}
