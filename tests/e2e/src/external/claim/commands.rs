//! Tests the `sizegate claim` commands against a real broker and a real S3 server. An independent
//! S3 client checks the results.

#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::batch::random;
use sizegate_test_support::command::sizegate;
use sizegate_test_support::process::new_dir;
use sizegate_test_support::scripted_s3::{Fault, S3};
use sizegate_test_support::sizegate::program;
use sizegate_test_support::stores::{Server, Store};
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, LATEST_KAFKA, Part, Record, Sizegate, batch, eventually,
};

use crate::claim_commands::SECRET;
use crate::external::claim::deployment::Deployment;

/// Returns a deployment with a new bucket. Its rule offloads every topic whose name starts with the
/// deployment's `stem`.
fn deploy(server: Server) -> Deployment {
    let deployment = Deployment::new(Kafka::shared(LATEST_KAFKA), "c", Store::bucket(server));
    deployment.with_rules(&format!(
        "rules:\n- name: large\n  topics: ['{}-*']\n  limits: {{record_bytes: 64KiB}}\n  \
         action: offload\n  offload: {{redeem: false}}",
        deployment.stem
    ))
}

fn produce(sizegate: &Sizegate, parts: &[Part]) {
    for response in Connection::open(sizegate.bootstrap()).produce(9, -1, parts) {
        assert_eq!(response.code, 0, "{:?}", response.text);
    }
}

#[test]
fn one_record_is_inspected_and_redeemed_by_its_offset() {
    let deployment = deploy(Server::Moto);
    let topic = deployment.create_topic("-one", 2, &[]);
    let proxy = deployment.start();
    let value = random(300_000, 1);
    let large = Record::value(value.clone())
        .key("k")
        .header("content-type", "image/tiff");
    let first = batch([Record::value("small"), large.clone()]).build();
    let second = batch([Record::filled(200_000), large])
        .codec(Codec::Gzip)
        .build();
    produce(&proxy, &[Part::at(&topic, 1, first)]);
    produce(&proxy, &[Part::at(&topic, 1, second)]);
    let name = topic.name.as_str();

    let seen = deployment.json(&["inspect", name, "1", "1"], 0);
    assert_eq!(seen["ticket"]["size"], 300_000);
    assert_eq!(seen["ticket"]["contentType"], "image/tiff");
    assert_eq!(seen["signed_by"], "k1");
    assert_eq!(seen["object"]["there"], true);
    assert_eq!(seen["object"]["bytes"], 300_000);
    let seen = deployment.json(&["inspect", name, "1", "2"], 0);
    assert_eq!(
        (&seen["codec"], &seen["ticket"]["enc"]),
        (&"gzip".into(), &"zstd".into())
    );
    let table = deployment.claim(&["inspect", name, "1", "1"]);
    for words in [
        "ticket        s3://",
        "original      300,000 bytes, image/tiff",
        "present, 300,000 bytes",
    ] {
        assert!(table.out.contains(words), "{words}: {table:?}");
    }
    let plain = deployment.claim(&["inspect", name, "1", "0"]);
    assert_eq!(plain.code, 1);
    assert!(
        plain.out.contains("none: the value is stored inline"),
        "{plain:?}"
    );
    let beyond = deployment.claim(&["inspect", name, "1", "4"]);
    assert_eq!(beyond.code, 2);
    assert!(
        beyond.err.contains("starts at offset 0 and ends before 4"),
        "{beyond:?}"
    );
    let nowhere = deployment.claim(&["inspect", "nowhere", "0", "0"]);
    assert_eq!(nowhere.code, 2);
    assert!(
        nowhere.err.contains("there is no topic nowhere"),
        "{nowhere:?}"
    );

    let dir = new_dir("redeemed");
    let out = dir.join("value").display().to_string();
    for offset in ["1", "3"] {
        let ran = deployment.claim(&["redeem", name, "1", offset, "--out", &out]);
        assert_eq!(ran.code, 0, "{ran:?}");
        assert!(std::fs::read(&out).unwrap() == value);
    }
    let ran = deployment.claim(&["redeem", name, "1", "2"]);
    assert_eq!((ran.code, ran.out), (0, "A".repeat(200_000)));
    let ran = deployment.claim(&["redeem", name, "1", "0"]);
    assert_eq!((ran.code, ran.out.as_str()), (0, "small"));

    let key = deployment
        .bucket()
        .objects()
        .into_iter()
        .find(|object| object.size == 300_000);
    deployment.bucket().delete(&key.unwrap().key);
    let gone = deployment.claim(&["redeem", name, "1", "1"]);
    assert_eq!((gone.code, gone.out.as_str()), (1, ""));
    assert!(gone.err.contains("NoSuchKey"), "{gone:?}");
    assert_eq!(
        deployment.json(&["inspect", name, "1", "1"], 1)["object"]["there"],
        false
    );
    let _ = std::fs::remove_dir_all(&dir);
}

