//! Runs a proxy and provokes every problem that the dashboards show: refused, observed and
//! near-limit batches, broker refusals, retry loops, malformed and oversized requests, lingering
//! records, stuck consumers, misaligned families, bad configuration and claim check failures.

use std::time::Duration;

use kafka_protocol::messages::IncrementalAlterConfigsRequest;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::batch::Batch;
use sizegate_test_support::claims::Claims;
use sizegate_test_support::client::text;
use sizegate_test_support::programs::Running;
use sizegate_test_support::{
    Connection, Kafka, LATEST_KAFKA, Part, Program, Record, Sizegate, Topic, admin, batch,
    batch_of_bytes,
};

/// The version of the Java producer.
const VERSION: &str = LATEST_KAFKA;
const TOPIC_LIMIT: &str = "2097152";
/// A Produce version that identifies topics by name and returns error messages.
const PRODUCE: i16 = 9;

/// The value for "no timestamp". An old timestamp would let retention delete the batch. A current
/// timestamp would make the batch appear to have lingered if building it takes long.
const NO_TIME: i64 = -1;

/// A proxy with problematic traffic. Each call of [`Trouble::make`] sends another round.
pub struct Trouble {
    sizegate: Sizegate,
    orders: Topic,
    invoices: Topic,
    shipments: Topic,
    claims: Claims,
    round: u64,
    /// A producer whose large records linger for a second each.
    lingering: Option<Running>,
}

impl Trouble {
    /// Starts a proxy in front of `kafka`, and creates its topics. `orders` has enforced rules, its
    /// dead-letter topic has a smaller limit, and `invoices` is only observed. Leaves the
    /// configuration file invalid, so that reloads fail.
    pub fn start(kafka: &Kafka) -> Self {
        // This topic stores records uncompressed, so a batch that is small on the wire can be too
        // large for the broker.
        let orders = kafka.create_topic(
            "orders",
            1,
            1,
            &[
                ("max.message.bytes", TOPIC_LIMIT),
                ("compression.type", "uncompressed"),
            ],
        );
        kafka.create_topic("orders-dlt", 1, 1, &[]);
        let invoices = kafka.create_topic("invoices", 1, 1, &[]);
        let shipments = kafka.create_topic("shipments", 1, 1, &[]);
        let claims = Claims::new(kafka);
        let yaml = "rules:\n  - name: orders\n    topics: [orders]\n    limits: {record_bytes: 1536KiB}\n    topic_config: {max_message_bytes: {max: 4MiB}}\n    remedy: Send the \
                    address of the note.\n  - name: invoices\n    topics: [invoices]\n    limits: {value_bytes: 1KiB}\n    \
                    action: observe";
        let family =
            "families: {members: [{main: orders, dead_letter: [orders-dlt], alignment: warn}]}";
        let mut sizegate = Sizegate::builder(&kafka.bootstrap())
            .listener("frame_bytes: 4MiB")
            .yaml(&format!(
                "{family}\n{}{yaml}\n{}",
                claims.section(),
                claims.rule()
            ))
            .start();
        let config = sizegate.process().dir().join("sizegate.yaml");
        let good = std::fs::read_to_string(&config).unwrap();
        std::fs::write(&config, format!("{good}\nrulez: []\n")).unwrap();
        let mut trouble = Self {
            sizegate,
            orders,
            invoices,
            shipments,
            claims,
            round: 0,
            lingering: None,
        };
        // Consumers start at the topic's first batch, so make it a large one.
        let halves = [0, 1].map(|seed| Record::random(900_000, seed));
        let first = batch(halves).base_timestamp(NO_TIME).build();
        let part = Part::new(&trouble.orders, first);
        let stored = trouble
            .connect("kgo", "1.22.0")
            .produce(PRODUCE, 1, &[part]);
        assert_eq!(stored[0].code, 0, "{:?}", stored[0].text);
        trouble.lingering = Some(trouble.linger());
        trouble
    }

    /// Starts a producer whose large records linger for a second each. It keeps sending for the
    /// whole run.
    fn linger(&self) -> Running {
        Program::java("TimedLoad", VERSION)
            .arg("bootstrap", self.sizegate.bootstrap())
            .arg("topic", &self.orders.name)
            .arg("p.client.id", "checkout")
            .arg("p.linger.ms", 1_000)
            .arg("p.batch.size", 16_384)
            .arg("small", 300)
            .arg("large", 100_000)
            .spawn()
    }

    pub fn sizegate(&self) -> &Sizegate {
        &self.sizegate
    }

    /// Returns the name of the topic that most of the problems affect.
    pub fn topic(&self) -> &str {
        &self.orders.name
    }

