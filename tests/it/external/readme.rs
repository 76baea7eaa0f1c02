//! Tests that the commands of the README and the guides work against a real broker, and print what
//! the pages show.

use std::path::Path;
use std::process::Command;

use sizegate_test_support::command::shell;
use sizegate_test_support::guide::{Guide, is_abridged};
use sizegate_test_support::kafka::{SCRAM_256_USER, SCRAM_512_USER};
use sizegate_test_support::process::{Supervised, new_dir};
use sizegate_test_support::sizegate::program;
use sizegate_test_support::{
    HANG_TIMEOUT, Kafka, KafkaOptions, LATEST_KAFKA, Sizegate, eventually, http, ports, programs,
};

use crate::readme::document;

/// The addresses in the guide, which the test replaces with its own.
const KAFKA: &str = "localhost:9092";
const SIZEGATE: &str = "localhost:19092";
/// The quick start's record, sent with the other clients that the README mentions.
const OTHER_CLIENTS: [&str; 2] = [
    r"head -c 100000 /dev/zero | tr '\0' x | kcat -P -b localhost:19092 -t quickstart",
    r#"python3 -c "from kafka import KafkaProducer as P; P(bootstrap_servers='localhost:19092').send('quickstart', b'x' * 100000).get(60)""#,
];

/// Returns the lines of the README's first shell block that contains `word`.
fn quick_start(word: &str) -> Vec<String> {
    let blocks = document("README.md").blocks("sh");
    let block = blocks.iter().find(|block| block.contains(word));
    let block = block.unwrap_or_else(|| panic!("the README shows no {word}"));
    block.lines().map(str::to_owned).collect()
}

/// Starts sizegate with the README's command, but on other ports. Returns the process and its admin
/// address.
fn started_as_shown(kafka: &Kafka, first_port: u16) -> (Supervised, std::net::SocketAddr) {
    let lines = quick_start("sizegate run --bootstrap-servers");
    let line = lines.last().unwrap();
    let line = line
        .replace(" sizegate ", &format!(" {} ", program()))
        .replace(KAFKA, &kafka.bootstrap());
    let admin = format!("127.0.0.1:{}", first_port + 11);
    let mut command = Command::new("bash");
    command.args(["-c", &format!("exec env {line}")]).envs([
        (
            "SIZEGATE__LISTENER__BIND",
            format!("127.0.0.1:{first_port}"),
        ),
        ("SIZEGATE__ADMIN__BIND", admin.clone()),
    ]);
    let admin = admin.parse().unwrap();
    let sizegate = Supervised::spawn(&command, &new_dir("quick-start"));
    eventually(HANG_TIMEOUT, "the quick start's sizegate is ready", || {
        assert!(sizegate.is_running(), "{}", sizegate.output_tail());
        matches!(http::get(admin, "/readyz"), Ok((200, _))).then_some(())
    });
    (sizegate, admin)
}

/// Runs a line of the guide, and returns its stdout and stderr.
fn what_it_prints(line: &str) -> String {
    let output = shell(line).output().unwrap();
    // Only the command that creates the topic may succeed. A producer that exits with 0 has not
    // waited for the refusal, so it would print the error only by chance.
    assert_eq!(
        output.status.success(),
        line.contains("--create"),
        "{line}: {output:?}"
    );
    let both = [output.stdout, output.stderr].concat();
    String::from_utf8_lossy(&both).into_owned()
}

#[test]
fn each_client_of_the_quick_start_is_refused_by_sizegate_at_its_default_settings() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let first_port = ports::free_ports(12);
    let (sizegate, admin) = started_as_shown(kafka, first_port);
    let log = sizegate.stdout() + &sizegate.stderr();
    let said = log.lines().find(|line| line.contains("is listening"));
    for words in [
        "mode=enforce".to_owned(),
        format!("brokers={}", kafka.bootstrap()),
        "rules=0".to_owned(),
        format!("page=http://{admin}/"),
    ] {
        assert!(said.unwrap_or_default().contains(&words), "{words}: {log}");
    }

    let mut lines = quick_start("kafka-console-producer.sh");
    lines.extend(OTHER_CLIENTS.map(str::to_owned));
    assert_eq!(lines.len(), 4, "{lines:?}");
    for (refused, line) in lines.iter().enumerate() {
        assert!(line.contains(SIZEGATE), "{line}");
        let printed = what_it_prints(&line.replace(SIZEGATE, &format!("localhost:{first_port}")));
        let shown = match line {
            line if line.contains("--create") => "Created topic quickstart.",
            line if line.contains("kcat") => "Broker: Message size too large",
            _ => "sizegate refused quickstart-0: ",
        };
        assert!(printed.contains(shown), "{line}\n{printed}");
        if shown.starts_with("sizegate") {
            let message = "… record 1 of 1 is 100,011 bytes, 34,475 more than the record limit of 65,536 set by the \
                           configuration's limits. …";
            assert!(is_abridged(message, &printed), "{line}\n{printed}");
        }
        if line.contains("kafka-console-producer.sh") {
            Guide::read("README.md").assert_shows("kafka-console-producer.sh", &printed);
        }
        let (_, refusals) = http::get(admin, "/api/v1/refusals?topic=quickstart").unwrap();
        let refusals: serde_json::Value = serde_json::from_str(&refusals).unwrap();
        let refusals = refusals["refusals"]
            .as_array()
            .unwrap_or_else(|| panic!("{refusals}"));
        // The console producer resends after 1.5 s without a response, so on a busy machine its
        // record can be refused twice.
        let by_console = refusals
            .iter()
            .filter(|one| one["client_id"] == "console-producer");
        let resent = by_console.count().saturating_sub(1);
        assert_eq!(refusals.len() - resent, refused, "{line}: {refusals:?}");
        assert!(
            refusals.iter().all(|one| one["refused_by"] == "sizegate"),
            "{refusals:?}"
        );
    }
    assert_eq!(kafka.latest_offset("quickstart", 0), 0, "nothing is stored");
}

