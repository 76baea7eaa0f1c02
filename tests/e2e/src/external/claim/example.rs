//! Tests the example reader, `examples/read_tickets.py`, with the specification's test vectors and
//! with real tickets. The reader bypasses sizegate and connects directly to the broker and the
//! store.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use sizegate_test_support::batch::{Codec, compress, random};
use sizegate_test_support::command::{self, CommandOutput};
use sizegate_test_support::process::{Supervised, new_dir};
use sizegate_test_support::programs::{repo, script};
use sizegate_test_support::stores::{SECRET, Server, Store};
use sizegate_test_support::{
    Connection, Kafka, LATEST_KAFKA, Part, Record, Sizegate, Topic, admin, batch, unique,
};

const SIGNING_KEY: &str = "the-signing-key-of-the-example-tests";

/// Runs a Python program from the repository with the examples' dependencies. S3 requests go to
/// `endpoint`.
fn python(program: &str, arguments: &[&str], endpoint: Option<&str>) -> CommandOutput {
    let mut command = Command::new(script("install/python-env.sh", &["examples"]));
    command.arg("-B").arg(repo().join(program)).args(arguments);
    command
        .env("PYTHONPATH", repo().join("examples"))
        .env("AWS_ACCESS_KEY_ID", "access-key")
        .env("AWS_SECRET_ACCESS_KEY", SECRET)
        .env("AWS_DEFAULT_REGION", "us-east-1")
        .env("AWS_EC2_METADATA_DISABLED", "true")
        .envs(endpoint.map(|url| ("AWS_ENDPOINT_URL", url)));
    let mut process = Supervised::spawn(&command, &new_dir("example"));
    let code = process.wait(Duration::from_mins(2));
    CommandOutput {
        code: code.unwrap_or_else(|| panic!("{program} hangs\n{}", process.output_tail())),
        out: process.stdout(),
        err: process.stderr(),
    }
}

fn lines(ran: &CommandOutput) -> Vec<Value> {
    let parse = |line| serde_json::from_str(line).unwrap();
    ran.out.lines().map(parse).collect()
}

/// Returns the values that the reader printed. An erased value is `None`.
fn values(ran: &CommandOutput) -> Vec<Option<Vec<u8>>> {
    let value = |line: &Value| Some(STANDARD.decode(line["value"].as_str()?).unwrap());
    lines(ran).iter().map(value).collect()
}

#[track_caller]
fn assert_fails(ran: &CommandOutput, code: i32, message: &str) {
    assert_eq!(ran.code, code, "{}", ran.err);
    assert!(ran.err.contains(message), "{}", ran.err);
    assert!(!ran.err.contains("Traceback"), "{}", ran.err);
    assert!(!ran.err.contains(SIGNING_KEY), "{}", ran.err);
}

fn secret_file(secret: &str) -> PathBuf {
    let file = new_dir("secret").join("k1");
    fs::write(&file, format!("{secret}\n")).unwrap();
    file
}

fn specification_vectors() -> Value {
    let page = fs::read_to_string(repo().join("docs/reference/ticket-format.md")).unwrap();
    let (_, section) = page.split_once("## Test vectors").unwrap();
    let (_, block) = section.split_once("```json").unwrap();
    serde_json::from_str(block.split_once("```").unwrap().0).unwrap()
}

/// Asserts that every case has its expected result, and that no invalid ticket causes a read from
/// the store.
fn assert_vectors_pass(vectors: &Value) {
    let file = new_dir("vectors").join("vectors.json");
    fs::write(&file, vectors.to_string()).unwrap();
    let arguments = [file.to_str().unwrap()];
    let ran = python("tests/clients/python/ticket_vectors.py", &arguments, None);
    assert_eq!(ran.code, 0, "{}", ran.err);
    let cases = vectors["cases"].as_array().unwrap();
    let outcomes = lines(&ran);
    assert!(!cases.is_empty());
    assert_eq!(outcomes.len(), cases.len());
    for (case, outcome) in cases.iter().zip(outcomes) {
        assert_eq!(outcome["result"], case["result"], "{case}\n{outcome}");
        assert_eq!(outcome["value"], case["value"], "{case}");
        // An invalid case has no object key, so this assertion also checks that the store was not
        // read for it.
        assert_eq!(outcome["reads"][0], case["key"], "{case}");
        assert_eq!(outcome["reads"][2], case["marker"], "{case}");
    }
}

