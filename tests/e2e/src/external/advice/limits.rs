//! Tests `suggest` and `probe` with real clients. The suggested limits must accept the existing
//! traffic, and `probe --like` must not write to the real topic.

use std::io::Write as _;
use std::process::{Command, Stdio};

use serde_json::Value;
use sizegate_test_support::command::CommandOutput;
use sizegate_test_support::programs::{Output, java_command_line};
use sizegate_test_support::sizegate::program;
use sizegate_test_support::{
    HANG_TIMEOUT, Kafka, LATEST_KAFKA, Program, Sizegate, Topic, admin, command, eventually,
};

const SMALL_RECORDS: usize = 2_000;
const LARGE_VALUES: [usize; 6] = [400_000, 700_000, 460_000, 640_000, 520_000, 580_000];

/// Returns whether each record that `produce.py` sent was stored.
fn outcomes(output: &Output) -> Vec<bool> {
    output
        .lines
        .iter()
        .filter_map(|line| line["ok"].as_bool())
        .collect()
}

/// Sends 2,000 values of 300 bytes with six large ones among them, and returns how many were
/// refused.
fn send_mix(sizegate: &Sizegate, topic: &Topic, options: &[(&str, &str)]) -> usize {
    let mut sizes = vec![300; SMALL_RECORDS];
    for (nth, large) in LARGE_VALUES.into_iter().enumerate() {
        sizes.insert(1_000 + nth * 150, large);
    }
    let values: Vec<String> = sizes.iter().map(ToString::to_string).collect();
    let mut producer = Program::python("produce.py")
        .arg("client", "confluent")
        .arg("bootstrap", sizegate.bootstrap())
        .arg("topic", &topic.name)
        .arg("values", values.join(","))
        .arg("c.batch.size", 1_000_000);
    for (key, value) in options {
        producer = producer.arg(key, value);
    }
    let output = producer.run();
    sizes.len() - outcomes(&output).into_iter().filter(|ok| *ok).count()
}

/// Waits until the proxy has counted all records from [`send_mix`], and returns the YAML that
/// `suggest` prints.
fn suggest(sizegate: &Sizegate, topic: &Topic, more: &[&str]) -> String {
    eventually(HANG_TIMEOUT, "all records are counted", || {
        let records = sizegate
            .metrics()
            .sum("records_total", &[("topic", &topic.name)]);
        (records >= (SMALL_RECORDS + LARGE_VALUES.len()) as f64).then_some(())
    });
    run_suggest(sizegate, topic, more)
}

fn run_suggest(sizegate: &Sizegate, topic: &Topic, more: &[&str]) -> String {
    let output = Command::new(program())
        .args([
            "suggest",
            "--at-least",
            "1",
            "--topic",
            &topic.name,
            "--from",
        ])
        .arg(format!("http://{}", sizegate.admin()))
        .args(more)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn enforcing(kafka: &Kafka, suggested: &str) -> Sizegate {
    Sizegate::start(kafka, &suggested[suggested.find("\nrules:").unwrap()..])
}

fn largest(sizegate: &Sizegate, topic: &Topic, gate: &str) -> f64 {
    sizegate
        .metrics()
        .sum("largest_bytes", &[("topic", &topic.name), ("gate", gate)])
}

/// Asserts that the metrics report the size of the largest record, whose value has 700,000 bytes.
/// The record's length prefixes and fixed fields add 11 bytes, and its timestamp and offset deltas
/// add up to 3 more.
fn assert_largest_record_is_known(sizegate: &Sizegate, topic: &Topic) {
    let record = largest(sizegate, topic, "record");
    assert!((700_011.0..=700_014.0).contains(&record), "{record}");
    // The Java producer's estimate adds 82 fixed bytes, 1 for the null key, 3 for the value's
    // length and 1 for the header count.
    assert_eq!(largest(sizegate, topic, "estimate"), 700_087.0);
}

#[test]
fn suggested_limits_accept_rare_large_records_that_were_not_sampled() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("rare-large", 1, &[]);
    let observing = Sizegate::start(kafka, "");
    assert_eq!(send_mix(&observing, &topic, &[]), 0);
    for keep in ["all", "p99.9"] {
        let suggested = suggest(&observing, &topic, &["--keep", keep]);
        let enforced = enforcing(kafka, &suggested);
        assert_eq!(
            send_mix(&enforced, &topic, &[("together", "true")]),
            0,
            "{suggested}"
        );
        assert!(suggested.contains("  record_bytes: "), "{suggested}");
    }
    assert_largest_record_is_known(&observing, &topic);
}

