//! Tests tickets that cannot be redeemed. The tests check when a record goes to the fallback topic,
//! when its partition is held, and how often store requests are retried.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use kafka_protocol::messages::FetchRequest;
use sizegate_test_support::fixtures::batches::batches;
use sizegate_test_support::scripted_s3::{Fault, S3};
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, LATEST_KAFKA, Part, Record, Sizegate, Topic, batch, command,
    eventually,
};
use tokio_util::sync::CancellationToken;

use crate::external::claim::redeem::{
    Ask, Folder, SOON, consume, consume_at, fallen, open, sha256, value, with_fallback,
};

/// Produces each value in its own batch.
fn produce(sizegate: &Sizegate, topic: &Topic, values: &[Vec<u8>]) {
    let mut connection = Connection::open(sizegate.bootstrap());
    for (value, n) in values.iter().zip(0..) {
        let sent = batch([Record::value(value.clone()).key(format!("k{n}"))]).build();
        eventually(HANG_TIMEOUT, "the record is stored", || {
            let response = connection.produce(9, -1, &[Part::new(topic, sent.clone())]);
            (response[0].code == 0).then_some(())
        });
    }
}

/// Fetches a topic by its id up to offset `end`, and returns the SHA-256 of each value by offset.
fn read(sizegate: &Sizegate, topic: &Topic, end: i64) -> BTreeMap<i64, String> {
    let mut connection = Connection::open(sizegate.bootstrap());
    let mut next = 0;
    let mut seen = BTreeMap::new();
    eventually(
        HANG_TIMEOUT,
        "the consumer reaches the end of the partition",
        || {
            next = consume_at(16, &mut connection, topic, next, 1, &mut seen)?;
            (next == end).then_some(())
        },
    );
    seen
}

fn sum(sizegate: &Sizegate, topic: &Topic, name: &str) -> f64 {
    sizegate
        .metrics()
        .sum(name, &[("topic", topic.name.as_str())])
}

#[test]
fn replicas_write_a_fallback_record_once_and_again_after_the_topic_is_recreated() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let folder = Folder::new();
    let topic = with_fallback(kafka, &[]);
    let values: Vec<Vec<u8>> = (1..=3).map(|n| value(100_000, 400 + n)).collect();
    let first = folder.start(kafka, SOON);
    let second = folder.start(kafka, SOON);
    produce(&first, &topic, &values);
    fs::remove_file(folder.object_of(&values[1])).unwrap();
    for replica in [&first, &second] {
        assert_eq!(read(replica, &topic, 3).len(), 2);
        assert_eq!(fallen(kafka, &topic).len(), 1);
    }
    assert_eq!(sum(&first, &topic, "claim_fallback_records_total"), 1.0);
    assert_eq!(sum(&second, &topic, "claim_fallback_records_total"), 0.0);
    // A replica that starts later does not write the fallback record again either.
    drop(first);
    let third = folder.start(kafka, SOON);
    assert_eq!(read(&third, &topic, 3).len(), 2);
    assert_eq!(fallen(kafka, &topic).len(), 1);
    // Recreate the topic with the same records at the same offsets. The lost record needs a new
    // fallback record.
    kafka.delete_topic(&topic.name);
    let again = kafka.create_topic(&topic.name, 1, 1, &[]);
    produce(&third, &again, &values);
    fs::remove_file(folder.object_of(&values[1])).unwrap();
    assert_eq!(read(&third, &again, 3).len(), 2);
    assert_eq!(fallen(kafka, &again).len(), 2);
}

