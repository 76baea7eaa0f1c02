//! Tests `claim gc` and `claim erase` with a second cluster that holds copies of the tickets.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use serde_json::json;
use sizegate_test_support::{Kafka, Record, Sizegate, Topic, admin, ports};

use super::{assert_holds, cluster_id, deploy, send, stored, value};
use crate::external::claim::deployment::{
    Deployment, assert_mentions, claim, cluster, cluster_at, diagnosed,
};
use crate::external::claim::redeem::Folder;

/// A topic with the values 1 to 3, and its copy in a mirror cluster. The copy initially has only
/// the first ticket.
struct Mirrored {
    source: Deployment,
    topic: Topic,
    tickets: Vec<Record>,
    target: &'static Kafka,
    copy: Topic,
    files: Folder,
}

impl Mirrored {
    fn start() -> Self {
        let source = deploy();
        let topic = source.topic("ref", &[]);
        for seed in 1..=3 {
            source.produce(&topic, "key", seed);
        }
        let tickets = (0..3).map(|offset| stored(source.kafka, &topic, offset));
        let tickets: Vec<Record> = tickets.collect();
        let target = super::mirror_cluster();
        let copy = target.create_topic(&format!("east.{}", topic.name), 1, 1, &[]);
        send(&target.bootstrap(), &copy, tickets[0].clone());
        Self {
            source,
            topic,
            tickets,
            target,
            copy,
            files: Folder::new(),
        }
    }

    /// Returns the mirror's `claim_check` section.
    fn trusting(&self) -> String {
        format!(
            "{}  trusted_origins: [{{cluster_id: '{}', topics: ['{}-*'], copied_to: 'east.{{topic}}'}}]\n",
            self.source.claim_check(),
            cluster_id(self.source.kafka),
            self.source.stem
        )
    }

    fn target_yaml(&self) -> String {
        cluster(self.target) + &self.trusting()
    }

    fn write(&self, name: &str, yaml: &str) -> PathBuf {
        let file = self.files.0.join(name);
        fs::write(&file, yaml).unwrap();
        file
    }

    /// Returns the source cluster's configuration, which declares the mirror. `mirror` is the
    /// content of the mirror's `config_file`. With `None`, that setting is omitted.
    fn source_yaml(&self, mirror: Option<&str>) -> String {
        let file = mirror.map(|yaml| self.write("mirror.yaml", yaml));
        let file = file.map(|file| format!(", config_file: '{}'", file.display()));
        format!(
            "{}  mirrors: [{{cluster_id: '{}'{}}}]\n",
            self.source.yaml(),
            cluster_id(self.target),
            file.unwrap_or_default()
        )
    }

    /// Deletes the first two records from the source topic, and backdates all objects.
    fn expire(&self) {
        admin::delete_records(&self.source.kafka.bootstrap(), &self.topic.name, 2);
        self.source.age_by_days(30);
    }
}

#[test]
fn gc_keeps_an_object_while_either_cluster_references_it() {
    let mirrored = Mirrored::start();
    let source = &mirrored.source;
    let copy = &mirrored.copy;
    mirrored.expire();

    // Running `gc` for the mirror cluster never changes the objects under the source cluster's
    // prefix.
    let arguments = ["gc", &copy.name, "--apply", "--gone-topics"];
    let report = claim(&mirrored.target_yaml(), &arguments, 0);
    assert_eq!(report["topics"], json!([]));
    assert_holds(&source.reference, &[1, 2, 3], &[]);

    let yaml = mirrored.source_yaml(Some(&mirrored.target_yaml()));
    assert_eq!(diagnosed(&yaml, "mirrors")[0]["verdict"], "fine");
    assert_eq!(claim(&yaml, &["orphans"], 1)["topics"][0]["orphans"], 1);
    let report = source.collect(&yaml, &[]);
    assert_eq!(
        report["mirrors"][0]["cluster_id"],
        cluster_id(mirrored.target)
    );
    assert_mentions(&report["mirrors"][0]["tickets_read_from"], &copy.name);
    assert_holds(&source.reference, &[1, 3], &[2]);

    // The mirror's proxy redeems the tickets for consumers, but not for `gc`.
    let proxy = Sizegate::start(mirrored.target, &mirrored.trusting());
    assert!(super::read(&proxy.bootstrap(), copy, 0)[0].1.value == Some(value(1)));
    let servers = cluster_at(&proxy.bootstrap());
    let yaml = mirrored.source_yaml(Some(&(servers + &mirrored.trusting())));

    // The second ticket reaches the mirror only after the first `gc` run, so the next run must
    // restore its object.
    send(
        &mirrored.target.bootstrap(),
        copy,
        mirrored.tickets[1].clone(),
    );
    source.collect(&yaml, &[]);
    assert_holds(&source.reference, &[1, 2, 3], &[]);

    // An environment variable overrides only the source cluster's configuration, and not the
    // mirror's `config_file`.
    admin::delete_records(&mirrored.target.bootstrap(), &copy.name, 1);
    source.age_by_days(30);
    let output = Command::new(sizegate_test_support::sizegate::program())
        .args(["claim", "gc", "--apply", "--config"])
        .arg(mirrored.write("source.yaml", &yaml))
        .env(
            "SIZEGATE__CLUSTER__BOOTSTRAP_SERVERS",
            source.kafka.bootstrap(),
        )
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    source.collect(&yaml, &[]);
    assert_holds(&source.reference, &[2, 3], &[]);
}