/// Runs commands that must exit with `code`, and returns their standard output.
fn printed_by(script: &str, dir: &Path, code: i32) -> String {
    let output = shell(script).current_dir(dir).output().unwrap();
    assert_eq!(output.status.code(), Some(code), "{script}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn the_readme_shows_the_real_output_of_the_demo() {
    let demo = format!("COLUMNS=100 SIZEGATE_BIN='{}' make demo", program());
    let output = printed_by(&demo, programs::repo(), 0);
    Guide::read("README.md").assert_shows("make demo", &output);
}

#[test]
fn the_guide_to_errors_shows_the_real_explanation() {
    let dir = new_dir("explain");
    let guide = Guide::read("docs/explain.md");
    let output = shell(&guide.block("--error")).current_dir(dir).output();
    guide.assert_shows(
        "--error",
        &String::from_utf8(output.unwrap().stdout).unwrap(),
    );
}

#[test]
fn the_guide_to_tls_and_scram_works_and_its_certificate_prevents_direct_access() {
    let guide = Guide::read("docs/secured-cluster.md");
    let security = Guide::read("docs/security.md");
    let required = security
        .block("listener.name")
        .trim()
        .replace("clients", "sasltls");
    let (key, value) = required.split_once('=').unwrap();
    for requires_certificate in [false, true] {
        let options = KafkaOptions {
            sasl: true,
            tls: true,
            ..KafkaOptions::default()
        };
        let kafka = Kafka::start(
            LATEST_KAFKA,
            if requires_certificate {
                options.property(key, value)
            } else {
                options
            },
        );
        kafka.create_topic("orders", 1, 1, &[]);
        let dir = new_dir("secured");
        let certs = kafka.certs();
        let files = [
            ("ca.crt", certs.ca()),
            ("tls.crt", certs.cert("server")),
            ("tls.key", certs.key("server")),
            ("client.crt", certs.cert("client")),
            ("client.key", certs.key("client")),
        ];
        for (name, file) in files {
            std::fs::copy(file, dir.join(name)).unwrap();
        }
        std::fs::write(dir.join("password"), SCRAM_512_USER.1).unwrap();
        let local = |text: &str| {
            text.replace("/run/secrets", dir.to_str().unwrap())
                .replace("localhost:9094", &kafka.sasl_tls_bootstrap())
                .replace(
                    "username: sizegate",
                    &format!("username: {}", SCRAM_512_USER.0),
                )
                .replace("checkout", SCRAM_256_USER.0)
                .replace("PASSWORD", SCRAM_256_USER.1)
        };
        let mut config = guide.block("admin:");
        if requires_certificate {
            config = security.block("client.crt") + &config[config.find("listener:").unwrap()..];
        }
        let file = dir.join("sizegate.yaml");
        std::fs::write(&file, local(&config)).unwrap();
        guide.assert_shows("--cluster", &printed_by(&guide.block("--cluster"), &dir, 0));
        let sizegate = Sizegate::builder(&kafka.sasl_tls_bootstrap())
            .file(file.to_str().unwrap())
            .start();
        std::fs::write(
            dir.join("client.properties"),
            local(&guide.block("security.protocol")),
        )
        .unwrap();
        let send = |bootstrap: &str, flags: &str| {
            let script = guide
                .block("--sync")
                .replace("localhost:9644", &sizegate.admin().to_string());
            printed_by(
                &format!(
                    "set +e; exec 2>&1\n{}",
                    script.replace(SIZEGATE, &format!("{bootstrap} {flags}"))
                ),
                &dir,
                0,
            )
        };
        guide.assert_shows(
            "--sync",
            &send(&sizegate.bootstrap(), "").replace(SCRAM_256_USER.0, "checkout"),
        );
        // Shorten the timeout, because a producer that the broker rejects waits for a minute by
        // default.
        let flags = if requires_certificate {
            "--max-block-ms 10000"
        } else {
            ""
        };
        send(&kafka.sasl_tls_bootstrap(), flags);
        assert_eq!(
            kafka.latest_offset("orders", 0),
            if requires_certificate { 0 } else { 1 }
        );
        // The `sizegate probe` command in the rollout guide must also work with this configuration.
        let probe = Guide::read("docs/rollout.md").block("sizegate probe");
        let bind = format!(
            "export SIZEGATE__LISTENER__BIND={}; exec 2>&1",
            sizegate.bootstrap()
        );
        let probed = printed_by(&format!("{bind}\n{probe}"), &dir, 0);
        assert!(probed.contains("refused by sizegate"), "{probed}");
        let foreign = format!("{bind}\n{} --ca-file client.crt", probe.trim());
        let blamed = printed_by(&foreign, &dir, 2);
        assert!(
            blamed.contains("sizegate's certificate") && blamed.contains("--ca-file"),
            "{blamed}"
        );
    }
}
