//! Tests Kafka Connect with default settings and a dead-letter topic. If a record would be too
//! large for Connect's dead-letter producer, sizegate must refuse it when it is first sent to the
//! connector's input topic.

use kafka_protocol::messages::MetadataRequest;
use sizegate_test_support::guide::Guide;
use sizegate_test_support::programs::{Running, properties, worker_properties};
use sizegate_test_support::stores::Store;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, LATEST_KAFKA, Part, Program, Record, Sizegate, Topic, batch,
    command, eventually,
};

use crate::external::claim::delivery::claim_check;

/// A topic that a connector reads, and its dead-letter topic.
struct Pair {
    main: Topic,
    dead: Topic,
}

impl Pair {
    fn new(kafka: &Kafka, stem: &str) -> Self {
        let main = kafka.topic(stem, 1, &[]);
        let dead = kafka.create_topic(&format!("{}-dlq", main.name), 1, 1, &[]);
        Self { main, dead }
    }

    fn family(&self, more: &str) -> String {
        format!(
            "    - {{main: {}, dead_letter: [{}]{more}}}\n",
            self.main.name, self.dead.name
        )
    }
}

/// Sends random values of these sizes in order, and returns the result of each. The values are not
/// valid JSON, so Connect treats all of them as dead letters.
pub(super) fn send(bootstrap: &str, topic: &Topic, values: &str) -> Vec<serde_json::Value> {
    let output = Program::java("SendSizes", LATEST_KAFKA)
        .arg("bootstrap", bootstrap)
        .arg("topic", &topic.name)
        .arg("values", values)
        .arg("p.max.request.size", 10_000_000)
        .run();
    let count = values.split(',').count();
    output.lines.into_iter().take(count).collect()
}

/// Starts a Connect worker with one file sink per entry. Each entry has a topic, its dead-letter
/// topic and extra settings.
pub(super) fn start_sinks(bootstrap: &str, sinks: &[(&str, &str, &[&str])]) -> Running {
    let mut worker = Program::connect_worker(LATEST_KAFKA);
    let dir = worker.dir().to_path_buf();
    let json = "org.apache.kafka.connect.json.JsonConverter";
    worker = worker.raw_arg(worker_properties(&dir, bootstrap, json, 0));
    for (main, dead, more) in sinks {
        let mut lines = vec![
            format!("name={main}"),
            "connector.class=org.apache.kafka.connect.file.FileStreamSinkConnector".into(),
            "tasks.max=1".into(),
            format!("file={}", dir.join(main).display()),
            format!("topics={main}"),
            "errors.tolerance=all".into(),
            format!("errors.deadletterqueue.topic.name={dead}"),
            "errors.deadletterqueue.topic.replication.factor=1".into(),
            "errors.deadletterqueue.context.headers.enable=true".into(),
            "consumer.override.auto.offset.reset=earliest".into(),
        ];
        lines.extend(more.iter().map(|line| (*line).to_owned()));
        worker = worker.raw_arg(properties(&dir, main, &lines));
    }
    worker.spawn()
}

/// Waits until a dead-letter topic exists and holds `count` records. Fails once Connect drops one.
pub(super) fn wait_for_dead_letters(kafka: &Kafka, worker: &Running, dead: &str, count: i64) {
    eventually(HANG_TIMEOUT, "the dead letters arrive", || {
        let log = std::fs::read_to_string(worker.dir().join("stderr")).unwrap_or_default()
            + &worker.output_tail();
        assert!(
            worker.is_running() && !log.contains("Could not produce message"),
            "{log}"
        );
        let lookup = MetadataRequest::default().with_topics(None);
        let topics = Connection::open(kafka.bootstrap()).ask(&lookup, 12).topics;
        let exists = topics
            .iter()
            .any(|t| t.name.as_deref().is_some_and(|n| **n == *dead));
        (exists && kafka.latest_offset(dead, 0) == count).then_some(())
    });
}

