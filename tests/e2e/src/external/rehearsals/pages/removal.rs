//! Follows the guide to removing sizegate.

use sizegate_test_support::eventually;
use sizegate_test_support::guide::Guide;

use crate::external::rehearsals::backlog::Fate;
use crate::external::rehearsals::reader::Reader;
use crate::external::rehearsals::terminal::PATIENCE;

/// Removes sizegate. No step may cost a record, and every acknowledged record must then be in its topic.
pub fn follow(reader: &mut Reader) {
    reader.read(
        &Guide::read("docs/removing.md"),
        |reader, mut step| match step.title.as_str() {
            "Removing sizegate" | "Remove the alerts" => {}
            "Raise the topics' limits" => {
                reader.terminal.follow(&mut step, 0);
                reader.applications.send_backlogs(&step.title);
            }
            "Allow direct access" => reader.firewall.set_blocked(false),
            "Move the clients" => {
                reader.move_clients_back();
                step.expect("`sizegate_connections` is 0");
                eventually(PATIENCE, "the clients have left", || {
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