#[test]
fn verify_distinguishes_intact_missing_corrupt_and_forged_tickets() {
    let deployment = deploy(Server::Moto);
    let topic = deployment.create_topic("-verify", 2, &[]);
    let proxy = deployment.start();
    for n in 0..6 {
        let sent = batch([
            Record::value("small"),
            Record::random(100_000 + n, n as u64),
        ]);
        let sent = sent.codec(Codec::ALL[n % Codec::ALL.len()]).build();
        produce(&proxy, &[Part::at(&topic, n as i32 % 2, sent)]);
    }
    let name = topic.name.as_str();
    let found = deployment.json(&["verify", name], 0);
    let counts = &found["counts"];
    assert_eq!(
        (&counts["records"], &counts["tickets"]),
        (&12.into(), &6.into())
    );
    assert_eq!(
        (&counts["sound"], &counts["sound_bytes"]),
        (&6.into(), &600_015.into())
    );

    // Create missing, corrupt and forged tickets. Random values do not compress, so each object has
    // the size of its value.
    let objects = deployment.bucket().objects();
    let of = |size: u64| {
        &objects
            .iter()
            .find(|object| object.size == size)
            .unwrap()
            .key
    };
    deployment.bucket().delete(of(100_000));
    deployment.bucket().put(of(100_001), "shorter");
    deployment.bucket().put(of(100_002), &"x".repeat(100_002));
    let forged = Record::value("{}").header("x-claim-check", "1;k1;AAAAAAAAAAAAAAAAAAAAAA");
    let mut past = Connection::open(deployment.kafka.bootstrap());
    let responses = past.produce(9, -1, &[Part::at(&topic, 0, batch([forged]).build())]);
    assert_eq!(responses[0].code, 0);

    let found = deployment.json(&["verify", name], 1);
    let counts = &found["counts"];
    let three =
        ["sound", "missing", "corrupt", "forged", "unknown"].map(|kind| counts[kind].as_u64());
    assert_eq!(three, [3, 1, 2, 1, 0].map(Some), "{found:#}");
    let mut bad: Vec<(i64, i64, &str)> = found["findings"]
        .as_array()
        .unwrap()
        .iter()
        .map(|bad| {
            let number = |field: &str| bad[field].as_i64().unwrap();
            (
                number("partition"),
                number("offset"),
                bad["class"].as_str().unwrap(),
            )
        })
        .collect();
    bad.sort_unstable();
    assert_eq!(
        bad,
        [
            (0, 1, "missing"),
            (0, 3, "corrupt"),
            (0, 6, "forged"),
            (1, 1, "corrupt")
        ]
    );
    // `--sizes-only` finds only one of the two corrupt objects, because the other has the correct
    // size.
    let sizes = deployment.json(&["verify", name, "--sizes-only"], 1);
    assert_eq!(sizes["counts"]["corrupt"], 1);
    let table = deployment.claim(&["verify", name]);
    assert!(table.out.contains("DigestMismatch"), "{table:?}");
}

