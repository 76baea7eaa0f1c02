//! Follows the claim check guide: the tutorial, enabling offloading for a family, and rotating the
//! signing key.
//!
//! The test performs a safety measure only if the guide's text asks for it. If the guide omits a
//! necessary measure, the next backlog fails.

use std::fs;
use std::time::{Duration, SystemTime};

use sizegate_test_support::guide::{Guide, Step};
use sizegate_test_support::stores::all_files_below;
use sizegate_test_support::{admin, ports};

use super::families::{DEAD_LETTERS, MEMBERS};
use crate::external::claim::deployment::set_modified;
use crate::external::rehearsals::backlog::{Fate, OVERSIZED_RECORDS};
use crate::external::rehearsals::clients::{CLIENTS, GO_CLIENTS};
use crate::external::rehearsals::config_file::{edit_rule, put_ignore, set};
use crate::external::rehearsals::reader::Reader;
use crate::external::rehearsals::terminal::{self, Terminal};

/// The main topic, which replaces the guide's example topic `scans`.
pub const TOPIC: &str = "orders";
/// The size limit that the guide sets for the producers and the topic.
pub const LIMIT: &str = "10000000";
/// The `claim_check.retention` that the guide sets for a dead-letter topic of 30 days.
const RETENTION_DAYS: u64 = 39;
pub const CHECK: &str = "sizegate check --config sizegate.yaml --cluster";

pub fn guide() -> Guide {
    Guide::read("docs/claim-check.md")
}

/// Follows the tutorial in the reader's directory and on the reader's cluster. The tutorial starts
/// a second sizegate while the reader's first one keeps running.
pub fn tutorial(reader: &mut Reader) {
    reader.read(&guide().part("Tutorial"), |reader, mut step| {
        if step.title != "Tutorial" {
            step.unknown();
        }
        let dir = reader.terminal.dir.clone();
        let first_port = ports::free_ports(12);
        let terminal = Terminal {
            replacements: vec![
                ("localhost:9092", reader.kafka.bootstrap()),
                (":29092", format!(":{first_port}")),
                (":29644", format!(":{}", first_port + 11)),
                ("/tmp/claims", format!("{}/claims", dir.display())),
            ],
            env: Vec::new(),
            dir,
        };
        let command = "sizegate run --config tutorial.yaml";
        step.expect(&format!(
            "Save this as `tutorial.yaml`, and run `{command}`"
        ));
        fs::write(
            terminal.dir.join("tutorial.yaml"),
            terminal.local(&step.take("yaml")),
        )
        .unwrap();
        let sizegate = terminal.start_sizegate(command, ([127, 0, 0, 1], first_port + 11).into());
        terminal.follow(&mut step, 0);
        terminal.follow(&mut step, 0);
        terminal::stop(sizegate);
        terminal.follow(&mut step, 0);
        reader.terminal.run(CHECK, 0);
    });
}

/// Returns the main topic. If the step's text contains `words`, also returns the members of the
/// topic's family.
fn topics(step: &Step, words: &str) -> Vec<&'static str> {
    let members = MEMBERS.into_iter().filter(|_| step.says(words));
    [TOPIC].into_iter().chain(members).collect()
}

pub fn enable(reader: &mut Reader) {
    let guide = guide().part("Enabling offloading").replace("scans", TOPIC);
    reader.read(&guide, |reader, mut step| match step.title.as_str() {
        "Enabling offloading" | "Set up retention" => {}
        "Prerequisites" => fs::create_dir(reader.terminal.dir.join("store")).unwrap(),
        "Add the store" => {
            reader.terminal.follow(&mut step, 0);
            let mut section = step.take("yaml");
            step.expect(&format!(
                "A dead-letter topic of 30 days needs `retention: {RETENTION_DAYS}d`"
            ));
            section += &format!("  retention: {RETENTION_DAYS}d\n");
            reader.edit_and_restart(|file| file.push_str(&section));
        }
        "Create the fallback topics" => {
            let create = step.take("sh");
            for topic in topics(&step, "Repeat this step for each member") {
                reader.grant(&step.text.replace(TOPIC, topic));
                reader.terminal.run(&create.replace(TOPIC, topic), 0);
            }
        }
        "Move the consumers" => {
            let moved = topics(&step, "and of its members");
            reader
                .applications
                .move_consumers(|topic| moved.contains(&topic));
        }
        "Add a rule" => add_rule(reader, &mut step),
        "Make room for full batches" => make_room(reader, &mut step),
        "Raise the producers' limits" => {
            let languages = ["properties", "properties", "go", "go", "go"];
            for (client, language) in CLIENTS.into_iter().zip(languages) {
                reader
                    .applications
                    .settings
                    .insert(client, step.take(language));
            }
            for topic in [TOPIC, DEAD_LETTERS] {
                reader.applications.traffic(topic).oversized_bytes = 5_000_000;
            }
            send_and_offload(reader, &step);
        }
        _ => step.unknown(),
    });
    reader.terminal.run(CHECK, 0);
}