#[test]
fn gc_deletes_nothing_unless_it_has_read_the_declared_mirror() {
    let mirrored = Mirrored::start();
    let source = &mirrored.source;
    let trusting = mirrored.trusting();
    mirrored.expire();
    let at = |servers: &str| cluster_at(servers) + &trusting;
    let closed = format!("127.0.0.1:{}", ports::free_ports(1));
    let other_cluster = format!("leads to cluster {}", cluster_id(source.kafka));
    for (mirror, expected) in [
        (None, "has no config_file"),
        (Some("clustre: {}".to_owned()), "cannot be used"),
        (Some(cluster(mirrored.target)), "no claim_check section"),
        (
            Some(cluster(mirrored.target) + &source.claim_check()),
            "in claim_check.trusted_origins",
        ),
        (Some(at(&source.kafka.bootstrap())), &other_cluster),
        (Some(at(&closed)), "could not be read"),
    ] {
        let yaml = mirrored.source_yaml(mirror.as_deref());
        let report = claim(&yaml, &["gc", "--apply"], 2);
        assert_mentions(
            &report["doubts"],
            &format!("mirror {}", cluster_id(mirrored.target)),
        );
        assert_mentions(&report["doubts"], expected);
        assert_holds(&source.reference, &[1, 2, 3], &[]);
    }

    // Objects that are already in the trash are not deleted either, and can still be restored.
    source.collect(&source.yaml(), &[]);
    source.age_by_days(30);
    let yaml = mirrored.source_yaml(None);
    claim(&yaml, &["gc", "--apply"], 2);
    claim(&yaml, &["orphans"], 2);
    assert_eq!(diagnosed(&yaml, "mirrors")[0]["verdict"], "warning");
    assert_holds(&source.reference, &[3], &[1, 2]);
    claim(&yaml, &["gc", "--restore", "--apply"], 0);
    assert_holds(&source.reference, &[1, 2, 3], &[]);
}

#[test]
fn erase_names_the_records_in_a_mirror_and_also_works_there() {
    let mirrored = Mirrored::start();
    let topic = &mirrored.topic.name;
    let copy = &mirrored.copy.name;
    let yaml = mirrored.source_yaml(Some(&mirrored.target_yaml()));
    let plan = claim(&yaml, &["erase", topic, "0", "0"], 1);
    let shared = &plan["shared_with"]["first"][0];
    assert_eq!(shared["mirror"], cluster_id(mirrored.target));
    assert_eq!(
        [&shared["topic"], &shared["offset"]],
        [&json!(copy), &json!(0)]
    );
    assert_eq!(plan["unread"], json!([]));

    let unreadable = mirrored.source_yaml(None);
    let erased = claim(&unreadable, &["erase", topic, "0", "1", "--apply"], 0);
    assert_mentions(&erased["unread"], "has no config_file");

    let erased = claim(
        &mirrored.target_yaml(),
        &["erase", copy, "0", "0", "--apply"],
        0,
    );
    assert_mentions(&erased["unread"], "which issued the ticket");
    assert_holds(&mirrored.source.reference, &[3], &[]);
    let counts = &claim(&mirrored.source.yaml(), &["verify", topic], 0)["counts"];
    assert_eq!([&counts["erased"], &counts["sound"]], [2, 1]);
}
