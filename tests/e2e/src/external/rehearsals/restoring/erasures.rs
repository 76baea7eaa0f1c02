//! Tests that the commands of a restore erase no live value, and that an erased value stays erased.

use std::fs;

use sizegate_test_support::{Kafka, LATEST_KAFKA, admin};

use super::{ERASED, Site, guide};
use crate::external::claim::delivery::{Digests, produce, read, values};

const RECORDS: usize = ERASED as usize + 1;

fn kafka() -> &'static Kafka {
    Kafka::shared(LATEST_KAFKA)
}

impl Site {
    /// Produces values of this size up to the offset that the test erases.
    fn fill(&self, value_bytes: usize) -> Digests {
        produce(
            &self.replicas[0],
            &self.topic,
            0,
            &values(RECORDS as u64, value_bytes),
        )
    }

    /// Erases a value, and returns its line in the list.
    fn list_erasure(&self) -> String {
        self.erase("scans 0 1234 ADDRESS");
        fs::read_to_string(self.terminal.dir.join("erased.txt")).unwrap()
    }

    fn back_up(&self) {
        self.terminal.run(&guide().block("FOLDER backup"), 0);
    }

    fn lose_store(&self) {
        self.terminal.run("rclone delete store:BUCKET/FOLDER", 0);
    }

    /// Runs steps 2 to 4, and returns the lines that step 3 leaves out.
    fn run_restore(&self) -> String {
        let [_, output, _] = [
            "rclone copy backup",
            "sizegate claim erase",
            "sizegate claim verify",
        ]
        .map(|words| self.terminal.run(&guide().block(words), 0));
        let lines = output.split_inclusive('\n');
        lines
            .filter_map(|line| line.strip_prefix("Left out: "))
            .collect()
    }

    /// Reads the topic through a new replica, which has no value in its cache.
    fn read_from_store(&mut self, end: usize) -> Digests {
        self.replicas[1].replace(&self.yaml);
        read(&self.replicas[1], &self.topic, end)
    }
}

#[test]
fn a_value_at_an_erased_offset_of_a_recreated_topic_is_kept() {
    let mut site = Site::start(kafka());
    site.fill(100_000);
    let line = site.list_erasure();
    kafka().delete_topic(&site.topic.name);
    site.topic = kafka().create_topic(&site.topic.name, 1, 1, &[]);
    let expected = site.fill(110_000);
    site.back_up();
    site.lose_store();
    let left_out = site.run_restore();
    assert_eq!((site.read_from_store(RECORDS), left_out), (expected, line));
}

#[test]
fn an_erased_value_that_is_produced_again_while_the_store_is_empty_is_kept() {
    let mut site = Site::start(kafka());
    site.fill(100_000);
    site.list_erasure();
    site.back_up();
    site.lose_store();
    site.replicas[0].replace(&site.yaml);
    let expected = site.fill(100_000);
    site.run_restore();
    let later = site.read_from_store(2 * RECORDS).split_off(&(ERASED + 1));
    assert_eq!(later, expected);
}

#[test]
fn an_expired_record_is_left_out_without_an_error() {
    let site = Site::start(kafka());
    site.fill(100_000);
    site.back_up();
    let line = site.list_erasure();
    site.lose_store();
    admin::delete_records(&kafka().bootstrap(), &site.topic.name, ERASED + 1);
    assert_eq!(site.run_restore(), line);
}

/// A compacted topic waits at a missing value, so the consumer reaches its end only if the marker
/// is restored.
#[test]
fn a_value_stays_erased_on_a_compacted_topic_although_the_backup_has_it_in_the_trash_too() {
    let mut site = Site::start(kafka());
    let mut expected = site.fill(100_000);
    // The erased record must not be its key's latest.
    expected.extend(produce(&site.replicas[0], &site.topic, 0, &["new".into()]));
    kafka().alter_topic_config(&site.topic.name, &[("cleanup.policy", Some("compact"))]);
    site.back_up();
    let line = site.list_erasure();
    let (_, key) = line.trim_end().rsplit_once(' ').unwrap();
    let trash = key.replace("/dt=", "/trash/dt=");
    site.terminal
        .run(&format!("install -D backup/{key} backup/{trash}"), 0);
    // An editor may save the list with Windows line ends, and without one after the last line.
    fs::write(
        site.terminal.dir.join("erased.txt"),
        format!("\r\n{}", line.trim_end()),
    )
    .unwrap();
    site.lose_store();
    assert_eq!(site.run_restore(), "");
    expected.remove(&ERASED);
    assert_eq!(site.read_from_store(RECORDS + 1), expected);
}

#[test]
fn an_erasure_in_a_topic_that_the_backup_lacks_is_restored_after_the_topics_marker() {
    let site = Site::start(kafka());
    site.fill(100_000);
    let line = site.list_erasure();
    // A running replica would write the marker again.
    let Site {
        terminal, replicas, ..
    } = site;
    drop(replicas);
    terminal.run("rclone delete store:BUCKET/FOLDER", 0);
    let step = guide().block("sizegate claim erase");
    assert!(
        terminal
            .run(&step, 0)
            .ends_with(&format!("Left out: {line}"))
    );

    let error = terminal.run("sizegate claim erase scans 0 0 --config sizegate.yaml", 2);
    let (_, marker) = error.split_once("empty object to s3://").expect(&error);
    let marker = marker.trim_end().replace(&terminal.local("scans"), "scans");
    terminal.run(&format!("rclone touch store:{marker}"), 0);
    assert!(terminal.run(&step, 0).contains("The value is erased"));
}
