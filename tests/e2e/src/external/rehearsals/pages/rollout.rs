//! Follows the rollout guide.

use std::time::UNIX_EPOCH;

use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::command::kafka_tool;
use sizegate_test_support::guide::{Guide, Step};
use sizegate_test_support::{Connection, Part, Record, Topic, batch, http};

use super::families;
use crate::external::rehearsals::backlog::Fate;
use crate::external::rehearsals::config_file::{edit_rule, put_rule, remove, set};
use crate::external::rehearsals::reader::Reader;

const CHECK: &str = "sizegate check --config sizegate.yaml --cluster";
/// The topic that holds one very large record.
const OUTLIER: &str = "exports";
const OUTLIER_BYTES: usize = 5_000_000;
/// A dead-letter topic that is named after its application.
const QUEUE: &str = "dlq-warehouse-sink";
const CHANGELOG: &str = "fraud-scorer-counts-changelog";
/// The size of a dead letter of the largest record that the outlier's rule accepts.
const DEAD_LETTER_BYTES: usize = (8 << 20) + 60_000;

/// The limit that the reader gives one topic.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Limit {
    /// The one that `scan` prints.
    Suggested,
    /// The one of the guide's rule.
    Lowered,
}

/// Follows the guide's numbered steps.
pub fn limit_whole_cluster(reader: &mut Reader) {
    let [outlier, queue, _] =
        [OUTLIER, QUEUE, CHANGELOG].map(|name| reader.kafka.create_topic(name, 1, 1, &[]));
    assert_eq!(send_directly(reader, &outlier, OUTLIER_BYTES), 0);
    reader.read(&Guide::read("docs/rollout.md"), |reader, mut step| {
        match step.title.as_str() {
            "Rollout" | "Prerequisites" => return step.skip(),
            // These parts have tests of their own.
            "Tightening one topic"
            | "Lowering a limit"
            | "A week of violations"
            | "Finding producers that bypass sizegate" => return step.skip(),
            "Turn on observe mode" => return reader.edit(|file| file.push_str(&step.take("yaml"))),
            "Move the producers" => {
                step.expect("unless it is running");
                reader.start_sizegate(&step.take("sh"));
                reader.move_producers();
            }
            "Survey the topics" => return survey(reader, &mut step),
            "Review the violations" => return assert!(!has_violations(reader, OUTLIER)),
            "Enforce" => {
                step.expect("Set `mode: enforce`");
                reader.edit(|file| set(file, "mode", "enforce"));
                reader.terminal.follow(&mut step, 0);
                for (topic, bytes, is_accepted) in [
                    (OUTLIER, OUTLIER_BYTES, true),
                    ("logs", 1_000_000, false),
                    (QUEUE, DEAD_LETTER_BYTES, true),
                    (QUEUE, DEAD_LETTER_BYTES + 10_000, false),
                    (CHANGELOG, 9_000_000, true),
                ] {
                    send_through_sizegate(reader, topic, bytes, is_accepted);
                }
            }
            "Block direct access (optional)" => {
                if step.says("Move the consumers") {
                    reader.applications.move_consumers(|_| true);
                }
                reader.firewall.set_blocked(true);
                limit_decompressed_records(reader, &mut step, &queue);
            }
            _ => step.unknown(),
        }
        reader.applications.send_backlogs(&step.title);
    });
}

fn survey(reader: &mut Reader, step: &mut Step) {
    let printed = reader.terminal.follow(step, 0);
    step.expect("from `rules:` to its end into `sizegate.yaml`, in place of any `rules`");
    let (_, rules) = printed.split_once("\nrules:\n").unwrap();
    reader.edit(|file| {
        remove(file, "rules");
        file.push_str(&format!("rules:\n{rules}"));
    });
    reader.terminal.follow(step, 0);
}

