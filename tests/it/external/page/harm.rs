//! Tests that the page ranks refusal groups by harm and counts diverted records. The checks are in
//! `tests/browser/harm.mjs`.

use sizegate_test_support::{
    Kafka, KafkaOptions, LATEST_KAFKA, Part, Program, Record, Sizegate, Topic, batch,
};

use super::{BROWSING, NO_TIME, assert_all_passed, connect, send};

#[test]
fn lost_records_rank_first_and_diverted_records_are_counted() {
    const LARGE: usize = 40_000;
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    let [noisy, lossy, logs, side] =
        ["noisy", "lossy", "logs", "side"].map(|name| kafka.topic(name, 1, &[]));
    let rules = format!(
        "limits: {{record_bytes: 32KiB}}\n\
         rules: [{{name: logs, topics: [{}], action: divert, divert: {{topic: {}}}}}]",
        logs.name, side.name
    );
    let sizegate = Sizegate::start(&kafka, &rules);
    let client = |id: &str| connect(&sizegate, id, "librdkafka", "2.16.1");
    let send_batch = |topic: &Topic, values: &[usize]| {
        let records = batch(values.iter().map(|bytes| Record::random(*bytes, 1)));
        let part = Part::new(topic, records.base_timestamp(NO_TIME).build());
        client("batching").produce(9, 1, &[part])[0].code
    };
    for n in 0..6 {
        assert_eq!(
            send(
                &mut client(&format!("noisy-{n}")),
                &noisy.name,
                &[1, 2, 3].map(|i| i * LARGE + n)
            ),
            [10; 3]
        );
    }
    assert_eq!(send_batch(&lossy, &[&[100; 10][..], &[LARGE]].concat()), 10);
    assert_eq!(send(&mut client("single"), &logs.name, &[100; 20]), [0; 20]);
    assert_eq!(send_batch(&logs, &[LARGE, 100, LARGE]), 0);
    assert_eq!(send_batch(&logs, &[LARGE]), 0);
    assert_eq!(kafka.latest_offset(&side.name, 0), 3);

    let browser = Program::browser("harm.mjs")
        .arg("url", format!("http://{}", sizegate.admin()))
        .arg("noisy", &noisy.name)
        .arg("lossy", &lossy.name)
        .arg("diverting", &logs.name);
    assert_all_passed(&browser.limit(BROWSING).run(), 6);
}
