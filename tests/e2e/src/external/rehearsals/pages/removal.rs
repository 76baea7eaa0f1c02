//! Follows the guide to removing sizegate.

use std::collections::HashMap;
use std::mem::replace;

use sizegate_test_support::guide::Guide;
use sizegate_test_support::{HANG_TIMEOUT, eventually};

use crate::external::rehearsals::backlog::Fate;
use crate::external::rehearsals::clients::Client;
use crate::external::rehearsals::reader::Reader;

/// Sends a backlog from a log shipper whose size limit was raised to 10 MB for use with sizegate.
/// The largest records are almost 10 MB.
fn ship_long_lines(reader: &mut Reader, step: &str) {
    let applications = &mut reader.applications;
    let clients = replace(&mut applications.clients, vec![Client::Librdkafka]);
    let raised = HashMap::from([(Client::Librdkafka, "message.max.bytes=10000000".to_owned())]);
    let settings = replace(&mut applications.settings, raised);
    let bytes = replace(&mut applications.traffic("logs").oversized_bytes, 9_900_000);
    applications.send_backlogs(step);
    applications.traffic("logs").oversized_bytes = bytes;
    applications.clients = clients;
    applications.settings = settings;
}

/// Removes sizegate. No step may lose a record, and every acknowledged record must be in its topic
/// at the end.
pub fn follow(reader: &mut Reader) {
    reader.read(
        &Guide::read("docs/removing.md"),
        |reader, mut step| match step.title.as_str() {
            "Removing sizegate" => ship_long_lines(reader, &step.title),
            "Remove the alerts" => {}
            "Raise the topics' limits" => {
                step.expect("such as a log shipper's to 10 MB");
                reader.terminal.follow(&mut step, 0);
                reader.applications.send_backlogs(&step.title);
            }
            "Allow direct access" => reader.firewall.set_blocked(false),
            "Move the clients" => {
                reader.move_clients_back();
                step.expect("`sizegate_connections` is 0");
                eventually(HANG_TIMEOUT, "the clients have left", || {
                    (reader.metrics().sum("connections", &[]) == 0.0).then_some(())
                });
                for topic in ["orders", "logs"] {
                    reader.applications.traffic(topic).fate = |_| Fate::Delivered;
                }
            }
            "Send diverted records back" => drop(reader.terminal.follow(&mut step, 0)),
            "Stop sizegate" => {
                reader.stop_sizegate();
                reader.kafka.delete_topic("logs.oversized");
                reader.applications.send_backlogs(&step.title);
                ship_long_lines(reader, &step.title);
            }
            _ => step.unknown(),
        },
    );
    assert_eq!(
        reader.applications.waiting(),
        0,
        "acknowledged records are missing"
    );
}