#[test]
fn concurrent_consumers_cause_at_most_one_fallback_record_per_replica() {
    const VALUES: usize = 9;
    let kafka = Kafka::shared(LATEST_KAFKA);
    let folder = Folder::new();
    let topic = with_fallback(kafka, &[]);
    let values: Vec<Vec<u8>> = (0..VALUES)
        .map(|n| value(100_000, 410 + n as u64))
        .collect();
    let replicas = [folder.start(kafka, SOON), folder.start(kafka, SOON)];
    produce(&replicas[0], &topic, &values);
    let is_lost = |offset: usize| offset % 3 == 1;
    for lost in (0..VALUES).filter(|offset| is_lost(*offset)) {
        fs::remove_file(folder.object_of(&values[lost])).unwrap();
    }
    let expected: BTreeMap<i64, String> = (0..VALUES)
        .filter(|offset| !is_lost(*offset))
        .map(|offset| (offset as i64, sha256(&values[offset])))
        .collect();
    std::thread::scope(|scope| {
        for replica in replicas.iter().cycle().take(6) {
            let topic = &topic;
            let expected = &expected;
            scope.spawn(move || assert_eq!(read(replica, topic, VALUES as i64), *expected));
        }
    });
    let mut fell: BTreeMap<i64, usize> = BTreeMap::new();
    for record in fallen(kafka, &topic) {
        *fell.entry(record.at.2).or_default() += 1;
    }
    assert_eq!(fell.keys().copied().collect::<Vec<_>>(), [1, 4, 7]);
    assert!(
        fell.values().all(|times| *times <= replicas.len()),
        "{fell:?}"
    );
    let written = replicas
        .each_ref()
        .map(|replica| sum(replica, &topic, "claim_fallback_records_total"));
    assert_eq!(
        written.iter().sum::<f64>(),
        fell.values().sum::<usize>() as f64
    );
    assert!(written.iter().all(|written| *written <= 3.0), "{written:?}");
}

#[test]
fn a_lost_value_holds_a_compacted_topic_and_check_reports_the_risk() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let folder = Folder::new();
    let sizegate = folder.start(kafka, SOON);
    let topic = kafka.topic("claims", 1, &[]);
    kafka.create_topic(&format!("{}.claim.missing", topic.name), 1, 1, &[]);
    let bare = kafka.topic("claims", 1, &[]);
    let values: Vec<Vec<u8>> = (1..=2).map(|n| value(100_000, 420 + n)).collect();
    produce(&sizegate, &topic, &values);
    kafka.alter_topic_config(&topic.name, &[("cleanup.policy", Some("compact"))]);
    let sizegate = folder.start(kafka, SOON);
    let object = folder.object_of(&values[1]);
    let kept = fs::read(&object).unwrap();
    fs::remove_file(&object).unwrap();
    let mut connection = Connection::open(sizegate.bootstrap());
    let mut next = 0;
    let mut seen = BTreeMap::new();
    eventually(HANG_TIMEOUT, "the partition is held", || {
        next = consume(&mut connection, &topic, next, 1, &mut seen)?;
        assert!(next <= 1);
        (sum(&sizegate, &topic, "claim_held_partitions") == 1.0).then_some(())
    });
    eventually(
        HANG_TIMEOUT,
        "the log explains why the partition is held",
        || {
            assert!(consume(&mut connection, &topic, next, 1, &mut seen) <= Some(1));
            let log = sizegate.log();
            let mut lines = log.lines();
            lines
                .any(|line| line.contains("the topic is compacted") && line.contains(&topic.name))
                .then_some(())
        },
    );
    assert_eq!(fallen(kafka, &topic), []);
    fs::write(&object, kept).unwrap();
    eventually(
        HANG_TIMEOUT,
        "the consumer resumes after the object is restored",
        || {
            next = consume(&mut connection, &topic, next, 1, &mut seen)?;
            (next == 2).then_some(())
        },
    );
    assert_eq!(seen[&1], sha256(&values[1]));

    let yaml = format!(
        "cluster: {{bootstrap_servers: ['{}']}}\n{}",
        kafka.bootstrap(),
        folder.yaml("")
    );
    let check = command::sizegate(&["check", "--cluster", "--output", "json"], &yaml).json();
    let of = |rule: &str, topic: &Topic| {
        let findings = check["findings"].as_array().unwrap();
        let about = findings.iter().filter(|finding| {
            let topics = finding["topics"].as_array().unwrap();
            finding["rule"] == rule && topics.iter().any(|name| *name == topic.name)
        });
        about
            .map(|finding| finding["fix"].as_str().unwrap().to_owned())
            .collect::<Vec<_>>()
    };
    let fix = of("claim_compacted_fallback", &topic);
    assert!(
        fix[0].contains("on_missing: hold, on_corrupt: hold"),
        "{fix:?}"
    );
    assert_eq!(of("claim_fallback_missing", &topic).len(), 0);
    assert!(
        of("claim_fallback_missing", &bare)[0].contains(&format!("{}.claim.missing", bare.name))
    );
    assert_eq!(of("claim_compacted_fallback", &bare).len(), 0);
}