fn add_rule(reader: &mut Reader, step: &mut Step) {
    step.expect("add only the last two lines to that rule");
    let block = step.take("yaml");
    let lines = Vec::from_iter(block.split_inclusive('\n'));
    let covered = topics(step, "Add the members to this rule's `topics`").join(", ");
    reader.edit(|file| {
        edit_rule(file, TOPIC, |rule| {
            *rule = rule.replace(&format!("[{TOPIC}]"), &format!("[{covered}]"));
            rule.push_str(&lines[lines.len() - 2..].concat());
        });
    });
    for topic in topics(step, "and on each member") {
        reader.grant(&format!("Read on `{topic}`"));
    }
    step.expect("`writer_max_request_size: none`");
    reader.edit(|file| set(file, "writer_max_request_size", "none"));
    reader.terminal.follow(step, 0);
    reader.applications.traffic(TOPIC).fate = |_| Fate::Delivered;
    send_and_offload(reader, step);
}

fn make_room(reader: &mut Reader, step: &mut Step) {
    for (client, name) in GO_CLIENTS {
        if step.says(name) && step.says("Give the topic a producer of its own") {
            // The main topic's separate producer also writes to the dead-letter topic.
            let own = [TOPIC, DEAD_LETTERS].map(str::to_owned).into();
            reader.applications.own_producers.insert(client, own);
        }
    }
    let raise = step.take("sh");
    for topic in topics(step, "after its family's members").into_iter().rev() {
        reader.terminal.run(&raise.replace(TOPIC, topic), 0);
    }
    // The rule of the previous step has neither of the limits for which the copy is needed.
    step.expect("If `batch_bytes` or `uncompressed_bytes` applies");
    step.take("yaml");
    step.expect("the finding `replica_fetch_below_limit`");
    reader.edit(|file| {
        put_ignore(
            file,
            "ignore:\n  - {finding: replica_fetch_below_limit, reason: Full batches}\n",
        )
    });
}

/// Sends the backlogs, and asserts that only the oversized values of the main topic and the
/// dead-letter topic are offloaded. This shows that no batch of small values exceeded a limit. Such
/// a batch would have its values offloaded too, or would be refused if they were smaller than their
/// tickets.
fn send_and_offload(reader: &mut Reader, step: &Step) {
    let offloaded =
        |reader: &Reader| reader.metrics().sum("claim_offloaded_records_total", &[]) as usize;
    let before = offloaded(reader);
    reader.applications.send_backlogs(&step.title);
    assert_eq!(
        offloaded(reader) - before,
        2 * CLIENTS.len() * OVERSIZED_RECORDS,
        "{}: offloaded values",
        step.title
    );
}

/// Simulates retention by deleting all records of the family's topics. The consumers have already
/// read those records.
pub fn expire_records(reader: &Reader) {
    for topic in [TOPIC].into_iter().chain(MEMBERS) {
        let end = reader.kafka.latest_offset(topic, 0);
        admin::delete_records(&reader.kafka.bootstrap(), topic, end);
    }
}

pub fn rotate_key(reader: &mut Reader) {
    const OLD: &str = "{id: k1, secret_file: /run/secrets/claim-k1}";
    let new = OLD.replace("k1", "k2");
    let generate = guide().block("openssl").replace("k1", "k2");
    reader.read(
        &guide().part("Rotating keys").replace("scans", TOPIC),
        |reader, mut step| {
            let old = reader.terminal.local(OLD);
            let set_keys = |reader: &mut Reader, keys: &[&str]| {
                reader.edit(|file| {
                    let start = file.find("  keys: ").unwrap();
                    let end = start + file[start..].find('\n').unwrap();
                    file.replace_range(start..end, &format!("  keys: [{}]", keys.join(", ")));
                });
            };
            let verify = step.take("sh");
            let holders = topics(&step, "including members, fallback topics");
            let is_old_key_listed = |reader: &Reader| {
                let names = holders
                    .iter()
                    .flat_map(|topic| [(*topic).to_owned(), format!("{topic}.claim.missing")]);
                let outputs =
                    names.map(|name| reader.terminal.run(&verify.replace(TOPIC, &name), 0));
                String::from_iter(outputs).contains("\"k1\"")
            };
            reader.terminal.run(&generate, 0);
            step.expect("Add it to the end of `keys`");
            set_keys(reader, &[&old, &new]);
            step.expect("Move it to the front");
            set_keys(reader, &[&new, &old]);
            assert!(is_old_key_listed(reader));

            step.expect("Wait for `claim_check.retention`");
            // That retention exceeds the fallback topics' 30 days of `retention.ms` plus 7 days of
            // `segment.ms`.
            step.expect("the fallback topics' `retention.ms` plus `segment.ms` if that is longer");
            let days = RETENTION_DAYS + 1;
            expire_records(reader);
            let store = reader.terminal.dir.join("store");
            let marker = all_files_below(&store)
                .into_iter()
                .find(|file| file.contains("/=keys/k1."));
            set_modified(
                &store.join(marker.unwrap()),
                SystemTime::now() - Duration::from_secs(days * 86_400),
            );
            send_and_offload(reader, &step);
            assert!(!is_old_key_listed(reader));
            set_keys(reader, &[&new]);
            reader.terminal.run(&verify, 0);
            reader.terminal.run(CHECK, 0);
        },
    );
}
