//! Tests the status page in Chromium, with mouse and keyboard, for a real cluster. The checks are
//! in `tests/browser`.

mod attention;
pub mod crowd;
mod ended;
mod families;
mod harm;
mod lingering;
mod outages;
mod parts;
mod sampling;
mod verdicts;
mod workflows;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use sizegate_test_support::claims::{
    Claims, MISSING_OBJECTS_TOPIC, NO_FALLBACK_TOPIC, REDEEMED_TOPIC,
};
use sizegate_test_support::programs::Output;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, KafkaOptions, LATEST_KAFKA, Part, Program, Record, Sizegate,
    Topic, batch, eventually,
};
use uuid::Uuid;

const EVENTS: &str = "library.events";
const PAYMENTS: &str = "payments";
/// The timeout for a whole browser script, which can take minutes on a busy machine.
const BROWSING: Duration = Duration::from_mins(15);
const REMEDY: &str = "Put the document in the object store and its address in the event: https://wiki.example/events";

/// Asserts that a browser script ran at least `at_least` checks and that all of them passed.
fn assert_all_passed(output: &Output, at_least: usize) {
    let failed: Vec<String> = output
        .lines
        .iter()
        .filter_map(|line| {
            let error = line.get("error")?.as_str()?;
            Some(format!("{}: {error}", line["check"]))
        })
        .collect();
    assert!(failed.is_empty(), "{}", failed.join("\n\n"));
    assert!(output.lines.len() >= at_least, "{:?}", output.lines);
}

/// Kafka's value for "no timestamp". A real timestamp is unsuitable: an old one would make
/// retention delete the batch, and the current time would make sizegate report a slowly built batch
/// as lingering.
const NO_TIME: i64 = -1;

/// Opens a connection with this client id, and sends the software name and version in an
/// ApiVersions request.
fn connect(sizegate: &Sizegate, id: &str, software: &str, version: &str) -> Connection {
    let mut connection = Connection::open(sizegate.node(1).as_str());
    connection.client_id = Some(id.into());
    connection.api_versions(software, version);
    connection
}

/// Produces one single-record batch for each value size and returns the error codes.
fn send(connection: &mut Connection, topic: &str, values: &[usize]) -> Vec<i16> {
    let topic = Topic {
        name: topic.to_owned(),
        id: Uuid::nil(),
    };
    let mut code = |bytes: usize| {
        let record = Record::random(bytes, bytes as u64);
        let records = batch([record]).base_timestamp(NO_TIME).build();
        connection.produce(9, 1, &[Part::new(&topic, records)])[0].code
    };
    values.iter().map(|bytes| code(*bytes)).collect()
}

/// Returns `count` value sizes between 200 bytes and 170 KB, capped at `max_bytes`. They are the
/// same in every run.
fn typical_sizes(count: usize, max_bytes: usize) -> Vec<usize> {
    let size = |n: usize| 200 * (1 + n * 7919 % 50) * (1 + n * 104_729 % 17);
    (0..count).map(|n| size(n).min(max_bytes)).collect()
}

/// The topics of a small example shop, and the proxy through which the test produces to them.
struct Shop<'a> {
    kafka: &'a Kafka,
    claims: Claims,
    sizegate: Sizegate,
}

impl<'a> Shop<'a> {
    fn open(kafka: &'a Kafka) -> Self {
        let topics: [(&str, &[(&str, &str)]); 8] = [
            ("orders", &[("max.message.bytes", "2097152")]),
            ("orders-retry-1", &[("max.message.bytes", "2162688")]),
            ("orders-dlt", &[]),
            (PAYMENTS, &[("max.message.bytes", "4194304")]),
            ("shipments", &[]),
            ("invoices", &[]),
            ("clicks", &[("compression.type", "zstd")]),
            (EVENTS, &[]),
        ];
        for (name, configs) in topics {
            kafka.create_topic(name, 1, 1, configs);
        }
        let claims = Claims::new(kafka);
        let yaml = format!(
            "{}rules:\n  - name: library-events\n    topics: [{EVENTS}]\n    limits: {{record_bytes: 64KiB, \
             uncompressed_bytes: 4MiB}}\n    remedy: \"{REMEDY}\"\n  - name: watched\n    topics: [invoices]\n    limits: \
             {{record_bytes: 32KiB}}\n    action: observe\n{}",
            claims.section(),
            claims.rule()
        );
        let sizegate = Sizegate::start(kafka, &yaml);
        Self {
            kafka,
            claims,
            sizegate,
        }
    }