#[test]
fn on_missing_pass_delivers_the_ticket_and_on_corrupt_hold_blocks_the_partition() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let folder = Folder::new();
    let claim = "  grace: 1s\n  fallback: {on_missing: pass, on_corrupt: hold}\n";
    let mut sizegate = folder.start(kafka, claim);
    let topic = kafka.topic("claims", 1, &[]);
    let values: Vec<Vec<u8>> = (1..=4).map(|n| value(100_000, 440 + n)).collect();
    produce(&sizegate, &topic, &values);
    fs::remove_file(folder.object_of(&values[1])).unwrap();
    let tampered = folder.object_of(&values[3]);
    let kept = fs::read(&tampered).unwrap();
    fs::write(&tampered, "{\"tampered\":true}").unwrap();
    let mut connection = Connection::open(sizegate.bootstrap());
    let mut next = 0;
    let mut seen = BTreeMap::new();
    eventually(
        HANG_TIMEOUT,
        "the partition is held at the last record",
        || {
            next = consume(&mut connection, &topic, next, 1, &mut seen)?;
            assert!(next <= 3);
            (next == 3 && sum(&sizegate, &topic, "claim_held_partitions") == 1.0).then_some(())
        },
    );
    assert_eq!(seen[&2], sha256(&values[2]));
    // The consumer receives the ticket, with its `x-claim-check` header and the reason in
    // `x-claim-error`.
    let fetched = Ask::at(12, 1).send(&mut connection, &topic);
    let passed = open(&batches(&fetched)[0]);
    let (_, parts) = passed.parts().next().unwrap();
    let records = passed.records();
    assert!(records[parts.value.clone().unwrap()].starts_with(b"{\"claimUri\":\""));
    let has = |name: &[u8]| records.windows(name.len()).any(|part| part == name);
    assert!(has(b"x-claim-check") && has(b"x-claim-error\x0emissing"));
    assert_eq!(seen[&1], sha256(&records[parts.value.unwrap()]));
    assert_eq!(sum(&sizegate, &topic, "claim_fallback_records_total"), 0.0);
    // The proxy caches the failure for a minute, so restart it to make it read the restored object.
    fs::write(&tampered, kept).unwrap();
    sizegate.process().signal("KILL");
    let sizegate = folder.start(kafka, claim);
    assert_eq!(read(&sizegate, &topic, 4)[&3], sha256(&values[3]));
}

fn before_scripted(kafka: &Kafka, s3: &S3, more: &str) -> Sizegate {
    let secret = "a secret of thirty-two bytes, yes";
    let yaml = format!(
        "claim_check:\n{}  keys: [{{id: k1, secret: '{secret}'}}]\n{more}\
         rules:\n- name: large\n  topics: ['claims*']\n  limits: {{record_bytes: 64KiB}}\n  action: offload\n",
        s3.yaml()
    );
    Sizegate::start(kafka, &yaml)
}

#[test]
fn a_missing_object_is_retried_with_exponential_backoff_and_jitter() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let s3 = S3::start();
    let sizegate = before_scripted(kafka, &s3, "  grace: 2s\n");
    let topic = with_fallback(kafka, &[]);
    // Produce and read one record at a time. Otherwise the proxy would look up the later objects
    // while it waits for the first. Those results could expire before they are needed, which would
    // distort the measured delays.
    for (n, end) in [(461, 1), (462, 2), (463, 3)] {
        produce(&sizegate, &topic, &[value(100_000, n)]);
        s3.delete_objects();
        assert_eq!(read(&sizegate, &topic, end).len(), 0);
        assert_eq!(fallen(kafka, &topic).len(), end as usize);
    }
    let pauses: Vec<Vec<Duration>> = s3
        .get_times_by_path()
        .values()
        .map(|looks| looks.windows(2).map(|pair| pair[1] - pair[0]).collect())
        .collect();
    assert_eq!(pauses.len(), 3);
    for pauses in &pauses {
        // The maximum delay starts at 100 ms and doubles, so about five delays fill the grace
        // period of two seconds.
        assert!((1..=8).contains(&pauses.len()), "{pauses:?}");
        // Jitter shortens a delay by at most half, and a busy machine can only lengthen it.
        for (pause, n) in pauses.iter().zip(0..) {
            assert!(*pause >= Duration::from_millis(50 << n), "{pauses:?}");
        }
    }
    let grow = |pauses: &Vec<Duration>| pauses.last() > pauses.first();
    assert!(pauses.iter().any(grow), "{pauses:?}");
    assert!(pauses[0] != pauses[1] && pauses[1] != pauses[2]);
}

