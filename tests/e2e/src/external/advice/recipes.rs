//! Runs the rollout guide's recipes for lowering a limit and for a report of violations, and checks
//! their answers against the traffic.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use sizegate_test_support::command::shell;
use sizegate_test_support::guide::{Guide, is_abridged};
use sizegate_test_support::process::new_dir;
use sizegate_test_support::programs::script;
use sizegate_test_support::{
    Connection, Kafka, KafkaOptions, LATEST_KAFKA, Part, Record, Sizegate, Topic, batch,
    eventually, http,
};

/// A proxy that enforces the guide's rule, and the directory with its file.
struct Site {
    sizegate: Sizegate,
    dir: PathBuf,
    kafka: Kafka,
}

fn guide() -> Guide {
    Guide::read("docs/rollout.md")
}

impl Site {
    /// Starts a cluster of its own, because the guide's topics have fixed names.
    fn start(more_yaml: &str) -> (Self, [Topic; 2]) {
        let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default());
        let dir = new_dir("recipes");
        kafka.create_topic("sizegate-refusals", 3, 1, &[]);
        let topics = ["orders", "payments"].map(|name| kafka.create_topic(name, 1, 1, &[]));
        let cluster = guide()
            .block("cluster:")
            .replace("localhost:9092", &kafka.bootstrap());
        let file = dir.join("sizegate.yaml");
        fs::write(
            &file,
            cluster + &super::rollout::enforced_rule() + more_yaml,
        )
        .unwrap();
        let sizegate = Sizegate::builder(&kafka.bootstrap())
            .file(file.to_str().unwrap())
            .start();
        (
            Self {
                sizegate,
                dir,
                kafka,
            },
            topics,
        )
    }

    /// Sends a value `times` times, and asserts the error code.
    fn send(&self, client_id: &str, topic: &Topic, value_bytes: usize, times: usize, code: i16) {
        let mut connection = Connection::open(self.sizegate.node(1).as_str());
        connection.client_id = Some(client_id.into());
        let now_ms = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap()
            .as_millis() as i64;
        for seed in 0..times {
            let records = batch([Record::random(value_bytes, seed as u64)]).base_timestamp(now_ms);
            assert_eq!(
                connection.produce(9, 1, &[Part::new(topic, records.build())])[0].code,
                code
            );
        }
    }

    /// Runs the guide's block that has these words. Returns its exit code and its output.
    fn run(&self, words: &str) -> (i32, String) {
        let jq = script("install/debian.sh", &["jq"]);
        let block = guide()
            .block(words)
            .replace("localhost:9092", &self.kafka.bootstrap())
            .replace("localhost:9644", &self.sizegate.admin().to_string());
        let script = format!("PATH={}:$PATH\n{block}", jq.parent().unwrap().display());
        let output = shell(&script)
            .env("no_proxy", "*")
            .current_dir(&self.dir)
            .output()
            .unwrap();
        eprintln!("{}", String::from_utf8_lossy(&output.stderr));
        (
            output.status.code().unwrap(),
            String::from_utf8(output.stdout).unwrap(),
        )
    }
}

#[test]
fn a_lower_limit_is_tried_while_the_old_one_stays_enforced() {
    let (site, [orders, _]) = Site::start("");
    site.send("billing", &orders, 30_000, 5, 0);
    assert_eq!(site.run("> proposed.yaml").0, 0);
    site.send("checkout", &orders, 100_000, 3, 0);
    let (code, scanned) = site.run("> proposed.yaml");
    assert!(code == 1 && scanned.contains("100,011"), "{scanned}");
    guide().assert_shows(".senders[]", &site.run(".senders[]").1);
    let (code, review) = site.run("review.json");
    assert_eq!(code, 1);
    guide().assert_shows("review.json", &review);
    site.send("checkout", &orders, 100_000, 1, 0);
    site.send("checkout", &orders, 140_000, 1, 10);

    let proposed = site.dir.join("proposed.yaml");
    let lowered = fs::read_to_string(&proposed).unwrap();
    for (limit, code) in [("128KiB", 0), ("256KiB", 0), ("large", 64)] {
        fs::write(&proposed, lowered.replace("64KiB", limit)).unwrap();
        assert_eq!(site.run("review.json"), (code, String::new()), "{limit}");
    }
}

#[test]
fn observing_the_lower_limit_finds_the_senders_that_a_full_list_omits() {
    let (site, [orders, _]) = Site::start("");
    let clients = ["a", "b", "c", "d", "e", "f", "g", "h"];
    let send = || {
        for (index, client) in clients.iter().enumerate() {
            site.send(client, &orders, 100_000 - 1_000 * index, 1, 0);
        }
    };
    send();
    let step = guide().part("Lowering a limit").steps().remove(0);
    step.expect("The list has five clients at most");
    let (_, senders) = site.run(".senders[]");
    let listed = senders.lines().map(|line| line.split('\t').next().unwrap());
    assert_eq!(Vec::from_iter(listed), clients[..5]);

    step.expect("deploy the copy with `action: observe`");
    assert_eq!(site.run("> proposed.yaml").0, 1);
    step.skip();
    let proposed = site.dir.join("proposed.yaml");
    let observing = fs::read_to_string(&proposed).unwrap() + "    action: observe\n";
    fs::write(&proposed, observing).unwrap();
    fs::rename(proposed, site.dir.join("sizegate.yaml")).unwrap();
    eventually(Duration::from_mins(1), "the file is reloaded", || {
        let metrics = site.sizegate.metrics();
        let reloads = metrics.sum("config_reloads_total", &[("result", "success")]);
        (reloads > 0.0).then_some(())
    });
    send();
    let (_, refusals) = http::get(site.sizegate.admin(), "/api/v1/refusals").unwrap();
    for client in clients {
        let field = format!(r#""client_id":"{client}""#);
        assert!(refusals.contains(&field), "{client}: {refusals}");
    }
}

#[test]
fn the_report_of_violations_counts_a_summarised_burst() {
    let (site, [orders, payments]) = Site::start(&guide().block("refusals: {topic"));
    site.send("checkout", &orders, 140_000, 150, 10);
    site.send("billing", &orders, 140_000, 3, 10);
    site.send("billing", &orders, 1_000, 7, 0);
    site.send("billing", &payments, 1_100_000, 2, 10);
    let expected = "150 orders orders checkout reject 3 orders orders billing reject 2 - payments billing reject";
    let report = eventually(Duration::from_mins(3), "the summary is written", || {
        std::thread::sleep(Duration::from_secs(2));
        Some(site.run("reduce inputs").1).filter(|report| report.starts_with("150\t"))
    });
    assert!(is_abridged(expected, &report), "{report}");
    guide().assert_shows("reduce inputs", &report);
}