    /// Provokes each problem once.
    pub fn make(&mut self) {
        self.round += 1;
        let lingering = self
            .lingering
            .as_ref()
            .expect("the lingering producer was started");
        assert!(lingering.is_running(), "{}", lingering.output_tail());
        // A busy machine can delay all of a producer's records equally, which hides the lingering.
        // Retry with a new producer.
        if self.round.is_multiple_of(50)
            && self.sizegate.metrics().sum("linger_suspects_total", &[]) == 0.0
        {
            self.lingering = Some(self.linger());
        }
        self.sizegate.process().signal("HUP");
        self.produce();
        self.resend();
        self.break_frames();
        self.raise_a_limit();
        self.claims.run_round(&self.sizegate, self.round);
        for _ in 0..2 {
            // The fetch limit is below the first batch's size. The broker returns that batch
            // anyway, and the offset never advances.
            admin::fetch_stored(&self.sizegate.bootstrap(), &self.orders.name, 0, 1_000);
        }
        std::thread::sleep(Duration::from_millis(300));
    }

    /// Tries to raise `max.message.bytes` above the rule's maximum, and expects POLICY_VIOLATION
    /// (44).
    fn raise_a_limit(&self) {
        let config = AlterableConfig::default()
            .with_name(text("max.message.bytes"))
            .with_value(Some(text("8388608")));
        let resource = AlterConfigsResource::default()
            .with_resource_type(2)
            .with_resource_name(text(&self.orders.name))
            .with_configs(vec![config]);
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        let response = self.connect("kgo", "1.22.0").ask(&request, 1);
        assert_eq!(response.responses[0].error_code, 44);
    }

    fn connect(&self, software: &str, version: &str) -> Connection {
        let mut connection = Connection::open(self.sizegate.node(1).as_str());
        connection.client_id = Some(format!("{software}-{}", self.round));
        connection.api_versions(software, version);
        connection
    }

    fn produce(&self) {
        let mut connection = self.connect("librdkafka", "2.16.1");
        let mut send = |topic: &Topic, records: Batch, expected: i16| {
            let records = records.base_timestamp(NO_TIME).build();
            let responses = connection.produce(PRODUCE, 1, &[Part::new(topic, records)]);
            assert_eq!(responses[0].code, expected, "{:?}", responses[0].text);
        };
        let halves = [0, 1].map(|seed| Record::random(900_000, seed));
        send(&self.orders, batch(halves), 0);
        for power in 0..6 {
            let records = (0..3).map(|seed| Record::random(200 << power, seed));
            send(&self.orders, batch(records), 0);
        }
        for codec in [Codec::Lz4, Codec::Zstd, Codec::Gzip] {
            let records = (0..20).map(|_| Record::filled(5_000));
            send(&self.orders, batch(records).codec(codec), 0);
        }
        send(
            &self.orders,
            batch([Record::filled(100), Record::random(1_700_000, 1)]),
            10,
        );
        send(&self.orders, batch_of_bytes(2_200_000), 10);
        let uncompressed = (0..2).map(|_| Record::filled(1_400_000));
        send(&self.orders, batch(uncompressed).codec(Codec::Gzip), 10);
        send(&self.invoices, batch([Record::random(2_000, 1)]), 0);
        // Vary the volume from round to round, as in real traffic.
        for seed in 0..self.round * 7 % 11 {
            let records = (0..4).map(|at| Record::random(9_000 << (seed % 5), seed * 4 + at));
            send(&self.shipments, batch(records), 0);
        }
    }

    /// Resends a refused batch unchanged, as the Java producer does up to version 4.1.
    fn resend(&self) {
        let mut connection = self.connect("apache-kafka-java", "3.9.1");
        let halves = [2, 3].map(|seed| Record::random(1_100_000, seed));
        let records = batch(halves).producer(7, 0, 0).build();
        for _ in 0..3 {
            connection.produce(PRODUCE, 1, &[Part::new(&self.orders, records.clone())]);
        }
    }

    /// Sends a malformed request, and a request that exceeds `frame_bytes`.
    fn break_frames(&self) {
        let mut connection = self.connect("kgo", "1.22.0");
        connection.send_bytes(&[
            0, 0, 0, 14, 0, 0, 0, 9, 0, 0, 0, 1, 0, 1, b'x', 0x7f, 0x7f, 0x7f,
        ]);
        assert!(
            connection.read_frame().is_err(),
            "sizegate closes the connection"
        );
        let mut connection = self.connect("kgo", "1.22.0");
        let records = (0..5).map(|seed| Record::random(1_000_000, seed));
        let part = Part::new(&self.orders, batch(records).build());
        let responses = connection.produce(PRODUCE, 1, &[part]);
        assert_eq!(responses[0].code, 10, "{:?}", responses[0].text);
    }
}