/// A topic whose large values are offloaded to a store of its own.
struct Offloaded {
    kafka: &'static Kafka,
    topic: Topic,
    store: Store,
    secret: PathBuf,
}

impl Offloaded {
    fn new(store: Store) -> Self {
        let kafka = Kafka::shared(LATEST_KAFKA);
        let topic = kafka.topic("example", 1, &[]);
        kafka.create_topic(&format!("{}.claim.missing", topic.name), 1, 1, &[]);
        Self {
            kafka,
            topic,
            store,
            secret: secret_file(SIGNING_KEY),
        }
    }

    fn yaml(&self, layout: &str) -> String {
        format!(
            "claim_check:\n{}  layout: {layout}\n  keys: [{{id: k1, secret_file: '{}'}}]\n\
             rules:\n  - {{name: example, topics: [{}], limits: {{record_bytes: 64KiB}}, action: offload, \
             offload: {{above: 64KiB}}}}\n",
            self.store.yaml(),
            self.secret.display(),
            self.topic.name
        )
    }

    /// Produces each value through sizegate, in a batch of its own with the given codec.
    fn produce(&self, layout: &str, values: &[(Codec, &[u8])]) {
        let sizegate = Sizegate::start(self.kafka, &self.yaml(layout));
        let mut connection = Connection::open(sizegate.node(1));
        for &(codec, value) in values {
            let records = batch([Record::value(value).key(layout)]).codec(codec);
            let responses = connection.produce(9, -1, &[Part::new(&self.topic, records.build())]);
            assert_eq!(responses[0].code, 0, "{:?}", responses[0].text);
        }
    }

    fn address(&self) -> String {
        let yaml = self.store.yaml();
        yaml.split_whitespace().nth(1).unwrap().to_owned()
    }

    /// Runs the reader against the broker. The arguments in `more` may override the topic and the
    /// key, or add stores and trusted origins.
    fn read_from(&self, addresses: &[&str], more: &[&str]) -> CommandOutput {
        let bootstrap = self.kafka.bootstrap();
        let yaml = self.store.yaml();
        let endpoint = yaml.split('\'').find(|part| part.starts_with("http://"));
        let arguments: [&[&str]; 5] = [
            &[
                "--bootstrap-server",
                &bootstrap,
                "--topic",
                &self.topic.name,
            ],
            &["--key", "k1", self.secret.to_str().unwrap()],
            &["--store"],
            addresses,
            more,
        ];
        python("examples/read_tickets.py", &arguments.concat(), endpoint)
    }

    fn read(&self, more: &[&str]) -> CommandOutput {
        self.read_from(&[&self.address()], more)
    }
}

#[test]
fn the_test_vectors_of_the_specification_pass() {
    assert_vectors_pass(&specification_vectors());
}

#[test]
fn a_ticket_may_name_another_configured_key_than_the_one_that_has_signed_it() {
    let mut vectors = specification_vectors();
    let mut plain = vectors["cases"][0].take();
    plain["header"] = plain["header"]
        .as_str()
        .unwrap()
        .replace(";k1;", ";w1;")
        .into();
    assert_eq!(plain["result"], "value");
    vectors["cases"] = json!([plain]);
    assert_vectors_pass(&vectors);
}

