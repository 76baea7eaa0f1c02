//! Runs every command that contacts a cluster, a store or a proxy, first with healthy peers and
//! then under an adverse condition.
//!
//! A slow peer must not change the result. With a failing peer, a command must either give the same
//! result or name what it could not read. No object may be deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;
use std::time::{Duration, SystemTime};

use regex::Regex;
use sizegate_test_support::acl::Acl;
use sizegate_test_support::admin::{move_partition, set_quota};
use sizegate_test_support::command::sizegate_without_config;
use sizegate_test_support::kafka::PLAIN_USER;
use sizegate_test_support::store_link::Condition;
use sizegate_test_support::stores::Server;
use sizegate_test_support::{KafkaOptions, Record, batch};

use super::site::{Output, Site};
use super::taps::{EpochEnds, Imitation, limit_connection_rate, limit_connections};
use crate::external::claim::deployment::{folder_of, set_modified};

/// A command line, with its exit code and a part of its output for the contents of [`filled`].
type Row = (&'static str, i32, &'static str);

/// The commands that leave these contents unchanged.
const READING: [Row; 21] = [
    ("check --cluster", 0, "0 errors"),
    ("suggest --from PROXY", 0, "orders"),
    ("align", 0, "famil"),
    ("explain orders --value-bytes 20000", 1, "16,384"),
    (
        "explain orders --value-bytes 20000 --proxy PROXY",
        1,
        "16,384",
    ),
    ("scan orders", 0, "20 batches"),
    ("scan ord*", 0, "orders-dlt"),
    ("divert list", 1, "logs.oversized"),
    ("divert list logs --output json", 1, "\"waiting\": 4"),
    (
        "divert redrive logs --exceed-rule --output json",
        1,
        "\"ready\": 4",
    ),
    ("claim doctor", 0, "reference"),
    ("claim retention-check", 0, "scans"),
    ("claim inspect scans 1 0", 0, "20,000"),
    ("claim redeem scans 1 0 --out value", 0, ""),
    ("claim verify scans --output json", 0, "\"sound\": 24"),
    ("claim orphans", 0, "archive"),
    ("claim gc --apply", 0, "archive"),
    ("claim erase archive 0 0 --apply", 1, "2 records of archive"),
    ("claim fallback scans", 1, "missing"),
    ("claim redrive scans --output json", 1, "\"ready\": 12"),
    ("align --apply", 0, "famil"),
];

/// The commands that change the contents, and therefore run last.
const WRITING: [Row; 3] = [
    (
        "divert redrive logs --exceed-rule --apply --output json",
        0,
        "\"back\": 4",
    ),
    (
        "claim redrive scans --apply --output json",
        0,
        "\"back\": 12",
    ),
    ("probe --like orders", 0, "16,384"),
];

/// The commands that are not tested here: the proxy itself, and those that contact no peer.
const WITHOUT_ROW: [&str; 3] = ["run", "completions", "claim capacity"];
/// The topics that have records in their second partition.
const FILLED_TOPICS: [&str; 5] = ["orders", "logs", "logs.oversized", "scans", "archive"];

fn filled(options: KafkaOptions) -> Site {
    let site = Site::start_with(Server::S3sFs, options);
    site.send_values(&site.orders, 2, 20, 10_000);
    site.send_values(&site.diverting_topic("logs", 2), 2, 4, 20_000);
    site.send_values(&site.topic("scans", 2), 2, 24, 20_000);
    site.lose_and_restore(12);
    // Both partitions refer to one object. Only the second also refers to another object.
    let value = |(partition, seed)| (partition, batch([Record::random(20_000, seed)]));
    site.send(
        &site.topic("archive", 2),
        [(0, 1), (1, 1), (1, 2)].map(value),
    );
    let old = SystemTime::now() - Duration::from_hours(30 * 24);
    for key in site.reference.keys() {
        set_modified(&folder_of(&site.reference).join(key), old);
    }
    site
}

