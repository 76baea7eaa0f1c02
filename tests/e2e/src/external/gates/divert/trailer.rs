//! Tests the trailer: the headers that sizegate appends to a record's copy in the side topic.

use sizegate_test_support::{Kafka, Record, Sizegate, batch};

use super::{RULE, VERSION, send, stored, topics};

#[test]
fn diverting_a_copy_again_replaces_its_trailer_and_keeps_the_clients_headers() {
    let kafka = Kafka::shared(VERSION);
    let ((main, side), sizegate) = (topics(kafka), Sizegate::start(kafka, RULE));
    let current = [
        "attempt",
        "sequence",
        "topic_id",
        "topic",
        "partition",
        "client_id",
        "gate",
        "size_bytes",
        "limit_bytes",
        "principal",
        "address",
        "refusal_id",
    ]
    .map(|name| format!("sizegate.{name}"));
    let of_0_19_0 = &current[1..];
    let of_0_6_0 = &current[2..];
    let of_0_4_0 = &current[3..];
    let of_0_3_0 = &current[3..9];
    let incomplete = &current[..8];
    let current = &current[..];
    let own = &["trace".to_owned()][..];
    // Each case lists the headers that the client sends, and the subset that the copy keeps.
    let cases = [
        (vec![own, current], vec![own]),
        (
            vec![of_0_3_0, of_0_3_0, of_0_4_0, of_0_6_0, of_0_19_0, current],
            vec![],
        ),
        (vec![own, current, own, of_0_3_0, own], vec![own, own, own]),
        (
            vec![incomplete, current, incomplete],
            vec![incomplete, incomplete],
        ),
    ];
    let records = cases.iter().map(|(sent, _)| {
        sent.concat()
            .iter()
            .fold(Record::filled(40_000), |record, name| {
                record.header(name, "sent")
            })
    });
    assert_eq!(send(&sizegate, &main, batch(records).build()).code, 0);
    let copies = stored(kafka, &side);
    assert_eq!(copies.len(), cases.len());
    for (copy, (_, kept)) in copies.iter().zip(&cases) {
        let headers = copy["headers"].as_array().unwrap().chunks(2);
        let headers: Vec<_> = headers
            .map(|pair| (pair[0].as_str().unwrap(), pair[1] == "sent"))
            .collect();
        let kept = kept
            .iter()
            .copied()
            .flatten()
            .map(|name| (name.as_str(), true));
        let expected: Vec<_> = kept
            .chain(current.iter().map(|name| (name.as_str(), false)))
            .collect();
        assert_eq!(headers, expected);
    }
}