/// The progress is shown on a single line, which is cleared at the end.
#[test]
fn verify_shows_its_progress_on_a_terminal() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let s3 = S3::start();
    let topic = kafka.topic("progress", 1, &[]);
    let claims = format!(
        "claim_check:\n{}  keys: [{{id: k1, secret: '{SECRET}'}}]\n\
         rules:\n- name: large\n  topics: ['{}']\n  limits: {{record_bytes: 64KiB}}\n  action: offload\n",
        s3.yaml(),
        topic.name
    );
    let proxy = Sizegate::start(kafka, &claims);
    for n in 0..40 {
        let sent = batch([Record::random(70_000, 800 + n)]).build();
        produce(&proxy, &[Part::new(&topic, sent)]);
    }
    s3.set_persistent_fault("GET", Some(Fault::Delayed));
    let dir = new_dir("terminal");
    let file = dir.join("sizegate.yaml");
    let yaml = format!(
        "cluster: {{bootstrap_servers: ['{}']}}\n{claims}",
        kafka.bootstrap()
    );
    std::fs::write(&file, yaml).unwrap();
    // `verify` starts up to 32 reads and each takes a second, so a progress update is due at the
    // 33rd ticket.
    let output = std::process::Command::new(sizegate_test_support::toolchain::installed("python3"))
        .args([
            "-c",
            "import pty, sys; sys.exit(pty.spawn(sys.argv[1:]) >> 8)",
        ])
        .arg(program())
        .args(["claim", "verify", &topic.name, "--config"])
        .arg(&file)
        .output()
        .unwrap();
    let out = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{out}");
    let said = format!("\r{}-0 at offset ", topic.name);
    assert!(out.contains(&said) && out.contains(" of 40"), "{out}");
    let (_, table) = out.rsplit_once('\r').unwrap();
    assert!(
        out.contains("intact") && !table.contains("at offset"),
        "{out}"
    );
    let _ = std::fs::remove_dir_all(&dir);
}

#[test]
fn orphans_reports_unreferenced_objects_older_than_the_grace_period() {
    let mut deployment = deploy(Server::Moto);
    deployment.options = "  grace: 1s\n".to_owned();
    let topic = deployment.create_topic("-orphans", 1, &[]);
    let proxy = deployment.start();
    for n in 0..3 {
        produce(
            &proxy,
            &[Part::new(
                &topic,
                batch([Record::random(100_000, n)]).build(),
            )],
        );
    }
    let name = topic.name.as_str();
    let none = deployment.json(&["orphans"], 0);
    assert_eq!(none["topics"][0]["topic"], name);
    assert_eq!(
        (
            &none["topics"][0]["objects"],
            &none["topics"][0]["with_ticket"]
        ),
        (&3.into(), &3.into())
    );
    // Add an object that no ticket refers to, and an object of a topic that does not exist.
    let key = deployment.bucket().objects()[0].key.clone();
    let folder = key.rsplit_once('/').unwrap().0;
    let nobodys = format!("{folder}/{}", "0".repeat(64));
    deployment.bucket().put(&nobodys, "nobody's");
    deployment
        .bucket()
        .put(&nobodys.replace(name, "gone"), "of a topic that is gone");
    // Both objects are reported once they are older than the grace period. moto's timestamps have a
    // resolution of one second.
    let found = eventually(
        HANG_TIMEOUT,
        "both objects are older than the grace period",
        || {
            let ran = deployment.claim(&["orphans", "--output", "json"]);
            let found = ran.json();
            let old = found["topics"]
                .as_array()
                .unwrap()
                .iter()
                .all(|of| of["young"] == 0);
            old.then_some((ran.code, found))
        },
    );
    assert_eq!(found.0, 1);
    let topics = found.1["topics"].as_array().unwrap().clone();
    let of = |name: &str| {
        topics
            .iter()
            .find(|of| of["topic"] == name)
            .unwrap()
            .clone()
    };
    assert_eq!(
        (&of(name)["orphans"], &of(name)["with_ticket"]),
        (&1.into(), &3.into())
    );
    assert_eq!(of(name)["orphan_bytes"], 8);
    assert_eq!(of(name)["keys"][0], nobodys.trim_start_matches("all/"));
    assert_eq!(of("gone (no such topic)")["orphans"], 1);
    let one = deployment.json(&["orphans", name], 1);
    assert_eq!(one["topics"].as_array().unwrap().len(), 1);
}

#[test]
fn doctor_checks_each_store_operation_and_reports_unsuitable_topics() {
    for server in Server::ALL {
        let deployment = deploy(server);
        // The test brokers retain records indefinitely, so set both settings to Kafka's default of
        // 7 days.
        let week = [("retention.ms", "604800000"), ("segment.ms", "604800000")];
        deployment.create_topic("-fine", 1, &week);
        let fine = deployment.json(&["doctor"], 0);
        let checks = fine["checks"].as_array().unwrap();
        let names: Vec<&str> = checks
            .iter()
            .map(|check| check["name"].as_str().unwrap())
            .collect();
        assert_eq!(
            names,
            [
                "topics",
                "keys",
                "tickets",
                "write",
                "read",
                "again",
                "renew",
                "missing",
                "clock",
                "list",
                "copy",
                "delete",
                "versioning"
            ],
            "{server:?}"
        );
        assert!(
            checks.iter().all(|check| check["verdict"] == "fine"),
            "{fine:#}"
        );
        assert_eq!(
            deployment.bucket().objects(),
            [],
            "{server:?}: doctor must delete its test object"
        );

        deployment.create_topic("-compacted", 1, &[("cleanup.policy", "compact")]);
        deployment.create_topic("-for-ever", 1, &[("retention.ms", "-1")]);
        let ran = deployment.claim(&["doctor"]);
        assert_eq!(ran.code, 1);
        for words in [
            "compacted",
            "retention.ms",
            "Remove `compact`",
            "keeps records indefinitely",
        ] {
            assert!(ran.out.contains(words), "{words}: {ran:?}");
        }
    }
}