#[test]
fn malformed_tickets_are_invalid_and_oversized_output_is_corrupt() {
    let mut vectors = specification_vectors();
    let cases = vectors["cases"].as_array().unwrap();
    let named = |name| cases.iter().find(|case| case["name"] == name).unwrap();
    let plain = named("plain").clone();
    let mut bomb = named("zstd").clone();

    let ticket = plain["ticket"].as_str().unwrap();
    let with = |field: &str| ticket.replacen('{', &format!("{{{field},"), 1);
    let padded = |bytes: usize| format!("{ticket:<bytes$}");
    let malformed = [
        String::new(),
        "[]".to_owned(),
        "[".repeat(4096),
        padded(4097),
        with(r#""size":5"#),
        with(r#""encSize":5"#),
        with(r#""enc":"gzip","encSize":5"#),
        ticket.replace(r#""size":5"#, r#""size":5.0"#),
        ticket.replace(r#""size":5"#, r#""size":-5"#),
        ticket.replace(r#""size":5"#, r#""size":18446744073709551616"#),
        ticket.replace(r#""v":1"#, r#""v":true"#),
        ticket.replace("s3://", r"\ud800://"),
    ];
    let invalid = |ticket| json!({"topic": plain["topic"], "header": plain["header"], "ticket": ticket, "result": "invalid"});
    let mut cases: Vec<Value> = malformed.into_iter().map(invalid).collect();
    for ticket in [padded(4096), with(r#""enc":null,"other":1,"other":[]"#)] {
        let mut valid = plain.clone();
        valid["ticket"] = ticket.into();
        cases.push(valid);
    }

    // The signature does not cover `encSize`, so the ticket stays valid when that field changes.
    // Replace the object with a small zstd frame that decompresses to far more than `size`.
    let frame = compress(Codec::Zstd, &vec![0; 1 << 19]);
    let mut ticket: Value = serde_json::from_str(bomb["ticket"].as_str().unwrap()).unwrap();
    assert!(frame.len() as u64 <= ticket["size"].as_u64().unwrap());
    ticket["encSize"] = frame.len().into();
    vectors["objects"][bomb["key"].as_str().unwrap()] = STANDARD.encode(frame).into();
    bomb["ticket"] = ticket.to_string().into();
    bomb["result"] = "corrupt".into();
    bomb["value"] = Value::Null;
    cases.push(bomb);

    vectors["cases"] = cases.into();
    assert_vectors_pass(&vectors);
}

#[test]
fn a_consumer_that_bypasses_sizegate_reads_every_layout_and_encoding_from_s3() {
    let offloaded = Offloaded::new(Store::bucket(Server::S3sFs));
    let mut expected = Vec::new();
    for (seed, layout) in (1..).zip(["day", "content", "event"]) {
        let noise = random(100_000, seed);
        let text = layout.repeat(500_000).into_bytes();
        let produced: [(Codec, &[u8]); 3] = [
            (Codec::None, &noise),
            (Codec::Zstd, &text),
            (Codec::None, b"small"),
        ];
        offloaded.produce(layout, &produced);
        expected.extend(produced.map(|(_, value)| Some(value.to_vec())));
    }
    let keys = offloaded.store.keys();
    let count = |part: &str| keys.iter().filter(|key| key.contains(part)).count();
    assert_eq!(
        (keys.len(), count(".zst"), count("/dt=")),
        (6, 3, 2),
        "{keys:?}"
    );

    let ran = offloaded.read(&[]);
    assert_eq!(ran.code, 0, "{}", ran.err);
    assert!(values(&ran) == expected, "the values differ");
    assert_eq!(
        lines(&ran)[2],
        json!({"partition": 0, "offset": 2, "key": "ZGF5", "value": "c21hbGw=", "erased": false})
    );
}

#[test]
fn erased_corrupt_and_missing_values_are_told_apart() {
    let offloaded = Offloaded::new(Store::bucket(Server::S3sFs));
    let originals: Vec<_> = (1..=4).map(|seed| random(100_000, seed)).collect();
    let produced: Vec<_> = originals
        .iter()
        .map(|value| (Codec::None, &value[..]))
        .collect();
    offloaded.produce("content", &produced);

    let config = format!(
        "cluster: {{bootstrap_servers: ['{}']}}\n{}",
        offloaded.kafka.bootstrap(),
        offloaded.yaml("content")
    );
    let erase = ["claim", "erase", &offloaded.topic.name, "0", "0", "--apply"];
    let erased = command::sizegate(&erase, &config);
    assert_eq!(erased.code, 0, "{}{}", erased.out, erased.err);
    let ran = offloaded.read(&[]);
    assert_eq!(ran.code, 0, "{}", ran.err);
    assert_eq!(
        lines(&ran)[0],
        json!({"partition": 0, "offset": 0, "key": "Y29udGVudA==", "value": null, "erased": true})
    );
    assert_eq!(lines(&ran).len(), 4);

    let keys = offloaded.store.keys();
    let key_of = |value: &[u8]| {
        let digest: String = Sha256::digest(value)
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        keys.iter().find(|key| key.ends_with(&digest)).unwrap()
    };
    offloaded
        .store
        .put(key_of(&originals[1]), &"x".repeat(100_000));
    offloaded.store.delete(key_of(&originals[2]));
    let ran = offloaded.read(&[]);
    assert_fails(
        &ran,
        1,
        "offset 1: corrupt: the value has the wrong SHA-256",
    );
    assert_fails(&ran, 1, "offset 2: missing");
    assert!(values(&ran) == [None, Some(originals[3].clone())]);
}

#[test]
fn a_ticket_needs_its_key_and_is_valid_in_another_topic_only_if_trusted() {
    let offloaded = Offloaded::new(Store::folder());
    let value = random(100_000, 1);
    offloaded.produce("day", &[(Codec::None, &value)]);

    let wrong = secret_file("another-key-of-at-least-32-bytes-in-length");
    let ran = offloaded.read(&["--key", "k1", wrong.to_str().unwrap()]);
    assert_fails(&ran, 1, "offset 0: invalid: the signature does not match");
    assert_eq!(ran.out, "");

    let broker = offloaded.kafka.bootstrap();
    let origin = &offloaded.topic.name;
    let copy = offloaded.kafka.topic("example-copy", 2, &[]);
    let stored = admin::fetch_stored(&broker, origin, 0, 1 << 20);
    let mut connection = Connection::open(&broker);
    assert_eq!(
        connection.produce(9, -1, &[Part::at(&copy, 1, stored)])[0].code,
        0
    );
    let ran = offloaded.read(&["--topic", &copy.name]);
    assert_fails(&ran, 1, "is not trusted in this topic");
    assert_eq!(ran.out, "");

    let cluster = admin::metadata(&mut connection, &[]).cluster_id.unwrap();
    // A cluster id can start with a hyphen, so the option must be written as `--trust=VALUE`.
    let trust = format!("--trust={}/{origin}", cluster.as_str());
    let ran = offloaded.read(&["--topic", &copy.name, &trust]);
    assert_eq!(ran.code, 0, "{}", ran.err);
    assert!(values(&ran) == [Some(value)]);
}

#[test]
fn a_value_is_found_in_the_trash_of_a_store_that_has_moved() {
    let offloaded = Offloaded::new(Store::folder());
    let value = random(100_000, 1);
    offloaded.produce("event", &[(Codec::None, &value)]);

    let earlier = offloaded.address();
    let key = offloaded.store.keys().remove(0);
    let (folder, name) = key.rsplit_once('/').unwrap();
    let moved = new_dir("moved");
    let trash = moved.join(folder).join("trash");
    fs::create_dir_all(&trash).unwrap();
    let object = format!("{}/{key}", earlier.strip_prefix("file://").unwrap());
    fs::rename(object, trash.join(name)).unwrap();

    let current = format!("file://{}", moved.display());
    let unknown = format!("the store '{earlier}' is not configured");
    assert_fails(&offloaded.read_from(&[&current], &[]), 1, &unknown);
    let ran = offloaded.read_from(&[&current, &earlier], &[]);
    assert_eq!(ran.code, 0, "{}", ran.err);
    assert!(values(&ran) == [Some(value)]);
}

#[test]
fn bad_arguments_are_reported_with_exit_code_2() {
    let offloaded = Offloaded::new(Store::folder());
    let absent = new_dir("absent").join("absent").display().to_string();
    let topic = unique("absent");
    let folder = format!("file://{absent}");
    let cases: [(&[&str], &str); 5] = [
        (&["--topic", &topic], "cannot read the topic"),
        (&["--key", "k2", &absent], "No such file"),
        (&["--store", &folder], "with an existing folder"),
        (&["--trust", "scans"], "expected CLUSTER_ID/TOPIC"),
        (&["--property", "no.such.setting", "1"], "no.such.setting"),
    ];
    for (arguments, message) in cases {
        assert_fails(&offloaded.read(arguments), 2, message);
    }
}

/// Existing objects depend on this spelling, so it must never change.
#[test]
fn a_tilde_in_a_buckets_folder_is_stored_percent_encoded() {
    let offloaded = Offloaded::new(Store::bucket(Server::Moto));
    let yaml = offloaded.yaml("day").replace("/all", "/all/a~b");
    let sizegate = Sizegate::start(offloaded.kafka, &yaml);
    let value = random(100_000, 1);
    let records = batch([Record::value(value.clone())]).build();
    let responses =
        Connection::open(sizegate.node(1)).produce(9, -1, &[Part::new(&offloaded.topic, records)]);
    assert_eq!(responses[0].code, 0, "{:?}", responses[0].text);
    let keys = offloaded.store.keys();
    assert!(keys.len() == 1 && keys[0].starts_with("a%7Eb/"), "{keys:?}");
    let ran = offloaded.read_from(&[&format!("{}/a~b", offloaded.address())], &[]);
    assert!(values(&ran) == [Some(value)], "{}", ran.err);
}