    /// Produces accepted, observed and refused batches for the page to show, and returns the open
    /// client connections.
    fn trade(&self) -> Vec<Connection> {
        let mut checkout = connect(
            &self.sizegate,
            "checkout-7d9f",
            "apache-kafka-java",
            "4.3.0",
        );
        let mut invoicing = connect(&self.sizegate, "invoicing", "librdkafka", "2.16.1");
        let mut library = connect(&self.sizegate, "library-import", "kafka-python", "3.0.12");
        for (topic, count, most) in [
            ("orders", 120, 900_000),
            ("shipments", 80, 900_000),
            ("clicks", 40, 90_000),
            (EVENTS, 90, 60_000),
        ] {
            let codes = send(&mut checkout, topic, &typical_sizes(count, most));
            assert!(codes.iter().all(|code| *code == 0), "{topic}: {codes:?}");
        }
        let fine = send(&mut checkout, "orders", &[1_300_000, 1_900_000]);
        assert_eq!(fine, [0, 0]);
        assert_eq!(send(&mut checkout, "shipments", &[880_000]), [0]);
        let observed = send(&mut invoicing, "invoices", &[9_000, 20_000, 40_000, 50_000]);
        assert_eq!(observed, [0, 0, 0, 0]);
        let refused = send(&mut library, EVENTS, &[64_000, 70_000, 66_000, 181_000]);
        assert_eq!(refused, [0, 10, 10, 10]);
        // The page shows at most five refusal groups, so leave room for the group that the claim
        // check traffic adds.
        assert_eq!(send(&mut invoicing, EVENTS, &[80_000]), [10]);
        assert_eq!(send(&mut checkout, "orders", &[2_400_000]), [10]);
        vec![checkout, invoicing, library]
    }

    /// Runs a real producer whose large records wait needlessly for `linger.ms`, and repeats the
    /// run until the proxy detects this. One run may not be enough, because a busy machine can
    /// delay the small records as much as the large ones.
    fn linger(&self) {
        eventually(HANG_TIMEOUT, "a lingering record is detected", || {
            Program::java("TimedLoad", LATEST_KAFKA)
                .arg("bootstrap", self.sizegate.bootstrap())
                .arg("topic", PAYMENTS)
                .arg("p.client.id", "payments-export")
                .arg("p.linger.ms", 1_000)
                .arg("p.batch.size", 16_384)
                .arg("small", 300)
                .arg("large", 2)
                .run();
            let seen = self.sizegate.json("/api/v1/lingering");
            (!seen["lingering"].as_array().unwrap().is_empty()).then_some(())
        });
    }

    /// Simulates a stuck consumer by repeatedly fetching a batch that is larger than the fetch
    /// size.
    fn get_stuck(&self) {
        let mut checkout = connect(
            &self.sizegate,
            "checkout-7d9f",
            "apache-kafka-java",
            "4.3.0",
        );
        assert_eq!(send(&mut checkout, "orders-dlt", &[300_000]), [0]);
        for _ in 0..5 {
            sizegate_test_support::admin::fetch_stored(
                &self.sizegate.bootstrap(),
                "orders-dlt",
                0,
                1_000,
            );
        }
    }

    /// Generates claim check traffic until the API reports both a missing object and a held record,
    /// which blocks its consumer.
    fn lend(&self) {
        let mut rounds = 0..;
        eventually(
            HANG_TIMEOUT,
            "a missing object and a held record are reported",
            || {
                self.claims.run_round(&self.sizegate, rounds.next()?);
                let seen = self.sizegate.json("/api/v1/claims");
                let topics = seen["topics"].as_array()?;
                let lost = topics
                    .iter()
                    .find(|topic| topic["topic"] == MISSING_OBJECTS_TOPIC)?;
                let is_lost = lost["fallback_records"]["missing"].as_u64()? > 0;
                (is_lost && seen["held"][0]["topic"] == NO_FALLBACK_TOPIC).then_some(())
            },
        );
    }

    /// Asserts that the API reports the number of violations of the record gate, and the largest
    /// accepted record, key and value sizes.
    fn assert_nearness_is_known(&self) {
        let view = self
            .sizegate
            .json(&format!("/api/v1/topics?topic={EVENTS}"));
        let topic = &view["topics"][0];
        let gates = topic["gates"].as_array().unwrap();
        let record = gates.iter().find(|gate| gate["gate"] == "record").unwrap();
        assert_eq!(record["violations"], 4, "{record}");
        let largest = &topic["largest"];
        assert_eq!(
            largest["value_bytes"], 64_000,
            "refused records must not count: {largest}"
        );
        assert_eq!(largest["key_bytes"], 0, "{largest}");
        assert!(
            largest["record_bytes"].as_u64().unwrap() < 65_536,
            "{largest}"
        );
    }

    /// Introduces a typo into the configuration file, and waits until the reload fails.
    fn mistype(&mut self) {
        let config = self.sizegate.process().dir().join("sizegate.yaml");
        let good = std::fs::read_to_string(&config).unwrap();
        let bad = good.replace("record_bytes: 64KiB", "record_byte: 64KiB");
        std::fs::write(&config, bad).unwrap();
        self.sizegate.process().signal("HUP");
        eventually(HANG_TIMEOUT, "the reload fails", || {
            let failed = self.sizegate.json("/api/v1/status")["reload"]["error"].is_string();
            failed.then_some(())
        });
    }
}

