//! Tests the rollout guide by running the commands and configuration examples in it.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use sizegate_test_support::guide::Guide;
use sizegate_test_support::process::new_dir;
use sizegate_test_support::sizegate::program;
use sizegate_test_support::stores::Store;
use sizegate_test_support::{
    Connection, Kafka, KafkaOptions, LATEST_KAFKA, Part, Record, Sizegate, Topic, batch, eventually,
};

use crate::suggest::stdout;
use crate::trust::claim_check;

fn guide() -> Guide {
    Guide::read("docs/rollout.md")
}

fn block(words: &str) -> String {
    guide().block(words)
}

/// Returns the guide's rule for one topic, after the reader has enforced it.
pub fn enforced_rule() -> String {
    block("remedy:").replace("    action: observe\n", "")
}

fn family() -> String {
    Guide::read("docs/families.md").block("families:")
}

fn shell(dir: &Path, script: &str) -> Output {
    let script = format!("sizegate() {{ \"$0\" \"$@\"; }}\n{script}");
    Command::new("sh")
        .args(["-c", &script, program()])
        .current_dir(dir)
        .output()
        .unwrap()
}

/// Sends records of up to 100 kB to the main topic. Also sends small records with a stack trace to
/// the retry and dead-letter topics.
fn send_traffic(sizegate: &Sizegate, [main, retry, dead_letter]: &[Topic; 3]) {
    let mut connection = Connection::open(sizegate.bootstrap());
    for index in 0..=100 {
        let failed =
            || batch([Record::filled(500).header("stacktrace", "at ".repeat(1_000))]).build();
        let original = batch([Record::filled(1_000 * index)]).build();
        let parts = [
            Part::new(main, original),
            Part::new(retry, failed()),
            Part::new(dead_letter, failed()),
        ];
        for response in connection.produce(9, -1, &parts) {
            assert_eq!(response.code, 0, "{response:?}");
        }
    }
}

#[test]
fn the_observed_traffic_passes_in_full_after_enforcing() {
    // The guide uses `scan`. The reference offers `suggest` too, which needs every record measured.
    for (source, inspection) in [
        (block("sizegate scan orders"), ""),
        (
            "sizegate suggest --from http://localhost:9644".to_owned(),
            "inspection: {decode: always}\n",
        ),
    ] {
        // Use a dedicated cluster, because `check` reports on all topics.
        let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default());
        let main = kafka.create_topic("orders", 1, 1, &[]);
        let dir = new_dir("rollout");
        let file = dir.join("sizegate.yaml");
        let observing = block("cluster:").replace("localhost:9092", &kafka.bootstrap())
            + &block("mode: observe");
        fs::write(&file, &observing).unwrap();
        let checked = shell(&dir, &block("--cluster"));
        guide().assert_shows("--cluster", &String::from_utf8_lossy(&checked.stdout));
        let member = |name| kafka.create_topic(name, 1, 1, &[]);
        let topics = [main.clone(), member("orders-retry"), member("orders-dlt")];
        let families = family();
        fs::write(&file, format!("{observing}{inspection}{families}")).unwrap();
        let sizegate = Sizegate::builder(&kafka.bootstrap())
            .file(file.to_str().unwrap())
            .start();
        send_traffic(&sizegate, &topics);
        let follow = |command: &str| {
            // Remove `--last`, because this test's records have a fixed timestamp.
            let command = command
                .replace(" --last 7d", "")
                .replace("localhost:9644", &sizegate.admin().to_string());
            let bind = format!("export SIZEGATE__LISTENER__BIND={}", sizegate.bootstrap());
            stdout(&shell(&dir, &format!("{bind}\n{command}")))
        };

        let suggested = follow(&source);
        let rules = &suggested[suggested.find("\nrules:").unwrap()..];
        assert_eq!(rules.matches(" record_bytes: ").count(), 1, "{suggested}");
        let enforce = |rules: &str| {
            let config = format!("{observing}{rules}{families}");
            fs::write(&file, &config).unwrap();
            let aligned = stdout(&shell(&dir, "sizegate align --config sizegate.yaml"));
            assert!(aligned.contains("All families are aligned"), "{aligned}");
            fs::write(&file, config.replace("mode: observe", "mode: enforce")).unwrap();
        };
        enforce(rules);

        let mut connection = Connection::open(sizegate.bootstrap());
        let mut code = |topic, record| {
            connection.produce(9, -1, &[Part::new(topic, batch([record]).build())])[0].code
        };
        eventually(Duration::from_mins(1), "the rules are enforced", || {
            (code(&main, Record::filled(300_000)) == 10).then_some(())
        });
        send_traffic(&sizegate, &topics);
        // The observed traffic had no retry of the largest record. The members must still accept
        // that record with a stack trace, in case a consumer fails to process it.
        for member in &topics[1..] {
            assert_eq!(
                code(
                    member,
                    Record::filled(100_000).header("stacktrace", "x".repeat(60_000))
                ),
                0
            );
        }

        enforce(&enforced_rule());
        eventually(
            Duration::from_mins(1),
            "the guide's rule is enforced",
            || (code(&main, Record::filled(150_000)) == 10).then_some(()),
        );
        // The main topic may hold larger records from before the rule existed. A consumer can still
        // fail to process one, so the dead-letter topic must accept it.
        assert_eq!(code(&topics[2], Record::filled(250_000)), 0);
        let shown = guide()
            .replace("972,800", "131,072")
            .replace("972,801", "131,073");
        shown.assert_shows("sizegate probe", &follow(&block("sizegate probe")));
    }
}

