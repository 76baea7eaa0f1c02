//! Follows the section on backup and restore, with two replicas, an S3 server and a Java consumer
//! that has a backlog.
//!
//! The test performs a safety measure only if the guide's text asks for it.

mod erasures;
mod repair;

use std::fs;
use std::time::Duration;

use sizegate_test_support::guide::{Guide, Step};
use sizegate_test_support::process::new_dir;
use sizegate_test_support::programs::{self, Running};
use sizegate_test_support::stores::{Bucket, Server};
use sizegate_test_support::{Kafka, LATEST_KAFKA, Program, Topic, admin};

use super::terminal::Terminal;
use crate::external::claim::delivery::{Replica, offloading, produce, read, values};
use crate::external::claim::deployment::{WEEK, cluster};

/// The number of values in the backup. Two later values and a small record follow them.
const BACKED_UP: i64 = 8;
const ERASED: i64 = 3;
const LAST: i64 = BACKED_UP + 2;
/// These settings make rclone copy one object every two seconds or so, in the order of their names.
const SLOWLY: [(&str, &str); 4] = [
    ("RCLONE_TRANSFERS", "1"),
    ("RCLONE_CHECK_FIRST", "true"),
    ("RCLONE_ORDER_BY", "name"),
    ("RCLONE_TPSLIMIT", "1"),
];

fn guide() -> Guide {
    Guide::read("docs/claim-operations.md").part("Backup and restore")
}

struct Site {
    topic: Topic,
    replicas: [Replica; 2],
    /// The replicas' usual configuration.
    yaml: String,
    terminal: Terminal,
}

impl Site {
    fn start(kafka: &Kafka) -> Self {
        let site = Self::without_fallback_topic(kafka, "1s");
        kafka.create_topic(&format!("{}.claim.missing", site.topic.name), 1, 1, &[]);
        site
    }

    fn without_fallback_topic(kafka: &Kafka, grace: &str) -> Self {
        let topic = kafka.topic("claims", 1, &WEEK);
        let bucket = Bucket::new(Server::Moto);
        let yaml = offloading(&bucket.yaml()).replace("grace: 1s", &format!("grace: {grace}"));
        let dir = new_dir("restoring");
        fs::write(dir.join("sizegate.yaml"), cluster(kafka) + &yaml).unwrap();
        let tool = |name| {
            format!(
                "'{}' ",
                programs::script("install/debian.sh", &[name]).display()
            )
        };
        let terminal = Terminal {
            replacements: vec![
                ("rclone ", tool("rclone")),
                ("jq -", format!("{}-", tool("jq"))),
                ("zstd -", format!("{}-", tool("zstd"))),
                ("BUCKET/FOLDER", format!("{}/all", bucket.name)),
                ("scans 0 1234", format!("scans 0 {ERASED}")),
                ("scans", topic.name.clone()),
            ],
            env: bucket.rclone_remote(),
            dir,
        };
        Self {
            replicas: [(); 2].map(|()| Replica::start(kafka, &yaml)),
            topic,
            yaml,
            terminal,
        }
    }

    /// Erases a value, and adds it to the list in the format of the line `shown`.
    fn erase(&self, shown: &str) {
        let command = Guide::read("docs/claim-operations.md").block("sizegate claim erase scans");
        let (command, _) = command.split_once('#').unwrap();
        let output = self.terminal.run(&format!("{command} --apply"), 0);
        let key = output.lines().find_map(|line| line.split_once("/all/"));
        let shown = self.terminal.local(shown);
        let (record, _) = shown.rsplit_once(' ').unwrap();
        let line = format!("{record} {}\n", key.unwrap().1);
        fs::write(self.terminal.dir.join("erased.txt"), line).unwrap();
    }

    fn restore(&mut self, step: &mut Step) {
        if step.says("Set `fallback.on_missing` and `on_corrupt` to `hold` on every replica") {
            let hold = "  fallback: {on_missing: hold, on_corrupt: hold}\nrules:";
            let yaml = self.yaml.replace("rules:", hold);
            self.replicas.iter_mut().for_each(|it| it.reload(&yaml));
        }
        let slowly = SLOWLY.map(|(name, value)| (name, value.to_owned()));
        self.terminal.env.extend(slowly);
        self.terminal.follow(step, 0);
        self.terminal.follow(step, 0);
        let verified = self.terminal.follow(step, 1);
        let missing = verified.lines().filter_map(|line| {
            let cells = Vec::from_iter(line.split_whitespace());
            (cells.get(2) == Some(&"missing")).then(|| cells[1].parse().unwrap())
        });
        let mut missing: Vec<i64> = missing.collect();
        missing.sort_unstable();
        assert_eq!(missing, [BACKED_UP, BACKED_UP + 1], "{verified}");
        assert!(!verified.contains("claim erase"), "{verified}");
        if step.says("Wait a minute") {
            std::thread::sleep(Duration::from_mins(1));
        }
        step.expect("undo step 1");
        self.replicas
            .iter_mut()
            .for_each(|it| it.reload(&self.yaml));
    }