/// Sets the brokers' own limit, and checks that it stops a direct producer but no dead letter.
fn limit_decompressed_records(reader: &Reader, step: &mut Step, queue: &Topic) {
    const KEY: &str = "max.decompressed.message.bytes";
    step.expect("first give such topics a higher value of their own");
    reader
        .kafka
        .alter_topic_config(CHANGELOG, &[(KEY, Some("20000000"))]);
    let commands = reader.terminal.local(&step.take("sh"));
    kafka_tool(commands.strip_suffix(&format!("{CHECK}\n")).unwrap());
    reader.terminal.run(CHECK, 0);
    send_through_sizegate(reader, QUEUE, DEAD_LETTER_BYTES, true);
    send_through_sizegate(reader, CHANGELOG, 9_000_000, true);
    assert_eq!(send_directly(reader, queue, 9_000_000), 87);
    // The later guides are for brokers of any version.
    reader.kafka.alter_broker_config("", &[(KEY, None)]);
}

/// Sends a compressed record to the broker, and returns the error code.
fn send_directly(reader: &Reader, topic: &Topic, value_bytes: usize) -> i16 {
    let records = batch([Record::filled(value_bytes)])
        .codec(Codec::Zstd)
        .base_timestamp(UNIX_EPOCH.elapsed().unwrap().as_millis() as i64);
    let parts = [Part::new(topic, records.build())];
    Connection::open(reader.kafka.bootstrap()).produce(9, -1, &parts)[0].code
}

fn send_through_sizegate(reader: &Reader, topic: &str, value_bytes: usize, is_accepted: bool) {
    let script = format!(
        "head -c {value_bytes} /dev/zero | \
         kcat -P -b localhost:19092 -t {topic} -z zstd -X message.max.bytes=10000000"
    );
    let output = reader.terminal.run(&script, i32::from(!is_accepted));
    assert_eq!(output.contains("too large"), !is_accepted, "{output}");
}

fn has_violations(reader: &Reader, topic: &str) -> bool {
    let (_, refusals) =
        http::get(reader.admin, &format!("/api/v1/refusals?topic={topic}")).unwrap();
    refusals.contains("would refuse")
}

/// Gives one topic a tight limit, while the other rules stay enforced.
pub fn tighten(reader: &mut Reader, topic: &str, limit: Limit) {
    let (bytes, above) = match limit {
        Limit::Suggested => ("262,144", "262,145"),
        Limit::Lowered => ("131,072", "131,073"),
    };
    let guide = Guide::read("docs/rollout.md")
        .replace("orders", topic)
        .replace("972,800", bytes)
        .replace("972,801", above);
    reader.read(&guide.part("Tightening one topic"), |reader, mut step| {
        observe_tight_rule(reader, &mut step, topic, limit);
        step.expect("repeat steps 4 and 5");
    });
    reader.move_producers();
    reader.applications.send_backlogs("Tightening one topic");
    assert_eq!(has_violations(reader, topic), limit == Limit::Lowered);
    reader.read(&guide.part("5. Enforce"), |reader, mut step| {
        step.expect("remove each `action: observe` that you added");
        reader.edit(|file| edit_rule(file, topic, |rule| remove(rule, "    action")));
        if limit == Limit::Lowered {
            step.expect("lose the other records of its batch");
            reader.applications.traffic(topic).fate = |_| Fate::Refused;
        }
        reader.terminal.follow(&mut step, 0);
        reader.terminal.run(CHECK, 0);
        reader.applications.send_backlogs(&step.title);
    });
}

fn observe_tight_rule(reader: &mut Reader, step: &mut Step, topic: &str, limit: Limit) {
    // The rule of the guide to TLS and SASL refuses some of the stored records.
    let code = i32::from(reader.has_rule(topic));
    let suggested = reader.terminal.run(&step.take("sh"), code);
    reader.terminal.compare(step, &suggested);
    let mut rule = step.take("yaml");
    if limit == Limit::Suggested {
        let start = suggested.find(&format!("  - name: \"{topic}\"")).unwrap();
        let lines = suggested[start..].lines().enumerate();
        let own = lines.take_while(|(index, line)| *index == 0 || line.starts_with("    "));
        rule = own.fold("rules:\n".to_owned(), |rule, (_, line)| rule + line + "\n");
        step.expect("add `action: observe`");
        rule.push_str("    action: observe\n");
    }
    step.expect(&format!("first, in place of any rule for `{topic}` alone"));
    reader.edit(|file| put_rule(file, &rule));
    if topic == "orders" && !reader.has_family(topic) {
        step.expect("[declare them](families.md)");
        families::follow(reader);
    }
}
