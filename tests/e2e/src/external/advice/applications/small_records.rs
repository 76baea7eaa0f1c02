//! Tests the advice for clients that never split a refused batch. With these clients, one oversized
//! record also fails the small records in the same batch.

use std::process::Command;

use sizegate_test_support::admin::fetch_stored;
use sizegate_test_support::process::{Supervised, new_dir};
use sizegate_test_support::stores::Store;
use sizegate_test_support::{
    HANG_TIMEOUT, Kafka, LATEST_KAFKA, Program, Sizegate, Topic, eventually, programs,
};

type Start = fn() -> Program;

fn rule(topic: &Topic, more: &str) -> String {
    format!(
        "rules: [{{name: logs, topics: ['{}'], limits: {{record_bytes: 32KiB}}{more}}}]\n",
        topic.name
    )
}

/// Waits for a refusal, and returns the producer setting and the value that the refusal message
/// advises.
fn advised(proxy: &Sizegate) -> (String, String) {
    let text = eventually(HANG_TIMEOUT, "a refusal", || {
        let refusals = proxy.json("/api/v1/refusals?limit=1");
        refusals["refusals"][0]["text"].as_str().map(str::to_owned)
    });
    assert!(text.contains("other records, use action: "), "{text}");
    let (_, advice) = text.split_once(" Or set ").expect(&text);
    let (setting, value) = advice.split(' ').next().unwrap().split_once('=').unwrap();
    (setting.to_owned(), value.to_owned())
}

/// Starts rsyslog, which forwards three lines from a file: a short one, one of 40,000 bytes, and
/// another short one.
fn rsyslog(proxy: &Sizegate, topic: &Topic, settings: &[String]) -> Supervised {
    let lines = [
        "first line".to_owned(),
        "x".repeat(40_000),
        "last line".to_owned(),
    ];
    rsyslog_with_lines(proxy, topic, settings, &lines)
}

/// Starts rsyslog, which forwards these lines in one batch.
pub fn rsyslog_with_lines(
    proxy: &Sizegate,
    topic: &Topic,
    settings: &[String],
    lines: &[String],
) -> Supervised {
    let dir = new_dir("rsyslog");
    let folder = dir.display();
    std::fs::write(dir.join("input.log"), lines.join("\n") + "\n").unwrap();
    // `batch.num.messages` makes librdkafka send the batch as soon as it has every line, so the
    // batch's contents do not depend on timing. Only if `settings` make the batches smaller does
    // the last one wait for the linger.
    let linger_ms = if settings.is_empty() { 60_000 } else { 3_000 };
    let mut settings = settings.to_vec();
    settings.extend([
        format!("linger.ms={linger_ms}"),
        format!("batch.num.messages={}", lines.len()),
    ]);
    let config = format!(
        "global(maxMessageSize=\"512k\" workDirectory=\"{folder}\")\n\
         module(load=\"imfile\")\n\
         module(load=\"omkafka\")\n\
         template(name=\"line\" type=\"string\" string=\"%msg%\")\n\
         ruleset(name=\"kafka\") {{\n\
           action(type=\"omkafka\" broker=\"{}\" topic=\"{}\" template=\"line\" partitions.useFixed=\"0\" confParam={settings:?})\n\
         }}\n\
         input(type=\"imfile\" file=\"{folder}/input.log\" tag=\"test\" ruleset=\"kafka\")\n",
        proxy.bootstrap(),
        topic.name,
    );
    std::fs::write(dir.join("rsyslog.conf"), config).unwrap();
    let mut command = Command::new(programs::script("install/debian.sh", &["rsyslogd"]));
    command
        .args(["-n", "-i", "NONE", "-f"])
        .arg(dir.join("rsyslog.conf"));
    Supervised::spawn(&command, &dir)
}

fn wait_for(kafka: &Kafka, topic: &Topic, records: i64, process: &Supervised) {
    eventually(HANG_TIMEOUT, "rsyslog's records are stored", || {
        assert!(process.is_running(), "{}", process.output_tail());
        (kafka.latest_offset(&topic.name, 0) == records).then_some(())
    });
}

fn contains(records: &[u8], text: &str) -> bool {
    String::from_utf8_lossy(records).contains(text)
}

#[test]
fn rsyslog_delivers_its_small_lines_with_the_advised_setting() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("syslog", 1, &[]);
    let proxy = Sizegate::start(kafka, &rule(&topic, ""));
    let unchanged = rsyslog(&proxy, &topic, &[]);
    let (setting, value) = advised(&proxy);
    unchanged.kill();
    assert_eq!(kafka.latest_offset(&topic.name, 0), 0);

    let changed = rsyslog(&proxy, &topic, &[format!("{setting}={value}")]);
    wait_for(kafka, &topic, 2, &changed);
    let stored = fetch_stored(&kafka.bootstrap(), &topic.name, 0, 1 << 20);
    assert!(contains(&stored, "first line") && contains(&stored, "last line"));
}

#[test]
fn rsyslog_delivers_every_line_when_the_rule_offloads() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("syslog", 1, &[]);
    let store = Store::folder();
    let yaml = format!(
        "claim_check:\n{}  keys: [{{id: k1, secret: 'a secret of thirty-two bytes, yes'}}]\n{}",
        store.yaml(),
        rule(&topic, ", action: offload")
    );
    let proxy = Sizegate::start(kafka, &yaml);
    let process = rsyslog(&proxy, &topic, &[]);
    wait_for(kafka, &topic, 3, &process);
    let read = Program::python("originals.py")
        .arg("bootstrap", proxy.bootstrap())
        .arg("topic", &topic.name)
        .arg("records", 3)
        .run();
    let sizes: Vec<i64> = read
        .lines
        .iter()
        .filter_map(|line| line["bytes"].as_i64())
        .collect();
    assert_eq!(sizes, [10, 40_000, 9]);
}

#[test]
fn refusals_name_the_right_setting_for_other_clients_that_never_split_a_batch() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    // Each entry names the client setting that the program's `max` argument controls. The refusal
    // must advise that setting.
    let clients: [(&str, Start); 3] = [
        ("ProducerBatchMaxBytes", || Program::go("franz")),
        ("Producer.MaxMessageBytes", || Program::go("sarama")),
        ("max_request_size", || {
            Program::python("produce.py").arg("client", "aiokafka")
        }),
    ];
    for (expected, program) in clients {
        let topic = kafka.topic("never-split", 1, &[]);
        let proxy = Sizegate::start(kafka, &rule(&topic, ""));
        let send = |max: &str| {
            let program = program()
                .arg("bootstrap", proxy.bootstrap())
                .arg("topic", &topic.name)
                .arg("values", "100,100,40000")
                .arg("together", true)
                .arg("max", max);
            program.run().lines_where("ok", true).len()
        };
        assert!(send("1000000") < 2, "{expected}");
        let (setting, value) = advised(&proxy);
        assert_eq!(setting, expected);
        assert_eq!(send(&value), 2, "{expected}");
    }
}