    /// Asserts that the fallback topic has exactly the erased value and the later ones.
    fn check_fallback(&self, step: &mut Step) {
        let command = format!("{} --output json", step.take("sh").trim_end());
        let listed: serde_json::Value =
            serde_json::from_str(&self.terminal.run(&command, 1)).unwrap();
        let records = listed["topics"][0]["records"].as_array().unwrap().iter();
        let records = records.map(|it| {
            (
                it["original_offset"].as_i64().unwrap(),
                it["class"].as_str().unwrap(),
            )
        });
        // Each replica may write a record.
        let records = Vec::from_iter(std::collections::BTreeSet::from_iter(records));
        let later = [(BACKED_UP, "missing"), (BACKED_UP + 1, "missing")];
        assert_eq!(records, [(ERASED, "erased"), later[0], later[1]]);
    }

    fn consumer(&self, replica: usize) -> Running {
        let consumer = Program::java("Follow", LATEST_KAFKA).arg("topics", &self.topic.name);
        consumer
            .arg("bootstrap", self.replicas[replica].bootstrap())
            .limit(Duration::from_mins(10))
            .spawn()
    }
}

#[test]
fn a_restore_under_running_consumers_loses_only_the_values_that_the_backup_lacks() {
    let mut site = Site::start(Kafka::shared(LATEST_KAFKA));
    let values = values(LAST as u64, 200_000);
    let (old, later) = values.split_at(BACKED_UP as usize);
    let mut expected = produce(&site.replicas[0], &site.topic, 0, old);
    expected.remove(&ERASED);
    let mut consumers = Vec::new();
    for mut step in guide().steps() {
        match step.title.as_str() {
            "Backup and restore" => {
                site.terminal.run(&step.take("sh"), 0);
                step.expect("in `erased.txt`");
                step.expect("prints below `FOLDER`");
                site.erase(&step.take("text"));
                produce(&site.replicas[1], &site.topic, 0, later);
                expected.extend(produce(
                    &site.replicas[1],
                    &site.topic,
                    0,
                    &["small".into()],
                ));
            }
            "Restoring a store" => {
                site.terminal.run("rclone delete store:BUCKET/FOLDER", 0);
                for replica in 0..2 {
                    consumers.push(site.consumer(replica));
                    site.replicas[replica].log_line(&["NoTraceInStore"]);
                }
                site.restore(&mut step);
            }
            "Values that the backup lacks" => {
                for consumer in &consumers {
                    consumer.line("the small record", |line| line["offset"] == LAST);
                    let offsets = consumer.lines().into_iter();
                    let offsets =
                        Vec::from_iter(offsets.filter_map(|line| line["offset"].as_i64()));
                    assert_eq!(offsets, Vec::from_iter(expected.keys().copied()));
                }
                site.check_fallback(&mut step);
            }
            _ => step.unknown(),
        }
    }
    assert_eq!(
        read(&site.replicas[0], &site.topic, LAST as usize + 1),
        expected
    );

    // A value that is erased after its record has reached the fallback topic must not be restored
    // either. The last one is restored after the topic has deleted its record.
    let erase = format!("sizegate claim erase scans 0 {BACKED_UP} --config sizegate.yaml --apply");
    site.terminal.run(&erase, 0);
    let kafka = Kafka::shared(LATEST_KAFKA);
    admin::delete_records(&kafka.bootstrap(), &site.topic.name, LAST + 1);
    let restored = site.repair(&values, true, None);
    assert_eq!(restored, [("missing".to_owned(), BACKED_UP + 1)]);
    for consumer in &consumers {
        let line = consumer.line("the redriven record", |line| line["offset"] == LAST + 1);
        assert_eq!(line["bytes"], 200_000);
    }
}
