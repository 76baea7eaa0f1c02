//! Tests that `divert list` and `divert redrive` select records by time and by sender.

use std::process::Command;

use sizegate_test_support::fixtures::cli::file;
use sizegate_test_support::{Connection, Part, Sizegate, batch, command, sizegate};

use super::{HIGH, KEPT, LOW, TIME, Topics, kafka, large, send, with_trailer};

const ODD_CLIENT: &str = "-it's $(an)  app";

/// Puts three copies into the side topic, with timestamps one millisecond apart. Their senders are
/// the client `app`, the client [`ODD_CLIENT`] and the principal `alice`.
fn three_senders() -> Topics {
    let topics = Topics::new(&[]);
    let proxy = topics.proxy();
    for (index, client_id) in (0..).zip(["app", ODD_CLIENT]) {
        let mut connection = Connection::open(proxy.node(1));
        connection.client_id = Some(client_id.to_owned());
        let part = Part::new(
            &topics.main,
            batch([large(index)]).base_timestamp(TIME + index).build(),
        );
        assert_eq!(connection.produce(9, -1, &[part])[0].code, 0);
    }
    let copy = with_trailer(large(2), &topics.main.name, "0");
    send(
        &kafka().bootstrap(),
        &topics.side,
        0,
        batch([copy]).base_timestamp(TIME + 2).build(),
    );
    topics
}

#[test]
fn only_selected_records_are_reported_and_affect_the_exit_code() {
    let topics = three_senders();
    for (flags, offsets) in [
        ("--since 2020-09-13T12:26:40.001Z", &[1, 2][..]),
        ("--until 2020-09-13T12:26:40.001Z", &[0]),
        ("--since 1h", &[]),
        ("--client-id app --client-id nobody", &[0]),
        ("--principal alice", &[2]),
        ("--principal alice --client-id app", &[]),
    ] {
        let code = i32::from(!offsets.is_empty());
        let listed = &topics.run(&format!("list {flags}"), HIGH, code)["topics"][0];
        for output in [listed, &topics.run(&format!("redrive {flags}"), HIGH, code)] {
            let records = output["records"].as_array().unwrap();
            assert!(
                records.iter().map(|record| &record["offset"]).eq(offsets),
                "{flags}: {output}"
            );
            assert_eq!(output["not_selected"], 3 - offsets.len());
        }
    }
}

#[test]
fn the_printed_commands_send_only_the_selected_records() {
    let topics = three_senders();
    let (_dir, config) = file(&topics.yaml(HIGH));
    let mut line = format!(
        r"sizegate divert list {} --client-id='-it'\''s $(an)  app' --until 1h -c {}",
        topics.main.name,
        std::path::Path::new(&config).display()
    );
    for code in [1, 1, 0] {
        let script = format!("sizegate() {{ \"$0\" \"$@\"; }}\n{line}");
        let output = Command::new("bash")
            .args(["-c", &script, sizegate::program()])
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(text.contains("not selected: 2 records"), "{text}");
        line = text.rsplit("run:\n").next().unwrap().to_owned();
    }
    assert!(
        topics
            .stored()
            .iter()
            .map(|record| &record["key"])
            .eq(&["1"])
    );
}

#[test]
fn an_invalid_time_or_an_empty_period_is_a_usage_error() {
    for name in [
        "divert list",
        "divert redrive",
        "claim fallback",
        "claim redrive",
    ] {
        for (flags, error) in [
            ("--since yesterday", "expected a time in UTC"),
            ("--since 1h --until 2h", "must be earlier than --until"),
            ("--max-rate 0", "--max-rate"),
        ] {
            let line = format!("{name} logs {flags}");
            let ran = command::sizegate(&Vec::from_iter(line.split(' ')), "");
            assert!(ran.code == 64 && ran.err.contains(error), "{line}: {ran:?}");
        }
    }
}

#[test]
fn a_record_still_waits_after_its_rule_has_stopped_diverting_or_changed_its_side_topic() {
    let [stopped, kept] = ["stopped", "kept"].map(|stem| {
        let topic = kafka().topic(stem, 1, &[]);
        kafka().create_topic(&format!("{}.oversized", topic.name), 1, 1, &KEPT);
        topic
    });
    let rules = |settings: &str| {
        format!(
            "rules: [{{name: a, topics: [{}], {settings}}}, {{name: b, topics: [{}], action: divert, {LOW}}}]\n",
            stopped.name, kept.name
        )
    };
    let proxy = Sizegate::start(kafka(), &rules(&format!("action: divert, {LOW}")));
    send(&proxy.node(1), &stopped, 0, batch([large(0)]).build());

    let run = |arguments: &[&str], settings: &str| {
        let cluster = format!(
            "cluster: {{bootstrap_servers: ['{}']}}\n",
            kafka().bootstrap()
        );
        command::sizegate(
            &[&["divert"], arguments, &["--output=json"]].concat(),
            &(cluster + &rules(settings)),
        )
    };
    let moved = format!(
        "action: divert, divert: {{topic: {}.oversized}}, {HIGH}",
        kept.name
    );
    for settings in [HIGH, &moved] {
        let ran = run(&["list"], settings);
        let listed = ran.json();
        let mut topics = listed["topics"].as_array().unwrap().iter();
        let waiting = topics
            .find(|it| it["topic"] == *stopped.name)
            .map(|it| &it["waiting"]);
        assert!(
            ran.code == 1 && waiting.is_some_and(|it| it == 1),
            "{ran:?}"
        );
    }
    let ran = run(&["redrive", &stopped.name, "--apply"], &moved);
    assert!(ran.code == 0 && ran.json()["back"] == 1, "{ran:?}");
}
