//! Tests that a family member accepts any record that its main topic holds. If a record exceeds a
//! limit that the member inherits, sizegate reports the violation but does not refuse the record.

use std::process::Output;

use serde_json::{Value, json};
use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::admin::fetch_stored;
use sizegate_test_support::fixtures::tickets::values;
use sizegate_test_support::stores::Store;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, LATEST_KAFKA, Part, Record, Sizegate, Topic, batch, eventually,
};

use crate::trust::claim_check;

/// A main topic, its dead-letter topic and a proxy.
struct Family {
    main: Topic,
    dlt: Topic,
    sizegate: Sizegate,
    yaml: String,
}

fn kafka() -> &'static Kafka {
    Kafka::shared(LATEST_KAFKA)
}

impl Family {
    /// Starts a proxy with these settings, in which `MAIN` stands for the main topic's name.
    fn start(settings: &str) -> Self {
        let main = kafka().topic("exempt", 1, &[]);
        let dlt = kafka().create_topic(&format!("{}-dlt", main.name), 1, 1, &[]);
        let yaml = format!(
            "{settings}\nfamilies: {{detect: false, members: [{{main: MAIN, dead_letter: [MAIN-dlt]}}]}}\n"
        );
        let yaml = yaml.replace("MAIN", &main.name);
        let sizegate = Sizegate::start(kafka(), &yaml);
        eventually(HANG_TIMEOUT, "the family is known", || {
            sizegate.json("/api/v1/families")["families"][0]["members"][0]["aligned"].as_bool()
        });
        Self {
            main,
            dlt,
            sizegate,
            yaml,
        }
    }

    fn send(&self, topic: &Topic, record: Record, codec: Codec) -> i16 {
        let part = Part::new(topic, batch([record]).codec(codec).build());
        Connection::open(self.sizegate.node(1)).produce(9, -1, &[part])[0].code
    }

    fn run(&self, args: &[&str]) -> Output {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("sizegate.yaml");
        let cluster = format!(
            "cluster: {{bootstrap_servers: ['{}']}}\n",
            kafka().bootstrap()
        );
        std::fs::write(&file, cluster + &self.yaml).unwrap();
        let mut command = std::process::Command::new(sizegate_test_support::sizegate::program());
        command
            .args(args)
            .arg("--config")
            .arg(&file)
            .env("SIZEGATE__LISTENER__BIND", self.sizegate.bootstrap())
            .output()
            .unwrap()
    }

    fn json(&self, args: &[&str]) -> Value {
        let output = self.run(&[args, &["--output", "json"]].concat());
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"))
    }
}

