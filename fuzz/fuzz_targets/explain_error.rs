//! Fuzzes the diagnosis of an error message that a user has pasted. The diagnosis must be
//! consistent, and safe to print and to paste into a shell. Wrapping the message's lines must not
//! change it.
#![no_main]

use libfuzzer_sys::fuzz_target;
use sizegate_advice::explain::{Diagnosis, Question, diagnose};

const CLIENTS: [Option<&str>; 8] = [
    None,
    Some("java"),
    Some("librdkafka"),
    Some("sarama"),
    Some("franz-go"),
    Some("kafkajs"),
    Some("connect"),
    Some("filebeat"),
];

fn check(found: &Diagnosis, given: &Question) {
    assert!(!found.causes.is_empty());
    assert!(
        found
            .refused_by
            .is_none_or(|party| found.causes.iter().all(|cause| cause.by == party))
    );
    assert!(given.topic.is_empty() || found.question.topic == given.topic);
    assert!(given.value_bytes.is_none() || found.question.value_bytes == given.value_bytes);
    // The topic name is inserted into shell commands and a URL, so it must not contain special
    // characters.
    let is_legal = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    assert!(found.question.topic.chars().all(is_legal), "{found:?}");
    let output = found.text() + &found.next_step(false);
    assert!(
        !output.contains(|c: char| c.is_control() && c != '\n'),
        "{output:?}"
    );
    // A suggested size must fit into an INT32, because the broker would reject it otherwise.
    for change in found
        .causes
        .iter()
        .filter_map(|cause| cause.change.as_ref())
    {
        if matches!(change.kind, "topic" | "brokers") {
            assert!(!change.paste.contains(['`', ';', '|', '(']), "{output}");
            for rest in change.paste.split(".bytes=").skip(1) {
                let digits = rest.split(|c: char| !c.is_ascii_digit()).next().unwrap();
                assert!(digits.parse::<i32>().is_ok(), "{output}");
            }
        }
    }
}

fuzz_target!(|input: (u8, u8, u32, &[u8])| {
    let (columns, flags, value_bytes, bytes) = input;
    let given = Question {
        topic: if flags & 8 == 0 { "" } else { "orders" }.to_owned(),
        client: CLIENTS[usize::from(flags & 7)].map(str::to_owned),
        value_bytes: (flags & 16 != 0).then_some(u64::from(value_bytes >> 1)),
        ..Question::default()
    };
    let text = String::from_utf8_lossy(bytes);
    let found = diagnose(&text, &given);
    if let Some(found) = &found {
        check(found, &given);
    }
    if columns > 0 {
        let characters: Vec<char> = text.chars().collect();
        let lines: Vec<String> = characters
            .chunks(columns.into())
            .map(String::from_iter)
            .collect();
        assert_eq!(diagnose(&lines.join("\r\n  "), &given), found);
    }
});