#[test]
fn a_large_record_among_small_ones_in_its_batch_is_noticed() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("hidden-large", 1, &[]);
    let observing = Sizegate::start(kafka, "");
    assert_eq!(send_mix(&observing, &topic, &[("together", "true")]), 0);
    let suggested = suggest(&observing, &topic, &[]);
    assert_largest_record_is_known(&observing, &topic);
    assert!(suggested.contains("  record_bytes: 2MiB "), "{suggested}");
}

#[test]
fn no_limit_is_suggested_for_unopened_compressed_batches_until_all_are_measured() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("compressed-large", 1, &[]);
    // The Java producer compresses each value to at most a few hundred bytes. When sizegate samples
    // a batch, it decompresses only a limited amount, and the last value exceeds that amount.
    let send = |sizegate: &Sizegate| {
        let values = format!("{}1500000", "300,".repeat(100));
        let output = Program::java("SendSizes", LATEST_KAFKA)
            .arg("bootstrap", sizegate.bootstrap())
            .arg("topic", &topic.name)
            .arg("values", values)
            .arg("content", "a")
            .arg("p.max.request.size", 2 << 20)
            .arg("p.compression.type", "zstd")
            .run();
        assert_eq!(output.lines_where("ok", true).len(), 101);
        eventually(HANG_TIMEOUT, "all records are counted", || {
            let labels = [("topic", &*topic.name), ("codec", "zstd")];
            (sizegate.metrics().sum("records_total", &labels) == 101.0).then_some(())
        });
        run_suggest(sizegate, &topic, &[])
    };
    let withheld = send(&Sizegate::start(kafka, ""));
    assert!(withheld.ends_with("rules: []\n"), "{withheld}");
    let advice = withheld.split('`').nth(1).unwrap();
    assert_eq!(advice, "inspection: {decode: always}");

    let suggested = send(&Sizegate::start(kafka, advice));
    assert!(
        suggested.contains("  record_bytes: 4MiB   # refuses none of 101 records"),
        "{suggested}"
    );
    send(&enforcing(kafka, &suggested));
}

/// A topic that holds one record and overrides `max.message.bytes`. Its proxy has one rule for
/// exactly this topic, and a stricter rule for all other topics.
struct RealTopic {
    kafka: &'static Kafka,
    topic: Topic,
    sizegate: Sizegate,
    config: String,
}

impl RealTopic {
    fn new() -> Self {
        let kafka = Kafka::shared(LATEST_KAFKA);
        let topic = kafka.topic("orders.eu", 1, &[("max.message.bytes", "100000")]);
        let rules = format!(
            "rules:\n  - {{name: orders, topics: [{}], limits: {{value_bytes: 40000}}}}\n  \
             - {{name: rest, topics: ['*'], limits: {{value_bytes: 1000}}}}\n",
            topic.name
        );
        let real = Self {
            kafka,
            topic,
            sizegate: Sizegate::start(kafka, &rules),
            config: format!(
                "cluster: {{bootstrap_servers: ['{}']}}\n{rules}",
                kafka.bootstrap()
            ),
        };
        assert_eq!(real.produce("100"), [true]);
        real
    }

    /// Sends values of these sizes with librdkafka, and returns whether each was stored.
    fn produce(&self, values: &str) -> Vec<bool> {
        let output = Program::python("produce.py")
            .arg("client", "confluent")
            .arg("bootstrap", self.sizegate.bootstrap())
            .arg("topic", &self.topic.name)
            .arg("values", values)
            .run();
        outcomes(&output)
    }

    fn probe(&self, more: &[&str]) -> CommandOutput {
        let through = self.sizegate.bootstrap();
        command::sizegate(
            &[&["probe", "--output=json", "--through", &through], more].concat(),
            &self.config,
        )
    }

    /// Runs `probe TOPIC` on a pseudo-terminal and types `answer`. Returns the exit code and the
    /// terminal's output.
    fn probe_on_terminal(&self, flag: &str, answer: &str) -> (i32, String) {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("sizegate.yaml"), &self.config).unwrap();
        let line = format!(
            "\"$PROGRAM\" probe {} {flag} --config sizegate.yaml --through {}",
            self.topic.name,
            self.sizegate.bootstrap()
        );
        let mut terminal = Command::new("script")
            .args(["--quiet", "--return", "--command", &line, "/dev/null"])
            .env("PROGRAM", program())
            .current_dir(dir.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut keyboard = terminal.stdin.take().unwrap();
        keyboard.write_all(answer.as_bytes()).unwrap();
        let output = terminal.wait_with_output().unwrap();
        (
            output.status.code().unwrap(),
            String::from_utf8(output.stdout).unwrap(),
        )
    }

