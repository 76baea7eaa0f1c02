//! Follows the claim check's tutorial, the steps that enable offloading, and those that remove the claim check.

use std::fs;

use sizegate_test_support::guide::{Guide, Step};
use sizegate_test_support::{admin, ports};

use crate::external::rehearsals::backlog::OVERSIZED_RECORDS;
use crate::external::rehearsals::clients::{CLIENTS, GO_CLIENTS};
use crate::external::rehearsals::config_file::{edit_rule, remove, set};
use crate::external::rehearsals::reader::Reader;
use crate::external::rehearsals::terminal::{self, Terminal};

const TOPIC: &str = "scans";
/// The size that the guide allows in the producers and the topic.
const LIMIT: &str = "10000000";

pub fn guide() -> Guide {
    Guide::read("docs/claim-check.md")
}

/// Follows the tutorial in the reader's directory and on the reader's cluster, while the reader's sizegate is running.
pub fn tutorial(reader: &mut Reader) {
    reader.read(&guide().part("Tutorial"), |reader, mut step| {
        if step.title != "Tutorial" {
            step.unknown();
        }
        let (dir, first_port) = (reader.terminal.dir.clone(), ports::free_ports(12));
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
        reader
            .terminal
            .run("sizegate check --config sizegate.yaml --cluster", 0);
    });
}

pub fn enable(reader: &mut Reader) {
    reader.read(
        &guide().part("Enabling offloading"),
        |reader, mut step| match step.title.as_str() {
            "Enabling offloading" | "Set up retention" => {}
            "Prerequisites" => fs::create_dir(reader.terminal.dir.join("store")).unwrap(),
            "Add the store" => {
                reader.terminal.follow(&mut step, 0);
                reader.edit_and_restart(|file| file.push_str(&step.take("yaml")));
            }
            "Create the fallback topic" => drop(reader.terminal.follow(&mut step, 0)),
            "Move the consumers" => reader.applications.move_consumers(|topic| topic == TOPIC),
            "Add a rule" => {
                step.expect("add only the last two lines to that rule");
                let block = step.take("yaml");
                let lines = Vec::from_iter(block.split_inclusive('\n'));
                reader.edit(|file| {
                    edit_rule(file, TOPIC, |rule| {
                        rule.push_str(&lines[lines.len() - 2..].concat())
                    })
                });
                reader.terminal.follow(&mut step, 0);
                send_and_offload(reader, &step);
            }
            "Make room for full batches" => make_room(reader, &mut step),
            "Raise the producers' limits" => {
                for (client, language) in
                    CLIENTS
                        .into_iter()
                        .zip(["properties", "properties", "go", "go", "go"])
                {
                    reader
                        .applications
                        .settings
                        .insert(client, step.take(language));
                }
                reader.applications.traffic(TOPIC).oversized_bytes = 5_000_000;
                send_and_offload(reader, &step);
            }
            _ => step.unknown(),
        },
    );
    reader.terminal.run(
        "sizegate check --config sizegate.yaml --cluster --ignore replica_fetch_below_limit",
        0,
    );
}

/// Makes only those changes that the step asks for, so that the next backlog shows whether they suffice.
fn make_room(reader: &mut Reader, step: &mut Step) {
    for (client, name) in GO_CLIENTS {
        if step.says(name) && step.says("Give the topic a producer of its own") {
            reader
                .applications
                .own_producers
                .insert(client, TOPIC.to_owned());
        }
    }
    reader.terminal.follow(step, 0);
    if step.says("`uncompressed_bytes` applies, raise it to that size") {
        reader.edit(|file| edit_rule(file, TOPIC, |rule| set(rule, "uncompressed_bytes", LIMIT)));
    }
}

/// Sends the backlogs, of which exactly the oversized values must be offloaded. A batch that exceeds a limit would have its
/// small values offloaded too, and would fail if they were smaller than their tickets.
fn send_and_offload(reader: &mut Reader, step: &Step) {
    let offloaded =
        |reader: &Reader| reader.metrics().sum("claim_offloaded_records_total", &[]) as usize;
    let before = offloaded(reader);
    reader.applications.send_backlogs(&step.title);
    assert_eq!(
        offloaded(reader) - before,
        CLIENTS.len() * OVERSIZED_RECORDS,
        "{}: offloaded values",
        step.title
    );
}

/// Removes the claim check, and keeps sizegate.
pub fn remove_from(reader: &mut Reader) {
    let guide = Guide::read("docs/claim-operations.md").part("Removing the claim check");
    reader.read(&guide, |reader, mut step| {
        match step.title.as_str() {
            "Removing the claim check" => return,
            "Raise the limits" => {
                reader.terminal.follow(&mut step, 0);
                step.expect("every size in the rule's `limits`");
                return reader
                    .edit(|file| edit_rule(file, TOPIC, |rule| set(rule, r"\w+_bytes", LIMIT)));
            }
            "Stop offloading" => {
                step.expect("`action: redeem`");
                reader.edit(|file| edit_rule(file, TOPIC, |rule| set(rule, "action", "redeem")));
            }
            "Check the fallback topic" => return drop(reader.terminal.follow(&mut step, 0)),
            "Wait for the tickets to expire" => {
                // Deleting the records that the consumer has read stands in for the topic's retention.
                admin::delete_records(
                    &reader.kafka.bootstrap(),
                    TOPIC,
                    reader.kafka.latest_offset(TOPIC, 0),
                );
                return drop(reader.terminal.follow(&mut step, 0));
            }
            "Delete what is left" => {
                step.expect("delete `claim_check` and the rules' `action` and `offload`");
                reader.edit_and_restart(|file| {
                    for key in ["claim_check", "    action", "    offload"] {
                        remove(file, key);
                    }
                });
                reader.terminal.run("rm -r store claim-k1", 0);
                reader.kafka.delete_topic("scans.claim.missing");
            }
            _ => step.unknown(),
        }
        reader.applications.send_backlogs(&step.title);
    });
    reader.terminal.run(
        "sizegate check --config sizegate.yaml --cluster --ignore replica_fetch_below_limit",
        0,
    );
}