/// Three consumers fetch the same value, and the download finishes only after their first responses
/// were sent.
#[test]
fn a_slow_download_is_shared_by_consumers_and_serves_their_next_fetch() {
    // A Fetch response waits at most five seconds for a value, and a store request times out after
    // eight. On a busy machine, an attempt can exceed those eight seconds, and the test then
    // repeats it.
    const IN_TIME: Duration = Duration::from_secs(8);
    let kafka = Kafka::shared(LATEST_KAFKA);
    let s3 = S3::start();
    let sizegate = before_scripted(kafka, &s3, "");
    let topic = kafka.topic("claims", 1, &[]);
    let mut offset = 0;
    eventually(
        HANG_TIMEOUT,
        "an attempt finishes within the store's timeout",
        || {
            let content = value(100_000, 470 + offset as u64);
            produce(&sizegate, &topic, std::slice::from_ref(&content));
            let resume = CancellationToken::new();
            let before = s3.request_count("GET");
            s3.script("GET", [Fault::Held(resume.clone())]);
            let began = Instant::now();
            let mut consumers = [(); 3].map(|()| Connection::open(sizegate.bootstrap()));
            let ask = Ask::at(12, offset);
            let were_empty = std::thread::scope(|scope| {
                let asking = consumers.each_mut().map(|connection| {
                    let topic = &topic;
                    scope.spawn(move || ask.send(connection, topic).is_empty())
                });
                asking.map(|asking| asking.join().unwrap())
            });
            resume.cancel();
            for connection in &mut consumers {
                let fetched = eventually(HANG_TIMEOUT, "the value is delivered", || {
                    let fetched = ask.send(connection, &topic);
                    (!fetched.is_empty()).then_some(fetched)
                });
                let batch = open(&fetched);
                let (_, parts) = batch.parts().next().unwrap();
                assert!(batch.records()[parts.value.unwrap()] == content);
            }
            offset += 1;
            let asked = s3.request_count("GET") - before;
            let was_in_time = began.elapsed() < IN_TIME;
            was_in_time.then(|| assert_eq!((were_empty, asked), ([true; 3], 1)))
        },
    );
}

/// The first record goes to the fallback topic because its object is missing. The test then
/// restores the object, and immediately reads a second record that refers to it.
#[test]
fn a_restored_object_is_found_immediately_for_the_next_record() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let folder = Folder::new();
    let topic = with_fallback(kafka, &[]);
    let sizegate = folder.start(kafka, SOON);
    let values = [value(100_000, 480)];
    produce(&sizegate, &topic, &values);
    let object = folder.object_of(&values[0]);
    let kept = fs::read(&object).unwrap();
    fs::remove_file(&object).unwrap();
    assert_eq!(read(&sizegate, &topic, 1).len(), 0);
    fs::write(&object, kept).unwrap();
    produce(&sizegate, &topic, &values);
    assert_eq!(read(&sizegate, &topic, 2)[&1], sha256(&values[0]));
    assert_eq!(fallen(kafka, &topic).len(), 1);
}

#[test]
fn a_missing_bucket_holds_all_partitions_and_limits_retries_to_the_store() {
    const PARTITIONS: i32 = 20;
    let kafka = Kafka::shared(LATEST_KAFKA);
    let s3 = S3::start();
    let sizegate = before_scripted(kafka, &s3, "");
    let topic = kafka.topic("claims", PARTITIONS, &[]);
    let mut connection = Connection::open(sizegate.bootstrap());
    let parts = (0..PARTITIONS).map(|n| {
        let value = value(100_000, 480 + n as u64);
        Part::at(&topic, n, batch([Record::value(value)]).build())
    });
    let parts: Vec<Part> = parts.collect();
    assert!(
        connection
            .produce(9, -1, &parts)
            .iter()
            .all(|of| of.code == 0)
    );
    s3.set_persistent_fault("GET", Some(Fault::Error(404, "NoSuchBucket")));
    let mut request: FetchRequest = Ask::at(12, 0).request(&topic);
    let whole = request.topics[0].partitions[0].clone();
    let partitions = (0..PARTITIONS).map(|n| whole.clone().with_partition(n));
    request.topics[0].partitions = partitions.collect();
    let mut arrived = |request: &FetchRequest| {
        let response = connection.ask(request, 12);
        let partitions = response.responses[0].partitions.clone();
        let bytes = partitions.into_iter().filter_map(|of| of.records);
        bytes.filter(|records| !records.is_empty()).count()
    };
    // The proxy delays each empty response by one second.
    let held = |sizegate: &Sizegate| sum(sizegate, &topic, "claim_held_partitions");
    for _ in 0..6 {
        assert_eq!(arrived(&request), 0);
    }
    eventually(HANG_TIMEOUT, "all partitions are held", || {
        arrived(&request);
        (held(&sizegate) == f64::from(PARTITIONS)).then_some(())
    });
    // Expect one read per partition before the circuit breaker opens, and then about one per
    // backoff interval. Retrying every partition five times would take 100 reads.
    let asked: usize = s3.get_times_by_path().values().map(Vec::len).sum();
    assert!(asked <= 50, "{asked}");
    s3.set_persistent_fault("GET", None);
    eventually(
        HANG_TIMEOUT,
        "all partitions resume after the store recovers",
        || (arrived(&request) == PARTITIONS as usize).then_some(()),
    );
}