#[test]
fn a_members_report_advises_no_change_and_neither_does_its_explanation() {
    let family = Family::start(
        "rules: [{name: r, topics: [MAIN], limits: {record_bytes: 64KiB}, remedy: Upload the attachment.}]",
    );
    let report = |topic, code| {
        assert_eq!(
            family.send(topic, Record::filled(196_000), Codec::None),
            code
        );
        family.sizegate.json("/api/v1/refusals")["refusals"][0]["text"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    assert!(report(&family.main, 10).contains(" Upload the attachment. ["));
    let text = report(&family.dlt, 0);
    assert!(
        text.starts_with("sizegate would refuse ") && text.contains(" no change is needed. ["),
        "{text}"
    );
    let explained = String::from_utf8(family.run(&["explain", "--error", &text]).stdout).unwrap();
    assert!(
        explained.contains("accepts the record") && !explained.contains("record_bytes:"),
        "{explained}"
    );
}

#[test]
fn an_inherited_limit_is_reported_and_the_topics_own_limit_is_enforced() {
    for settings in [
        "limits: {record_bytes: 128KiB}",
        "rules: [{name: r, topics: [MAIN], limits: {record_bytes: 128KiB}}]",
        "rules: [{name: r, topics: ['MAIN*'], limits: {record_bytes: 128KiB}, action: divert}]",
    ] {
        let family = Family::start(settings);
        let Family {
            main,
            dlt,
            sizegate,
            ..
        } = &family;
        assert_eq!(
            family.send(main, Record::filled(200_000), Codec::None),
            10,
            "{settings}"
        );
        for codec in [Codec::None, Codec::Lz4] {
            assert_eq!(
                family.send(dlt, Record::filled(200_000), codec),
                0,
                "{settings}"
            );
        }
        assert_eq!(kafka().latest_offset(&dlt.name, 0), 2);
        let observed = [
            ("topic", &*dlt.name),
            ("gate", "record"),
            ("action", "observe"),
        ];
        assert_eq!(sizegate.metrics().sum("violations_total", &observed), 2.0);
        let report = &sizegate.json("/api/v1/refusals")["refusals"][0];
        assert_eq!(
            (&report["topic"], &report["action"]),
            (&json!(dlt.name), &json!("observe"))
        );
        assert!(
            report["text"]
                .as_str()
                .unwrap()
                .contains("no change is needed"),
            "{report}"
        );
        assert_eq!(family.send(dlt, Record::filled(1_100_000), Codec::None), 10);
        assert_eq!(kafka().latest_offset(&dlt.name, 0), 2);
    }
}

#[test]
fn the_ratio_gate_still_applies_to_a_member() {
    let family = Family::start("limits: {record_bytes: 128KiB, ratio: 20}");
    assert_eq!(
        family.send(&family.dlt, Record::filled(5_000_000), Codec::Zstd),
        10
    );
}

#[test]
fn a_rule_for_one_client_applies_in_a_family() {
    let rules = |client_id| {
        format!(
            "rules: [{{name: migrator, topics: [MAIN], clients: {{client_ids: ['{client_id}']}}, limits: {{record_bytes: 800KiB}}}}, \
             {{name: r, topics: [MAIN], limits: {{record_bytes: 128KiB}}}}]"
        )
    };
    for (client_id, code) in [("*", 0), ("another", 10)] {
        let family = Family::start(&rules(client_id));
        assert_eq!(
            family.send(&family.main, Record::filled(500_000), Codec::None),
            code
        );
        assert_eq!(
            family.send(&family.dlt, Record::filled(500_000), Codec::None),
            0
        );
    }
}

#[test]
fn a_member_offloads_as_its_main_topic_does_and_keeps_what_offloading_cannot_fix() {
    let store = Store::folder();
    let rules =
        "rules: [{name: r, topics: [MAIN], limits: {record_bytes: 16KiB}, action: offload}]";
    let family = Family::start(&format!("{}{rules}", claim_check(&store)));
    let large_key = || Record::filled(10).key(vec![b'k'; 200_000]);
    assert_eq!(family.send(&family.main, large_key(), Codec::None), 10);
    assert_eq!(family.send(&family.dlt, large_key(), Codec::None), 0);
    assert_eq!(
        family.send(&family.dlt, Record::filled(200_000), Codec::None),
        0
    );
    let sizes = |bootstrap: &str| {
        Vec::from_iter(
            values(&fetch_stored(bootstrap, &family.dlt.name, 0, 16 << 20))
                .iter()
                .map(|it| it.len()),
        )
    };
    assert_eq!(sizes(&family.sizegate.bootstrap()), [10, 200_000]);
    assert!(
        sizes(&kafka().bootstrap())[1] < 1_000,
        "the broker must store a ticket"
    );
}

#[test]
fn the_commands_agree_with_the_proxy() {
    let family =
        Family::start("rules: [{name: r, topics: [MAIN], limits: {record_bytes: 128KiB}}]");
    let dlt = &*family.dlt.name;
    for _ in 0..100 {
        assert_eq!(
            family.send(&family.dlt, Record::filled(200_000), Codec::Lz4),
            0
        );
    }
    assert_eq!(
        family.json(&["check", "--cluster"])["exempt_topics"],
        json!([dlt])
    );
    assert!(family.run(&["align"]).status.success());
    let explained = family.run(&["explain", dlt, "--value-bytes", "200000"]);
    let text = String::from_utf8_lossy(&explained.stdout).replace('\n', " ");
    assert!(
        explained.status.success() && text.contains("no change is needed"),
        "{text}"
    );
    let scanned = family.run(&["scan", dlt]);
    let text = String::from_utf8_lossy(&scanned.stdout);
    assert!(
        scanned.status.success()
            && text.contains("nothing would be refused")
            && !text.contains("- name:"),
        "{text}"
    );
    let probed = family.run(&["probe", "--like", dlt]);
    let text = String::from_utf8_lossy(&probed.stdout);
    assert!(
        probed.status.success() && !text.contains("gate record"),
        "{probed:?}"
    );
}
