//! Follows the section "Restoring lost values" with an S3 server.

use std::collections::BTreeSet;
use std::fs;

use sizegate_test_support::guide::{Guide, Step};
use sizegate_test_support::inspect::make::text;
use sizegate_test_support::{Kafka, LATEST_KAFKA, Program, admin, unique};

use super::Site;
use crate::external::claim::delivery::{assert_held, produce, values};
use crate::external::claim::redeem::sha256;

fn section() -> Step {
    let guide = Guide::read("docs/claim-check.md").part("Restoring lost values");
    guide.steps().remove(0)
}

impl Site {
    /// Restores and redrives every value that the guide's first step lists. `values` are the
    /// application's data, by offset. `earlier` is the start of a repair that left nothing waiting.
    /// Returns the class and the offset of each value.
    pub(super) fn repair(
        &self,
        values: &[Vec<u8>],
        has_expired: bool,
        earlier: Option<&str>,
    ) -> Vec<(String, i64)> {
        let mut step = section();
        let advice =
            "add `--since` to both `redrive` commands, with the time at which that repair started";
        let since = earlier.filter(|_| step.says(advice));
        let [list, upload, redrive] = [(); 3].map(|()| {
            let block = step.take("sh");
            since.map_or(block.clone(), |time| {
                block.replace("--config", &format!("--since {time} --config"))
            })
        });
        let listed = self.terminal.run(&list, 0);
        step.expect("as the file `value`");
        let mut restored = BTreeSet::new();
        for line in listed.lines() {
            let [class, "0", offset, digest, address] = Vec::from_iter(line.split('\t'))[..] else {
                panic!("{listed}");
            };
            let upload = upload.replace("SHA256", digest).replace("ADDRESS", address);
            let offset: usize = offset.parse().unwrap();
            for (value, code) in [(&b"another value"[..], 1), (&values[offset], 0)] {
                fs::write(self.terminal.dir.join("value"), value).unwrap();
                self.terminal.run(&upload, code);
            }
            restored.insert((class.to_owned(), offset as i64));
        }
        self.terminal.run(&redrive, i32::from(has_expired));
        if has_expired {
            step.expect("add `--include-uncertain`");
            let redrive = format!("{} --include-uncertain", redrive.trim_end());
            self.terminal.run(&redrive, 0);
        }
        Vec::from_iter(restored)
    }

    /// Reads this many records with a Java consumer group, and returns their digests.
    fn receive(&self, group: &str, records: usize) -> Vec<String> {
        let output = Program::java("Originals", LATEST_KAFKA)
            .arg("bootstrap", self.replicas[0].bootstrap())
            .arg("topic", &self.topic.name)
            .arg("group", group)
            .arg("records", records)
            .run();
        let lines = output.lines.iter();
        Vec::from_iter(lines.filter_map(|line| Some(line["sha256"].as_str()?.to_owned())))
    }
}

#[test]
fn consumers_wait_for_a_missing_object_and_the_log_names_the_grace_period() {
    let step = section();
    step.expect("older than `claim_check.grace` (10 minutes)");
    step.skip();
    let site = Site::without_fallback_topic(Kafka::shared(LATEST_KAFKA), "10m");
    produce(&site.replicas[0], &site.topic, 0, &values(1, 100_000));
    site.terminal
        .run("rclone delete store:BUCKET/FOLDER --min-size 50k", 0);
    let words = ["class=missing", "claim_check.grace (10m)"];
    assert_held(&site.replicas[0], &site.topic, &words);
}

#[test]
fn a_group_receives_the_values_that_were_compressed_and_uploaded_again() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let site = Site::without_fallback_topic(kafka, "5s");
    let proxy = &site.replicas[0];
    let terminal = &site.terminal;
    let create = Guide::read("docs/claim-check.md").block("--topic scans.claim.missing");
    terminal.run(&create.replace("localhost:9092", &proxy.bootstrap()), 0);
    let fallback = format!("{}.claim.missing", site.topic.name);
    admin::wait_for_changes(&kafka.bootstrap());
    let (retention_ms, _) = admin::topic_config(&kafka.bootstrap(), &fallback, "retention.ms");
    assert_eq!(retention_ms, (30 * 86_400_000_u64).to_string());

    // Each value is the start of one file.
    let json = text(1, 301_000);
    let file = terminal.dir.join("values.json");
    fs::write(&file, &json).unwrap();
    let sizes = [300_000, 300_100, 300_200, 300_300, 300_400];
    let values = sizes.map(|bytes| json[..bytes].to_vec());
    let digests = values.each_ref().map(|value| sha256(value));
    let sent = Program::java("SendSizes", LATEST_KAFKA)
        .arg("bootstrap", proxy.bootstrap())
        .arg("topic", &site.topic.name)
        .arg("p.compression.type", "lz4")
        .arg("file", file.display())
        .arg("values", sizes.map(|bytes| bytes.to_string()).join(","))
        .run();
    assert_eq!(sent.lines_where("ok", true).len(), 5);

    let keys = terminal.run("rclone lsf -R --files-only store:BUCKET/FOLDER", 0);
    let [deleted, altered] = [1, 3].map(|offset| {
        let name = format!("{}.zst", digests[offset]);
        let key = keys.lines().find(|key| key.ends_with(&name)).unwrap();
        format!("store:BUCKET/FOLDER/{key}")
    });
    terminal.run(&format!("rclone deletefile {deleted}"), 0);
    terminal.run(&format!("rclone copyto {altered} object"), 0);
    let mut object = fs::read(terminal.dir.join("object")).unwrap();
    object[1_000] ^= 1;
    fs::write(terminal.dir.join("object"), object).unwrap();
    terminal.run(&format!("rclone copyto --ignore-times object {altered}"), 0);

    let group = unique("group");
    let of = |offset: usize| digests[offset].clone();
    assert_eq!(site.receive(&group, 3), [0, 2, 4].map(of));

    let started = terminal.run("date -u +%FT%T.%3NZ", 0);
    let restored = site.repair(&values, false, None);
    assert_eq!(restored, [("corrupt".into(), 3), ("missing".into(), 1)]);
    assert_eq!(site.receive(&group, 2), [1, 3].map(of));
    assert_eq!(kafka.latest_offset(&site.topic.name, 0), 7);
    for command in ["verify scans", "fallback scans", "retention-check"] {
        terminal.run(
            &format!("sizegate claim {command} --config sizegate.yaml"),
            0,
        );
    }

    // Another value is lost, and is repaired after the topic has deleted the records of the first
    // repair.
    let later = [json[..300_500].to_vec(), "small".into()];
    produce(proxy, &site.topic, 0, &later);
    let lost = sha256(&later[0]);
    terminal.run(
        &format!("rclone delete store:BUCKET/FOLDER --include '{lost}*'"),
        0,
    );
    assert_eq!(site.receive(&group, 1), [sha256(&later[1])]);
    admin::delete_records(&kafka.bootstrap(), &site.topic.name, 9);
    let by_offset = [
        &values[..],
        &[1, 3].map(|offset| values[offset].clone()),
        &later,
    ]
    .concat();
    let restored = site.repair(&by_offset, true, Some(started.trim_end()));
    assert_eq!(restored, [("missing".into(), 7)]);
    assert_eq!(site.receive(&group, 1), [lost]);
    assert_eq!(kafka.latest_offset(&site.topic.name, 0), 10);
    kafka.delete_topic(&fallback);
}