/// Removes the parts of an output that differ between runs: numbers, ids, whitespace and the notice
/// about a slow broker.
fn stable(output: &Output) -> (i32, String) {
    static VARIABLE: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"sizegate: waiting for .*|\b[0-9a-f]{4,}\b|\d|\s").unwrap());
    (
        output.code,
        VARIABLE.replace_all(&output.text, "").into_owned(),
    )
}

/// Runs every row before and after `impose` creates the condition. `incomplete` is a pattern for
/// the words with which a command names what it could not read. It is `None` if the peer is only
/// slow.
fn check(impose: impl FnOnce(&mut Site), incomplete: Option<&str>) {
    check_with(KafkaOptions::default(), impose, incomplete);
}

/// Like [`check`], with options for the broker. Returns each command's exit code under the
/// condition.
fn check_with(
    options: KafkaOptions,
    impose: impl FnOnce(&mut Site),
    incomplete: Option<&str>,
) -> BTreeMap<&'static str, i32> {
    let mut site = filled(options);
    let objects = |site: &Site| {
        (
            Vec::from_iter(site.bucket.objects().into_iter().map(|it| it.key)),
            site.reference.keys(),
        )
    };
    let stored = objects(&site);
    // With a failing peer, the commands run concurrently, because they mostly wait. A slow peer
    // gets them one at a time.
    let run = |site: &Site, rows: &[Row], concurrency: usize| {
        let groups = rows
            .chunks(concurrency)
            .map(|rows| Vec::from_iter(rows.iter().map(|row| site.spawn(row.0))));
        Vec::from_iter(groups.flatten().map(Output::of))
    };
    let mut faults = Vec::new();
    let has_result = |(_, code, words): &Row, output: &Output| {
        output.code == *code && output.text.contains(words)
    };
    let healthy = run(&site, &READING, 4);
    for (row, output) in READING
        .iter()
        .zip(&healthy)
        .filter(|(row, output)| !has_result(row, output))
    {
        faults.push(format!(
            "While all is well, `{}` exits with {}:\n{}",
            row.0, output.code, output.text
        ));
    }
    impose(&mut site);
    let incomplete = incomplete.map(|words| Regex::new(words).unwrap());
    let concurrency = if incomplete.is_some() {
        READING.len()
    } else {
        1
    };
    let outputs = [
        run(&site, &READING, concurrency),
        run(&site, &WRITING, concurrency),
    ];
    let mut changed_results = 0;
    for (at, (row, output)) in READING
        .iter()
        .chain(&WRITING)
        .zip(outputs.iter().flatten())
        .enumerate()
    {
        let before = healthy.get(at);
        if has_result(row, output) && before.is_none_or(|before| stable(before) == stable(output)) {
            continue;
        }
        changed_results += 1;
        let text = Vec::from_iter(output.text.split_whitespace()).join(" ");
        if !incomplete
            .as_ref()
            .is_some_and(|words| words.is_match(&text))
        {
            let before = before.map_or("", |it| &it.text);
            faults.push(format!(
                "`{}` exits with {}:\n{}\nWhile all is well:\n{before}",
                row.0, output.code, output.text
            ));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    assert_eq!(changed_results > 0, incomplete.is_some());
    assert_eq!(objects(&site), stored);
    let rows = READING.iter().chain(&WRITING).map(|row| row.0);
    rows.zip(outputs.iter().flatten().map(|it| it.code))
        .collect()
}

fn deny(site: &Site, permission: &str) {
    for acl in Acl::named_in(permission, PLAIN_USER.0) {
        Acl {
            allows: false,
            ..acl
        }
        .create(&site.kafka);
    }
}

/// Lists the commands below these words, as the help shows them.
fn commands(words: &[&str]) -> Vec<String> {
    let help = sizegate_without_config(&[words, &["--help"]].concat()).out;
    let Some((_, list)) = help.split_once("\nCommands:\n") else {
        return vec![words.join(" ")];
    };
    let lines = list
        .lines()
        .take_while(|line| !line.is_empty())
        .filter(|line| !line.starts_with("   "));
    let names = lines
        .filter_map(|line| line.split_whitespace().next())
        .filter(|name| *name != "help");
    names
        .flat_map(|name| commands(&[words, &[name]].concat()))
        .collect()
}

#[test]
fn every_command_has_a_row() {
    let has_row = |command: &String| {
        let mut lines = READING
            .iter()
            .chain(&WRITING)
            .map(|row| format!("{} ", row.0));
        lines.any(|line| line.starts_with(&format!("{command} ")))
    };
    let without_row = commands(&[])
        .into_iter()
        .filter(|command| !has_row(command));
    assert_eq!(
        BTreeSet::from_iter(without_row),
        WITHOUT_ROW.map(String::from).into()
    );
}

#[test]
fn with_a_partition_that_has_no_leader() {
    let impose = |site: &mut Site| {
        let second = site.kafka.add_broker();
        for topic in FILLED_TOPICS {
            move_partition(&site.kafka.bootstrap(), topic, 1, second);
        }
        site.kafka.shut_down(second);
    };
    check(
        impose,
        Some(r"(orders|logs|oversized|scans|archive)-1\b.{0,40}(LEADER_NOT_AVAILABLE|no leader)"),
    );
}

#[test]
fn with_a_truncated_segment_on_the_only_broker() {
    let impose = |site: &mut Site| {
        // Every record of `logs` was diverted, so its segments are empty.
        for topic in FILLED_TOPICS.into_iter().filter(|it| *it != "logs") {
            site.kafka.truncate_segment(1, topic, 1);
        }
    };
    let codes = check_with(
        KafkaOptions::default().apart([1]),
        impose,
        Some(r"(orders|logs|oversized|scans|archive)-1 at offset \d+ cannot be read"),
    );
    for command in ["claim gc --apply", "scan orders", "divert list"] {
        assert_eq!(codes[command], 2, "{command}");
    }
}

#[test]
fn with_topics_that_may_not_be_read() {
    let impose = |site: &mut Site| {
        FILLED_TOPICS
            .iter()
            .for_each(|topic| deny(site, &format!("Read on `{topic}`")))
    };
    check(
        impose,
        Some("not authorized to read topic (orders|logs|scans|archive)"),
    );
}

#[test]
fn with_configs_that_may_not_be_read() {
    check(
        |site| deny(site, "DescribeConfigs on all topics"),
        Some(r#"DescribeConfigs|"first_expiry": "unknown""#),
    );
}

#[test]
fn with_quotas() {
    let impose = |site: &mut Site| {
        site.limit_fetches(30_000.0);
        set_quota(
            &site.kafka.bootstrap(),
            "sizegate",
            "producer_byte_rate",
            6_000.0,
        );
    };
    check(impose, None);
}

#[test]
fn with_a_limit_on_connections() {
    check(|site| limit_connections(&site.kafka, 10), None);
}

#[test]
fn with_a_limit_on_the_rate_of_connections() {
    check(|site| limit_connection_rate(&site.kafka, 5.0), None);
}

#[test]
fn with_records_that_arrive_with_a_throttle_time() {
    check(|site| site.taps.imitate(Imitation::ThrottledRecords), None);
}

#[test]
fn with_a_broker_that_refuses_the_debugging_replica() {
    let refusal = Imitation::RefusedReplica(EpochEnds::Real);
    check(|site| site.taps.imitate(refusal), None);
}

#[test]
fn with_slow_links() {
    let impose = |site: &mut Site| {
        site.broker_link.set(Condition::Throttled(200_000));
        site.store_link.set(Condition::Throttled(200_000));
    };
    check(impose, None);
}

#[test]
fn with_a_store_that_fails() {
    let error = Condition::Responds(
        "500 Internal Server Error",
        "<Error><Code>InternalError</Code></Error>",
    );
    check(
        |site| site.store_link.set(error),
        Some("InternalError|HTTP 500"),
    );
}

#[test]
fn with_a_store_that_throttles() {
    check(|site| site.store_link.set(Condition::RateLimited(20)), None);
}