#[test]
fn doctor_reports_wrong_credentials_a_missing_bucket_and_a_bad_endpoint() {
    // Both servers are needed, because moto accepts any credentials and s3s-fs accepts any bucket
    // name.
    let deployment = deploy(Server::S3sFs);
    let moto = deploy(Server::Moto);
    let with = |deployment: &Deployment, from: &str, to: &str| {
        let yaml = deployment.yaml().replace(from, to);
        let ran = sizegate(&["claim", "doctor"], &yaml);
        assert_eq!(ran.code, 1, "{ran:?}");
        ran.out
    };
    let key = with(
        &deployment,
        "access_key_id: access-key",
        "access_key_id: another",
    );
    assert!(key.contains("Provide valid credentials"), "{key}");
    let bucket = with(
        &moto,
        &format!("s3://{}", moto.bucket().name),
        "s3://no-such-bucket",
    );
    assert!(bucket.contains("Create the bucket"), "{bucket}");
    // Try an address at which nothing listens, and then an endpoint with an invalid port.
    let nobody = with(&deployment, "http://127.0.0.1:", "http://127.0.0.2:");
    assert!(nobody.contains("skipped"), "{nobody}");
    let yaml = deployment
        .yaml()
        .replace("http://127.0.0.1:", "http://127.0.0.1:9");
    let ran = sizegate(&["claim", "doctor"], &yaml);
    assert_eq!(ran.code, 2, "{ran:?}");
    assert!(
        ran.err.contains("`endpoint` is not a valid endpoint"),
        "{ran:?}"
    );
}

/// Without `s3:ListBucket`, S3 reports a missing object as AccessDenied. The proxy then cannot tell
/// that the object is lost, so the partition would be blocked indefinitely.
#[test]
fn doctor_reports_a_missing_list_permission() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    kafka.topic(
        "claims",
        1,
        &[("retention.ms", "604800000"), ("segment.ms", "604800000")],
    );
    let checks = |s3: &S3, code: i32| {
        let yaml = format!(
            "cluster: {{bootstrap_servers: ['{}']}}\nclaim_check:\n{}  keys: [{{id: k1, secret: '{SECRET}'}}]\n",
            kafka.bootstrap(),
            s3.yaml()
        );
        let ran = sizegate(&["claim", "doctor", "--output", "json"], &yaml);
        assert_eq!(ran.code, code, "{ran:?}");
        ran.json()["checks"].as_array().unwrap().clone()
    };
    let of = |checks: &[serde_json::Value], name: &str| {
        let found = checks.iter().find(|check| check["name"] == name).unwrap();
        let text = |field: &str| found[field].as_str().unwrap_or_default().to_owned();
        (text("verdict"), text("said"), text("remedy"))
    };
    let s3 = S3::start();
    // The exit code is 1 because `doctor` warns that no rule offloads.
    assert_eq!(of(&checks(&s3, 1), "missing").0, "fine");
    s3.deny_missing();
    let denied = checks(&s3, 1);
    let (verdict, said, remedy) = of(&denied, "missing");
    assert_eq!(verdict, "error");
    assert!(
        said.contains("AccessDenied") && said.contains("cannot be distinguished"),
        "{said}"
    );
    assert!(
        remedy.contains("s3:ListBucket on the bucket itself"),
        "{remedy}"
    );
    for (name, verdict) in [("write", "fine"), ("read", "fine"), ("list", "warning")] {
        assert_eq!(of(&denied, name).0, verdict, "{name}");
    }
}

