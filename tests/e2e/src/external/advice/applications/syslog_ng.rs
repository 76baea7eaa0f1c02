//! Tests the advice for syslog-ng. If sizegate refuses a batch, syslog-ng drops it. If librdkafka
//! rejects a line before sending it, syslog-ng retries that line forever.

use std::process::Command;

use sizegate_test_support::process::{Supervised, new_dir};
use sizegate_test_support::{
    HANG_TIMEOUT, Kafka, LATEST_KAFKA, Sizegate, Topic, command, eventually, programs,
};

use super::{config, findings};

const LINES_BEFORE: i64 = 20;
const LINES_AFTER: i64 = 3_000;

fn rule(topic: &Topic, action: &str) -> String {
    format!(
        "rules: [{{name: logs, topics: [{}], limits: {{record_bytes: 256KiB}}, action: {action}}}]",
        topic.name
    )
}

/// Starts syslog-ng, which forwards many short lines and one line of 300 kB. `setting` is passed to
/// librdkafka.
fn syslog_ng(proxy: &Sizegate, topic: &Topic, setting: Option<(&str, &str)>) -> Supervised {
    let dir = new_dir("syslog-ng");
    let short = |count: i64| String::from_iter((0..count).map(|number| format!("line {number}\n")));
    let lines = [
        short(LINES_BEFORE),
        "x".repeat(300_000) + "\n",
        short(LINES_AFTER),
    ];
    std::fs::write(dir.join("input.log"), lines.concat()).unwrap();
    let setting = setting.map_or_default(|(key, value)| format!("{key:?} => {value:?}"));
    let config = format!(
        "@version: 3.35\n\
         options {{ log-msg-size(1048576); use-dns(no); dns-cache(no); time-reopen(1); }};\n\
         log {{\n\
           source {{ file({:?} flags(no-parse) log-iw-size(10000)); }};\n\
           destination {{ kafka-c(bootstrap-servers({:?}) topic({:?}) message(\"$MSG\") \
                                  config(\"linger.ms\" => \"1000\" {setting})); }};\n\
         }};\n",
        dir.join("input.log"),
        proxy.bootstrap(),
        topic.name,
    );
    std::fs::write(dir.join("conf"), config).unwrap();
    let mut command = Command::new(programs::script("install/debian.sh", &["syslog-ng"]));
    command.args(["--foreground", "--stderr", "--no-caps"]);
    for (flag, file) in [
        ("--cfgfile", "conf"),
        ("--persist-file", "persist"),
        ("--pidfile", "pid"),
        ("--control", "ctl"),
    ] {
        command.arg(flag).arg(dir.join(file));
    }
    Supervised::spawn(&command, &dir)
}

/// Runs syslog-ng against a rule with `action: reject`, and returns the advice in the refusal
/// message.
fn advice(kafka: &Kafka, topic: &Topic) -> String {
    let proxy = Sizegate::start(kafka, &rule(topic, "reject"));
    let process = syslog_ng(&proxy, topic, None);
    let text = eventually(HANG_TIMEOUT, "a refusal", || {
        assert!(process.is_running(), "{}", process.output_tail());
        proxy.json("/api/v1/refusals")["refusals"][0]["text"]
            .as_str()
            .map(str::to_owned)
    });
    text.split_once("To protect the other records, ")
        .expect(&text)
        .1
        .to_owned()
}

#[test]
fn syslog_ng_delivers_every_line_after_the_first_advice() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let advice = advice(kafka, &kafka.topic("syslog-ng", 1, &[]));
    let (action, _) = advice
        .strip_prefix("use action: ")
        .expect(&advice)
        .split_once('.')
        .unwrap();

    let topic = kafka.topic("syslog-ng", 1, &[]);
    let found = findings(
        &config(kafka, &rule(&topic, action)),
        "divert_topic_unusable",
    );
    command::kafka_tool(found[0]["fix"].as_str().unwrap());
    let proxy = Sizegate::start(kafka, &rule(&topic, action));
    let process = syslog_ng(&proxy, &topic, None);
    eventually(HANG_TIMEOUT, "every short line is stored", || {
        assert!(process.is_running(), "{}", process.output_tail());
        (kafka.latest_offset(&topic.name, 0) == LINES_BEFORE + LINES_AFTER).then_some(())
    });
    assert_eq!(
        kafka.latest_offset(&format!("{}.oversized", topic.name), 0),
        1
    );
}

#[test]
fn syslog_ng_stops_after_the_second_advice_as_its_condition_warns() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let advice = advice(kafka, &kafka.topic("syslog-ng", 1, &[]));
    let (setting, condition) = advice
        .split_once(" Or set ")
        .expect(&advice)
        .1
        .split_once(' ')
        .unwrap();
    assert!(
        condition.contains("only if the application skips a record"),
        "{advice}"
    );

    let topic = kafka.topic("syslog-ng", 1, &[]);
    let proxy = Sizegate::start(kafka, &rule(&topic, "reject"));
    let process = syslog_ng(&proxy, &topic, setting.split_once('='));
    eventually(HANG_TIMEOUT, "syslog-ng retries the long line", || {
        assert!(process.is_running(), "{}", process.output_tail());
        let attempts = process.stderr().matches("Message size too large").count();
        (attempts > 4 && kafka.latest_offset(&topic.name, 0) > 0).then_some(())
    });
    assert_eq!(kafka.latest_offset(&topic.name, 0), LINES_BEFORE);
}

#[test]
fn diverting_is_not_advised_for_a_compacted_topic() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let advice = advice(
        kafka,
        &kafka.topic("syslog-ng", 1, &[("cleanup.policy", "compact")]),
    );
    assert!(
        advice.starts_with("set message.max.bytes=") && !advice.contains("divert"),
        "{advice}"
    );
}
