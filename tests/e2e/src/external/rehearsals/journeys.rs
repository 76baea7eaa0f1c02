//! Tests several sequences in which a reader may follow the pages of the manual.

use sizegate_test_support::guide::Guide;

use super::backlog::{Fate, Format, OVERSIZED_RECORDS, Traffic};
use super::config_file::put_rule;
use super::pages::rollout::Limit;
use super::pages::{
    claim_check, claim_removal, diverting, families, removal, rollout, secured_cluster,
};
use super::reader::{Reader, UNMATCHED};

/// Returns traffic for which `scan` proposes the limits shown in the rollout guide.
fn rolled_out(topic: &str) -> Traffic {
    Traffic {
        oversized_bytes: 150_000,
        ..Traffic::new(topic, Format::Avro)
    }
}

#[test]
fn the_main_path_costs_only_the_records_that_its_pages_state() {
    let mut reader = Reader::new(true, rolled_out("orders"), &[]);
    for topic in families::MEMBERS.into_iter().chain(["logs"]) {
        reader.kafka.create_topic(topic, 1, 1, &[]);
    }
    secured_cluster::follow(&mut reader);
    rollout::limit_whole_cluster(&mut reader);
    rollout::tighten(&mut reader, "orders", Limit::Lowered);
    diverting::follow(&mut reader, |reader| {
        reader.applications.add(Traffic {
            // The side topic must not expire a record immediately just because its timestamp is
            // older than `retention.ms`.
            oversized_age_ms: 8 * 24 * 3_600_000,
            ..Traffic::new("logs", Format::Text)
        });
    });
    assert_eq!(reader.applications.waiting(), (3 + 5) * OVERSIZED_RECORDS);
    removal::follow(&mut reader);
}

/// Returns traffic with short backlogs. Use it for a topic where the test does not need full
/// batches.
fn light(topic: &str, format: Format) -> Traffic {
    Traffic {
        burst_records: 300,
        ..Traffic::new(topic, format)
    }
}

#[test]
fn the_claim_check_costs_no_record_from_the_rollout_to_its_removal() {
    let mut reader = Reader::new(true, rolled_out("orders"), &[]);
    reader.applications.traffic(UNMATCHED).burst_records = 1_200;
    for topic in families::MEMBERS.into_iter().chain(["logs", "payments"]) {
        reader.kafka.create_topic(topic, 1, 1, &[]);
    }
    let month = [("retention.ms", Some("2592000000"))];
    reader
        .kafka
        .alter_topic_config(families::DEAD_LETTERS, &month);
    reader.add_at_broker(light(families::DEAD_LETTERS, Format::Avro));
    secured_cluster::follow(&mut reader);
    rollout::tighten(&mut reader, "orders", Limit::Lowered);
    claim_check::tutorial(&mut reader);
    claim_check::enable(&mut reader);
    diverting::follow(&mut reader, |reader| {
        reader.add_at_broker(light("logs", Format::Text));
    });
    reader.add_at_broker(rolled_out("payments"));
    reader.applications.send_backlogs("with a new topic");
    rollout::tighten(&mut reader, "payments", Limit::Suggested);
    claim_check::rotate_key(&mut reader);
    claim_removal::follow(&mut reader);
}

/// Returns a reader whose rule for `logs` diverts records above `limit` and replaces them with
/// placeholders.
fn with_placeholders(traffic: Traffic, configs: &[(&str, &str)], limit: &str) -> Reader {
    let mut reader = Reader::new(false, traffic, configs);
    reader.create_file_with_login(&Guide::read("docs/rollout.md").block("cluster:"));
    reader.start_sizegate("sizegate run --config sizegate.yaml");
    reader.move_producers();
    reader.read(&diverting::guide(), |reader, mut step| {
        match step.title.as_str() {
            "Setting up" => diverting::set_up(reader, &mut step),
            "Placeholders" => {
                reader.edit(|file| put_rule(file, &step.take("yaml").replace("256KiB", limit)))
            }
            _ => {}
        }
        step.skip();
    });
    reader
}

#[test]
fn placeholders_cost_no_record_of_a_topic_with_a_compression_type() {
    // The rule's limit is low, so the diverted records are small. The rest of a full batch is then
    // almost as large as the topic's limit.
    let traffic = Traffic {
        oversized_bytes: 70_000,
        ..Traffic::new("logs", Format::Text)
    };
    let mut reader = with_placeholders(traffic, &[("compression.type", "zstd")], "64KiB");
    reader.applications.traffic("logs").fate = |_| Fate::Diverted;
    reader.applications.send_backlogs("with placeholders");
}

#[test]
fn a_placeholder_rule_does_not_stop_the_consumer_of_an_avro_topic() {
    let mut reader = with_placeholders(Traffic::new("logs", Format::Avro), &[], "256KiB");
    reader.applications.traffic("logs").fate = diverting::without_placeholders;
    reader.applications.send_backlogs("with placeholders");
    assert_eq!(reader.applications.waiting(), 3 * OVERSIZED_RECORDS);
    reader.terminal.run(&diverting::guide().block("--apply"), 0);
    assert_eq!(reader.applications.waiting(), 0);
}