/// This test uses a scripted endpoint, because no GCS server is available to the tests.
#[test]
fn a_gcs_store_holds_values_and_doctor_reports_its_credential_errors() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let claims = |store: &str| {
        format!(
            "claim_check:\n{store}  keys: [{{id: k1, secret: '{SECRET}'}}]\n\
             rules:\n- name: large\n  topics: ['claims*']\n  limits: {{record_bytes: 64KiB}}\n  action: offload\n"
        )
    };
    let doctor = |store: &str, code: i32| {
        let servers = kafka.bootstrap();
        let yaml = format!(
            "cluster: {{bootstrap_servers: ['{servers}']}}\n{}",
            claims(store)
        );
        let ran = sizegate(&["claim", "doctor"], &yaml);
        assert_eq!(ran.code, code, "{ran:?}");
        format!("{}{}", ran.out, ran.err)
    };
    let google = S3::start();
    let topic = kafka.topic("claims", 1, &[]);
    let proxy = Sizegate::start(kafka, &claims(&google.google_yaml()));
    produce(
        &proxy,
        &[Part::new(
            &topic,
            batch([Record::random(100_000, 3)]).build(),
        )],
    );
    assert_eq!(google.objects(), 1);
    let read =
        sizegate_test_support::admin::fetch_stored(&proxy.bootstrap(), &topic.name, 0, 1 << 20);
    assert!(read.windows(100_000).any(|part| part == random(100_000, 3)));
    let fine = doctor(&google.google_yaml(), 1);
    for words in [
        "was written",
        "is not uploaded again",
        "reported as missing",
        "can be listed",
    ] {
        assert!(fine.contains(words), "{words}: {fine}");
    }
    google.set_persistent_fault("PUT", Some(Fault::Error(401, "AuthenticationRequired")));
    let refused = doctor(&google.google_yaml(), 1);
    assert!(refused.contains("Provide valid credentials"), "{refused}");
    // Each of these options is invalid: a missing service account file, a key that is not JSON, and
    // a malformed URL.
    for (option, words) in [
        ("service_account: /no/such/file.json", "/no/such/file.json"),
        ("service_account_key: 'no json'", "claim_check.store"),
        (
            "base_url: 'no url', service_account_key: '{}'",
            "`base_url` is not a valid endpoint",
        ),
    ] {
        let said = doctor(
            &format!("  store: gs://bucket/claims\n  store_options: {{{option}}}\n"),
            2,
        );
        assert!(said.contains(words), "{option}: {said}");
    }
}

#[test]
fn retention_check_reports_the_margin_of_each_offloaded_topic() {
    let deployment = deploy(Server::Moto);
    let day = |days: u64| (days * 86_400_000).to_string();
    let keeps = |retention: &str, segment: &str| {
        vec![
            ("retention.ms", retention.to_owned()),
            ("segment.ms", segment.to_owned()),
        ]
    };
    for (name, configs) in [
        ("week", keeps(&day(7), &day(7))),
        ("nearly", keeps(&day(8), &day(7))),
        ("long", keeps(&day(9), &day(7))),
        ("for-ever", keeps("-1", &day(7))),
    ] {
        let configs: Vec<(&str, &str)> = configs
            .iter()
            .map(|(key, value)| (*key, value.as_str()))
            .collect();
        deployment.create_topic(&format!("-{name}"), 1, &configs);
    }
    deployment.create_topic("-compacted", 1, &[("cleanup.policy", "compact")]);
    let found = deployment.json(&["retention-check"], 1);
    assert_eq!(found["retention_seconds"], 16 * 86_400);
    let topics = found["topics"].as_array().unwrap();
    let of = |name: &str| {
        let topic = format!("{}-{name}", deployment.stem);
        let found = topics
            .iter()
            .find(|of| of["topic"] == topic.as_str())
            .unwrap();
        (
            found["verdict"].as_str().unwrap(),
            found["margin_seconds"].as_i64(),
        )
    };
    assert_eq!(of("week"), ("enough", Some(86_400)));
    assert_eq!(of("nearly"), ("narrow", Some(0)));
    assert_eq!(of("long"), ("short", Some(-86_400)));
    assert_eq!(of("for-ever"), ("short", None));
    assert_eq!(of("compacted"), ("compacted", None));
    // A consumer lag of one day requires one more day of retention.
    let late = deployment.json(&["retention-check", "--lag", "1d"], 1);
    let week = late["topics"]
        .as_array()
        .unwrap()
        .iter()
        .find(|of| of["topic"] == format!("{}-week", deployment.stem).as_str());
    assert_eq!(week.unwrap()["verdict"], "narrow");
}