#[test]
fn a_declared_member_that_the_replica_has_not_listed_stores_an_older_records_dead_letter() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let main = kafka.topic("older", 1, &[]);
    let dead = format!("{}.failed", main.name);
    let older = [Part::new(
        &main,
        batch([Record::random(300_000, 1)]).build(),
    )];
    assert_eq!(
        Connection::open(kafka.bootstrap()).produce(9, -1, &older)[0].code,
        0
    );
    let sizegate = Sizegate::builder(&kafka.bootstrap())
        .cluster("admin: {refresh_interval: 1h}")
        .yaml(&format!(
            "limits: {{record_bytes: 64KiB}}\nfamilies: {{members: [{{main: {}, dead_letter: [{dead}]}}]}}",
            main.name
        ))
        .start();
    // Connect's admin client bypasses sizegate, so sizegate learns of the topic only from the first
    // dead letter.
    let direct = format!("admin.override.bootstrap.servers={}", kafka.bootstrap());
    let worker = start_sinks(&sizegate.bootstrap(), &[(&main.name, &dead, &[&direct])]);
    wait_for_dead_letters(kafka, &worker, &dead, 1);
}

/// Runs three connectors in one worker, after `align` has aligned their topics. The family
/// `watched` only warns, and the family `kept` is enforced. The family `raised` is also enforced,
/// but its dead-letter producer has the `max.request.size` that `check` advises.
#[test]
fn an_enforced_family_keeps_connect_from_dropping_oversized_dead_letters() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let [watched, kept, raised] = ["watched", "kept", "raised"].map(|stem| Pair::new(kafka, stem));
    let families = format!(
        "families:\n  detect: false\n  members:\n{}{}{}",
        watched.family(", alignment: warn"),
        kept.family(""),
        raised.family(", writer_max_request_size: 1114139"),
    );
    let yaml = format!(
        "cluster: {{bootstrap_servers: ['{}']}}\n{families}",
        kafka.bootstrap()
    );
    let aligned = command::sizegate(&["align", "--apply"], &yaml);
    assert_eq!(aligned.code, 0, "{aligned:?}");
    let sizegate = Sizegate::start(kafka, &families);
    eventually(HANG_TIMEOUT, "the families are known", || {
        let found = sizegate.json("/api/v1/families");
        let fits = found["families"].as_array()?.iter().map(|family| {
            let member = &family["members"][0];
            (!member["aligned"].is_null() && member["gates"][0]["gap_bytes"] == 0).then_some(())
        });
        (found["families"].as_array()?.len() == 3 && fits.clone().all(|fit| fit.is_some()))
            .then_some(())
    });

    let raised_producer = ["producer.override.max.request.size=1114139"];
    let running = start_sinks(
        &sizegate.bootstrap(),
        &[
            (&watched.main.name, &watched.dead.name, &[]),
            (&kept.main.name, &kept.dead.name, &[]),
            (&raised.main.name, &raised.dead.name, &raised_producer),
        ],
    );
    let arrived = |pair: &Pair| {
        assert!(running.is_running(), "{}", running.output_tail());
        kafka.latest_offset(&pair.dead.name, 0)
    };

    // A value of 1,048,300 bytes fits every topic, but exceeds the dead-letter producer's limit
    // once Connect adds its headers.
    let through = sizegate.bootstrap();
    let large = send(&through, &watched.main, "1048300,100");
    assert!(large.iter().all(|line| line["ok"] == true), "{large:?}");
    // The largest accepted value is the dead-letter producer's default limit, minus the headroom,
    // minus the 87 bytes that the producer's size estimate adds.
    let most = 1_048_576 - 65_536 - 87;
    let sent = send(
        &through,
        &kept.main,
        &format!("1048300,{},{most},100", most + 1),
    );
    for refused in &sent[..2] {
        let text = refused["text"].as_str().unwrap_or_default();
        assert!(
            refused["ok"] == false
                && text
                    .contains("its producer's limit of 1,048,576 (max.request.size) minus 65,536"),
            "the first send must be refused with the reason: {refused}"
        );
    }
    assert!(sent[2..].iter().all(|line| line["ok"] == true), "{sent:?}");
    // With the `max.request.size` that `check` advises, the largest value that the topic allows is
    // accepted.
    let large = send(&through, &raised.main, "1048516,100");
    assert!(large.iter().all(|line| line["ok"] == true), "{large:?}");

    eventually(
        HANG_TIMEOUT,
        "every accepted record reaches its dead-letter topic",
        || (arrived(&kept) == 2 && arrived(&raised) == 2).then_some(()),
    );
    // In the family that only warns, the small record arrives but the large one is lost. Enforcing
    // a family prevents this loss.
    eventually(HANG_TIMEOUT, "the small record is dead-lettered", || {
        (arrived(&watched) >= 1).then_some(())
    });
    eventually(
        HANG_TIMEOUT,
        "Connect logs a RecordTooLargeException",
        || {
            let said = running.output_tail();
            let log = std::fs::read_to_string(running.dir().join("stderr")).unwrap_or_default();
            (said.contains("RecordTooLargeException") || log.contains("RecordTooLargeException"))
                .then_some(())
        },
    );
    assert_eq!(arrived(&watched), 1);
}