    fn end_offset(&self) -> i64 {
        self.kafka.latest_offset(&self.topic.name, 0)
    }
}

/// Returns a probe's results without the messages, which contain the topic's name.
fn verdicts(probed: &Value) -> Vec<[Value; 6]> {
    let rungs = probed["rungs"].as_array().unwrap().iter();
    let fields = [
        "/gate",
        "/size_bytes",
        "/limit_bytes",
        "/codec",
        "/through/refused_by",
        "/past/refused_by",
    ];
    rungs
        .map(|rung| fields.map(|field| rung.pointer(field).unwrap().clone()))
        .collect()
}

#[test]
fn probe_like_predicts_what_a_client_sees_and_leaves_the_real_topic_untouched() {
    let real = RealTopic::new();
    let name = &real.topic.name;
    let like = real.probe(&["--like", name]);
    assert_eq!((like.code, &*like.err), (0, ""), "{like:?}");
    let like = like.json();
    assert_eq!(
        (&like["like"], &like["is_deleted"]),
        (&name.as_str().into(), &true.into())
    );
    assert_eq!(real.end_offset(), 1);

    let rung = |gate: &str, size: u64| {
        let mut rungs = like["rungs"].as_array().unwrap().iter();
        let found = rungs.find(|rung| rung["gate"] == gate && rung["size_bytes"] == size);
        found.unwrap_or_else(|| panic!("{gate} {size}: {like:#}"))
    };
    assert_eq!(rung("batch", 100_001)["past"]["refused_by"], "broker");
    assert_eq!(rung("value", 40_000)["through"]["refused_by"], "nobody");
    assert_eq!(rung("value", 40_001)["through"]["refused_by"], "sizegate");
    assert_eq!(real.produce("40000,40001"), [true, false]);

    // `probe TOPIC --yes` prints a warning and writes to the real topic. Its results match those of
    // `--like`.
    let direct = real.probe(&[name, "--yes"]);
    assert_eq!(direct.code, 0, "{direct:?}");
    for words in [
        "is not empty (about 2 records)",
        &format!("`sizegate probe --like {name}`"),
    ] {
        assert!(direct.err.contains(words), "{direct:?}");
    }
    assert_eq!(verdicts(&direct.json()), verdicts(&like));

    let consumer = format!(
        "{} org.apache.kafka.tools.consumer.ConsoleConsumer --bootstrap-server {} --topic {name} --partition 0 --offset 0 \
         --max-messages {} --timeout-ms 60000 --formatter-property print.headers=true --formatter-property print.value=false",
        java_command_line(LATEST_KAFKA, "tools"),
        real.kafka.bootstrap(),
        real.end_offset()
    );
    let consumed = Command::new("bash")
        .args(["-c", &consumer])
        .output()
        .unwrap()
        .stdout;
    let consumed = String::from_utf8_lossy(&consumed);
    let is_marked: Vec<bool> = consumed
        .lines()
        .map(|line| line.starts_with("sizegate-probe:"))
        .collect();
    assert_eq!(is_marked.len() as i64, real.end_offset(), "{consumed}");
    assert_eq!(is_marked[..3], [false, false, true], "{consumed}");
    assert!(
        is_marked[2..].iter().all(|is_marked| *is_marked),
        "{consumed}"
    );

    let missing = real.probe(&["--like", "no-such-topic"]);
    assert_eq!(missing.code, 2, "{missing:?}");
    assert!(
        missing
            .out
            .contains("no-such-topic (UNKNOWN_TOPIC_OR_PARTITION"),
        "{missing:?}"
    );
    assert_eq!(real.probe(&[name, "--like", name]).code, 64);
}

#[test]
fn probe_asks_on_a_terminal_before_it_writes_to_a_topic_that_is_not_empty() {
    let real = RealTopic::new();
    for answer in ["\n", "no\n"] {
        let (code, screen) = real.probe_on_terminal("", answer);
        assert!(
            screen.contains("[y/N]") && screen.contains("nothing was written"),
            "{screen}"
        );
        assert_eq!((code, real.end_offset()), (2, 1), "{screen}");
    }
    let (code, screen) = real.probe_on_terminal("", "y\n");
    assert!(code == 0 && real.end_offset() > 1, "{screen}");
    let (code, screen) = real.probe_on_terminal("--yes", "");
    assert!(
        code == 0 && screen.contains("warning") && !screen.contains("[y/N]"),
        "{screen}"
    );

    admin::delete_records(&real.kafka.bootstrap(), &real.topic.name, real.end_offset());
    let (code, screen) = real.probe_on_terminal("", "");
    assert!(
        code == 0 && !screen.contains("warning"),
        "an empty topic must not cause a warning: {screen}"
    );
}