#[test]
fn the_page_supports_the_on_call_workflow_in_a_real_browser() {
    // The cluster cannot be shared, because the topics have fixed, realistic names and the page
    // lists every topic.
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    let mut shop = Shop::open(&kafka);
    let _connected = shop.trade();
    shop.linger();
    shop.get_stuck();
    shop.lend();
    shop.mistype();
    shop.assert_nearness_is_known();
    let url = format!("http://{}", shop.sizegate.admin());
    let waiting = Waiting::start(&shop.sizegate);
    let output = Program::browser("page.mjs")
        .arg("url", &url)
        .arg("topic", EVENTS)
        .arg("main", "orders")
        .arg("member", "orders-dlt")
        .arg("lingers", PAYMENTS)
        .arg("remedy", REMEDY)
        .arg("mistake", "record_byte")
        .arg("loans", REDEEMED_TOPIC)
        .arg("returns", MISSING_OBJECTS_TOPIC)
        .arg("deposits", NO_FALLBACK_TOPIC)
        .limit(BROWSING)
        .run();
    drop(waiting);
    assert_all_passed(&output, 25);
    assert_eq!(shop.kafka.latest_offset("orders", 0), 122);
}

/// A consumer that repeatedly fetches a held record, because the hold would expire after a minute
/// without a fetch. Dropping the consumer stops it.
struct Waiting {
    is_over: Arc<AtomicBool>,
    asking: Option<JoinHandle<()>>,
}

impl Waiting {
    fn start(sizegate: &Sizegate) -> Self {
        let is_over = Arc::new(AtomicBool::new(false));
        let bootstrap = sizegate.bootstrap();
        let over = Arc::clone(&is_over);
        let asking = std::thread::spawn(move || {
            while !over.load(Ordering::Relaxed) {
                sizegate_test_support::admin::fetch_stored(
                    &bootstrap,
                    NO_FALLBACK_TOPIC,
                    0,
                    1 << 20,
                );
                std::thread::sleep(Duration::from_secs(1));
            }
        });
        Self {
            is_over,
            asking: Some(asking),
        }
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
        if let Some(asking) = self.asking.take() {
            let _ = asking.join();
        }
    }
}

/// `scripts/test/screenshots.sh` takes the manual's screenshots from this run.
#[test]
fn a_healthy_system_shows_only_its_few_refusals() {
    // The page lists every topic, so the cluster cannot be shared.
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    kafka.create_topic("orders", 1, 1, &[("max.message.bytes", "524288")]);
    for name in ["orders-dlt", PAYMENTS, "shipments", "clicks", EVENTS] {
        kafka.create_topic(name, 1, 1, &[]);
    }
    let rules = format!(
        "rules:\n  - name: library-events\n    topics: [{EVENTS}]\n    limits: {{record_bytes: 64KiB}}\n    \
         remedy: \"{REMEDY}\"\n  - name: payments\n    topics: [{PAYMENTS}]\n    limits: {{record_bytes: 256KiB}}\n"
    );
    let sizegate = Sizegate::start(&kafka, &rules);
    let mut checkout = connect(&sizegate, "checkout-7d9f", "apache-kafka-java", "4.3.0");
    let mut library = connect(&sizegate, "library-import", "kafka-python", "3.0.12");
    for (topic, count, max_bytes) in [
        ("orders", 412, 170_000),
        ("orders-dlt", 3, 170_000),
        (PAYMENTS, 268, 110_000),
        ("shipments", 157, 170_000),
        ("clicks", 934, 12_000),
    ] {
        let codes = send(&mut checkout, topic, &typical_sizes(count, max_bytes));
        assert!(codes.iter().all(|code| *code == 0), "{topic}: {codes:?}");
    }
    let events: Vec<usize> = typical_sizes(486, usize::MAX)
        .iter()
        .map(|bytes| bytes / 4)
        .collect();
    assert!(
        send(&mut library, EVENTS, &events)
            .iter()
            .all(|code| *code == 0)
    );
    let refused = send(&mut library, EVENTS, &[70_000, 96_000, 307_000]);
    assert_eq!(refused, [10, 10, 10]);

    let mut browser = Program::browser("pictures.mjs")
        .arg("url", format!("http://{}", sizegate.admin()))
        .arg("topic", EVENTS);
    if let Some(folder) = std::env::var_os("SIZEGATE_SCREENSHOTS") {
        browser = browser.arg("folder", Path::new(&folder).display());
    }
    assert_all_passed(&browser.limit(BROWSING).run(), 4);
}