#[test]
fn a_members_rule_below_the_headroom_is_an_error_and_does_not_stop_the_main_topic() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let main = kafka.topic("rollout", 1, &[]);
    let member = kafka
        .create_topic(&format!("{}-dlt", main.name), 1, 1, &[])
        .name;
    let rule =
        format!("rules: [{{name: dlt, topics: [{member}], limits: {{record_bytes: 64KiB}}}}]\n");
    let sizegate = Sizegate::start(kafka, &(rule + &family().replace("orders", &main.name)));
    sizegate.log_line(&[
        "level=error",
        &member,
        "record limit of 65,536 leaves nothing",
    ]);
    let parts = [Part::new(&main, batch([Record::filled(500)]).build())];
    assert_eq!(
        Connection::open(sizegate.bootstrap()).produce(9, -1, &parts)[0].code,
        0
    );
}

#[test]
fn observe_mode_does_not_promise_to_offload_oversized_headers() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let topic = kafka.topic("rollout", 1, &[]);
    let rule =
        "rules: [{name: all, topics: ['*'], limits: {record_bytes: 128KiB}, action: offload}]";
    let record = Record::filled(10).header("trace", "x".repeat(200_000));
    let parts = [Part::new(&topic, batch([record]).build())];
    for (mode, code, verb) in [("observe", 0, "would refuse"), ("enforce", 10, "refused")] {
        let sizegate = Sizegate::start(
            kafka,
            &format!("mode: {mode}\n{}{rule}", claim_check(&store)),
        );
        assert_eq!(
            Connection::open(sizegate.bootstrap()).produce(9, -1, &parts)[0].code,
            code
        );
        sizegate.log_line(&[&format!("sizegate {verb}"), &topic.name]);
    }
}

#[test]
fn the_ci_recipe_fails_only_for_a_bad_policy_without_secrets_or_a_broker() {
    let dir = new_dir("recipe");
    let closed = sizegate_test_support::ports::free_ports(1);
    let login = "{sasl: {mechanism: PLAIN, username: sizegate, password_file: absent-password}}";
    let cluster =
        format!("cluster: {{bootstrap_servers: ['127.0.0.1:{closed}'], admin: {login}}}\n");
    fs::write(dir.join("sizegate.yaml"), &cluster).unwrap();
    let commit = "git init -q && git add . && git -c user.name=test -c user.email=test@example.com commit -qm first";
    stdout(&shell(
        &dir,
        &format!("{commit} && git update-ref refs/remotes/origin/main HEAD"),
    ));
    for (limit, code) in [("128KiB", 0), ("64KiB", 1), ("512KiB", 1), ("large", 64)] {
        let rules = enforced_rule().replace("128KiB", limit);
        fs::write(
            dir.join("sizegate.yaml"),
            format!("{cluster}{rules}{}", family()),
        )
        .unwrap();
        let output = shell(
            &dir,
            &Guide::read("docs/reference/rules.md").block("--no-secrets"),
        );
        assert_eq!(output.status.code(), Some(code), "{limit}: {output:?}");
    }
}