/// The dead-letter topic does not exist yet: Connect creates it through sizegate, with the broker's
/// default limit.
#[test]
fn connect_creates_its_dead_letter_topic_and_no_accepted_record_is_lost() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let main = kafka.topic("first-start", 1, &[]);
    let dead = format!("{}-dlq", main.name);
    let sizegate = Sizegate::start(
        kafka,
        &format!(
            "families: {{members: [{{main: {}, dead_letter: [{dead}]}}]}}\n",
            main.name
        ),
    );
    let through = sizegate.bootstrap();
    let running = start_sinks(&through, &[(&main.name, &dead, &[])]);
    assert_eq!(send(&through, &main, "100")[0]["ok"], true);
    let arrived = |count| wait_for_dead_letters(kafka, &running, &dead, count);
    arrived(1);

    // The first record fits the main topic, but its dead letter would not fit the new topic.
    let sent = send(&through, &main, "1048300,900000");
    assert!(sent[0]["ok"] == false && sent[1]["ok"] == true, "{sent:?}");
    arrived(2);
}

/// Runs two connectors whose topics are offloaded. One is configured as in the guide, and the other
/// has no declared family. Both dead-letter topics keep their records for longer than the store
/// keeps objects.
#[test]
fn a_dead_letter_topic_of_thirty_days_receives_the_dead_letters_of_offloaded_values() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let [declared, detected] = ["declared", "detected"].map(|stem| Pair::new(kafka, stem));
    for pair in [&declared, &detected] {
        kafka.alter_topic_config(&pair.dead.name, &[("retention.ms", Some("2592000000"))]);
    }
    let guide = Guide::read("docs/applications.md").part("Kafka Connect and Debezium");
    let mut step = guide
        .replace("scans", &declared.main.name)
        .steps()
        .remove(0);
    let producer = "producer.override.max.request.size=10100000";
    step.expect(producer);
    let other_rule = format!(
        "  - {{name: other, topics: [{}, {}], limits: {{record_bytes: 64KiB}}, action: offload}}\n",
        detected.main.name, detected.dead.name
    );
    let yaml = claim_check(&store.yaml()) + &step.take("yaml") + &other_rule;
    let sizegate = Sizegate::start(kafka, &yaml);
    let through = sizegate.bootstrap();
    let running = start_sinks(
        &through,
        &[
            (&declared.main.name, &declared.dead.name, &[producer]),
            (&detected.main.name, &detected.dead.name, &[producer]),
        ],
    );
    let arrived = |pair: &Pair, count| {
        wait_for_dead_letters(kafka, &running, &pair.dead.name, count);
        // Only the main topics have objects.
        assert!(!store.keys().iter().any(|key| key.contains(&pair.dead.name)));
    };
    for pair in [&declared, &detected] {
        assert_eq!(send(&through, &pair.main, "270000")[0]["ok"], true);
        arrived(pair, 1);
    }
    assert_eq!(store.keys().len(), 2);

    // The dead letter of a larger value would not fit, until the member's limit is raised as the
    // guide says.
    let refused = send(&through, &declared.main, "5000000").remove(0);
    assert!(
        refused["text"]
            .to_string()
            .contains("its dead letter would not fit"),
        "{refused}"
    );
    step.expect("raise its `max.message.bytes` to 10,100,000");
    kafka.alter_topic_config(
        &declared.dead.name,
        &[("max.message.bytes", Some("10100000"))],
    );
    eventually(HANG_TIMEOUT, "the new limit applies", || {
        (send(&through, &declared.main, "5000000")[0]["ok"] == true).then_some(())
    });
    arrived(&declared, 2);
}