/// Makes the store's path a symbolic link to `to`. The change must be atomic: if the path briefly
/// did not exist, every object would appear to be missing.
fn link(folder: &Folder, to: &Path) {
    let link = folder.0.with_extension("link");
    std::os::unix::fs::symlink(to, &link).unwrap();
    fs::rename(link, &folder.0).unwrap();
}

#[test]
fn every_record_is_delivered_or_in_the_fallback_topic_despite_repeated_store_outages() {
    const RECORDS: usize = 10_000;
    const VALUES: usize = 500;
    const LOST: usize = 5;
    let kafka = Kafka::shared(LATEST_KAFKA);
    let folder = Folder::new();
    // A low threshold turns every record into a ticket. The values are small and repeat, so the
    // store stays small.
    let yaml = folder.yaml("  grace: 100ms\n");
    let yaml = yaml.replace(
        "action: offload\n",
        "action: offload\n  offload: {above: 1KiB}\n",
    );
    // With this budget, the cache holds at most half of the values, so they are read from the store
    // repeatedly.
    let sizegate = Sizegate::builder(&kafka.bootstrap())
        .listener("frame_bytes: 2MiB")
        .yaml(&format!("memory: {{budget: 2MiB}}\n{yaml}"))
        .start();
    let topic = with_fallback(kafka, &[]);
    let values: Vec<Vec<u8>> = (0..VALUES)
        .map(|n| value(2_000, 5_000 + n as u64))
        .collect();
    let mut connection = Connection::open(sizegate.bootstrap());
    for _ in 0..RECORDS / VALUES {
        let records = values
            .iter()
            .map(|value| Record::value(value.clone()).key("k"));
        let sent = batch(records).build();
        let response = connection.produce(9, -1, &[Part::new(&topic, sent)]);
        assert_eq!(response[0].code, 0, "{:?}", response[0].text);
    }
    for lost in &values[..LOST] {
        fs::remove_file(folder.object_of(lost)).unwrap();
    }
    // To simulate an outage, the store's path is linked to a file. Every read then fails with an
    // error other than "not found".
    let aside = Folder::new();
    let objects = aside.0.join("objects");
    let file = aside.0.join("file");
    fs::write(&file, "not a folder").unwrap();
    fs::rename(&folder.0, &objects).unwrap();
    link(&folder, &objects);
    let is_over = AtomicBool::new(false);
    let mut seen = BTreeMap::new();
    let mut next = 0;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Relaxed) {
                std::thread::sleep(Duration::from_millis(900));
                link(&folder, &file);
                std::thread::sleep(Duration::from_millis(100));
                link(&folder, &objects);
            }
        });
        let began = Instant::now();
        while next < RECORDS as i64 && began.elapsed() < HANG_TIMEOUT {
            next = consume(&mut connection, &topic, next, 1, &mut seen).unwrap();
        }
        is_over.store(true, Relaxed);
    });
    assert_eq!(next, RECORDS as i64);
    let fallen: Vec<i64> = fallen(kafka, &topic).iter().map(|of| of.at.2).collect();
    let fell: BTreeSet<i64> = fallen.iter().copied().collect();
    for offset in 0..RECORDS {
        let n = offset % VALUES;
        let right = (n >= LOST).then(|| sha256(&values[n]));
        assert_eq!(seen.get(&(offset as i64)), right.as_ref(), "{offset}");
        assert_eq!(fell.contains(&(offset as i64)), n < LOST, "{offset}");
    }
    assert_eq!(
        fell.len(),
        fallen.len(),
        "no fallback record may be duplicated"
    );
}
