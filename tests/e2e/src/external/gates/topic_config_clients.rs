//! Tests the `config` gate with real admin clients. Each client must show the refusal message, for
//! every type of config request that the client supports.

use std::process::Command;

use sizegate_test_support::programs::java_command_line;
use sizegate_test_support::{Kafka, LATEST_KAFKA, Program, Sizegate, unique};

const RULE: &str = "\
rules:
  - name: bounded
    topics: ['gov-*']
    topic_config: {max_message_bytes: {min: 64KiB, max: 10MiB}}
    remedy: Ask the platform team.
";
const SENTENCE: &str = "max.message.bytes=20,971,520 is 10,485,760 more than the maximum of 10,485,760 set by rule \"bounded\". Ask the \
     platform team.";

#[test]
fn every_client_shows_why_a_config_was_not_set() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let sizegate = Sizegate::start(kafka, RULE);
    let clients = [
        ("Java", Program::java("Configs", LATEST_KAFKA), "create set"),
        (
            "librdkafka",
            Program::python("configs.py").arg("client", "confluent"),
            "create set replace",
        ),
        (
            "kafka-python",
            Program::python("configs.py").arg("client", "kafka-python"),
            "create set replace",
        ),
        ("franz-go", Program::go("franzadmin"), "create set replace"),
        ("sarama", Program::go("saramaadmin"), "create set replace"),
    ];
    for (client, program, verbs) in clients {
        let topic = unique("gov");
        let other = unique("gov");
        let step = |verb: &str, topic: &str, bytes: u32| {
            format!("{verb}:{topic}:max.message.bytes:{bytes}")
        };
        // First create a topic with an allowed value. The later steps alter this topic.
        let mut steps = vec![step("create", &topic, 2_000_000)];
        for verb in verbs.split(' ') {
            let name = if verb == "create" { &other } else { &topic };
            steps.push(step(verb, name, 20_971_520));
            steps.push(step(verb, name, 3_000_000));
        }
        let output = program
            .arg("bootstrap", sizegate.bootstrap())
            .arg("steps", steps.join(","))
            .run();
        assert_eq!(output.lines.len(), steps.len(), "{client}: {output:?}");
        for line in &output.lines {
            let step = line["step"].as_str().unwrap();
            let is_refused = step.ends_with(":20971520");
            assert_eq!(line["ok"], !is_refused, "{client}: {line}");
            if is_refused {
                let shown = line["text"]
                    .as_str()
                    .unwrap_or_default()
                    .replace("\\\"", "\"");
                assert!(shown.contains(SENTENCE), "{client}: {line}");
                assert!(shown.contains("[gate=config "), "{client}: {line}");
            }
        }
    }
}

/// Replays the calls that Terraform's Kafka provider makes.
#[test]
fn the_terraform_provider_shows_the_refusal_on_update_but_only_the_code_on_create() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let sizegate = Sizegate::start(kafka, RULE);
    let topic = unique("gov");
    let other = unique("gov");
    let step = |verb: &str, topic: &str, bytes: u32| {
        format!("terraform-{verb}:{topic}:max.message.bytes:{bytes}")
    };
    let steps = [
        step("create", &topic, 2_000_000),
        step("update", &topic, 3_000_000),
        step("create", &other, 20_971_520),
        step("update", &topic, 20_971_520),
    ];
    let output = Program::go("saramaadmin")
        .arg("bootstrap", sizegate.bootstrap())
        .arg("steps", steps.join(","))
        .run();
    let is_done: Vec<bool> = output.lines.iter().map(|line| line["ok"] == true).collect();
    assert_eq!(is_done, [true, true, false, false], "{output:?}");
    let shown = |at: usize| output.lines[at]["text"].as_str().unwrap_or_default();
    assert_eq!(
        shown(2),
        "kafka server: Request parameters do not satisfy the configured policy"
    );
    assert!(
        shown(3).replace("\\\"", "\"").contains(SENTENCE),
        "{output:?}"
    );
    // The provider does not show the message when it creates a topic, but the message is in
    // sizegate's log.
    sizegate.log_line(&["gate=config", &other, "20,971,520"]);
}

/// Runs the main classes of `kafka-topics.sh` and `kafka-configs.sh`.
#[test]
fn kafkas_own_tools_show_why_a_config_was_not_set() {
    let version = LATEST_KAFKA;
    let kafka = Kafka::shared(version);
    let sizegate = Sizegate::start(kafka, RULE);
    let java = format!("exec {} \"$@\"", java_command_line(version, "tools"));
    let tool = |main: &str, args: &[&str]| {
        let output = Command::new("sh")
            .args(["-c", &java, "java", main])
            .args(["--bootstrap-server", &sizegate.bootstrap()])
            .args(args)
            .output()
            .unwrap();
        let said = [output.stdout, output.stderr].concat();
        (
            output.status.success(),
            String::from_utf8_lossy(&said).into_owned(),
        )
    };
    let topics = "org.apache.kafka.tools.TopicCommand";
    let configs = "org.apache.kafka.tools.ConfigCommand";
    let topic = unique("gov");
    let create = |bytes: &str| {
        tool(
            topics,
            &[
                "--create",
                "--topic",
                &topic,
                "--config",
                &format!("max.message.bytes={bytes}"),
            ],
        )
    };
    let (is_done, said) = create("20971520");
    assert!(!is_done && said.contains(SENTENCE), "{said}");
    let (is_done, said) = create("2000000");
    assert!(is_done, "{said}");
    let alter = |more: &str| {
        tool(
            configs,
            &[
                "--alter",
                "--entity-type",
                "topics",
                "--entity-name",
                &topic,
                "--add-config",
                more,
            ],
        )
    };
    let (is_done, said) = alter("max.message.bytes=20971520");
    assert!(!is_done && said.contains(SENTENCE), "{said}");
    let (is_done, said) = alter("max.message.bytes=3000000,retention.ms=60000");
    assert!(is_done, "{said}");
    let (is_done, said) = tool(
        configs,
        &[
            "--alter",
            "--entity-type",
            "topics",
            "--entity-name",
            &topic,
            "--delete-config",
            "max.message.bytes",
        ],
    );
    assert!(is_done, "{said}");
}
