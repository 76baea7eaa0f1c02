//! Runs every command that reads the cluster while sizegate's user lacks one permission. Each
//! permission that `docs/reference/access.md` lists is denied in turn.

mod cluster;

use std::collections::HashMap;
use std::fs;
use std::sync::LazyLock;

use regex::Regex;
use sizegate_test_support::acl::Acl;
use sizegate_test_support::programs;

use self::cluster::{Cluster, Output, USER};

/// The commands that change nothing. Each entry has the name used in [`CASES`], the arguments, and
/// the exit code that is expected when no permission is denied.
const COMMANDS: [(&str, &str, i32); 22] = [
    ("check", "check --cluster", 0),
    ("align", "align", 0),
    ("explain", "explain orders --value-bytes 1000", 0),
    (
        "explain-logs",
        "explain logs --client kcat --value-bytes 100000",
        0,
    ),
    (
        "explain-set",
        "explain orders --set max.message.bytes=110000",
        0,
    ),
    (
        "explain-proxy",
        "explain orders --value-bytes 1000 --proxy PROXY",
        0,
    ),
    ("scan", "scan orders", 0),
    ("probe", "probe --like orders", 0),
    ("list", "divert list", 1),
    ("list-logs", "divert list logs", 1),
    ("list-traces", "divert list traces", 0),
    ("redrive-logs", "divert redrive logs --exceed-rule", 1),
    ("doctor", "claim doctor", 0),
    ("retention", "claim retention-check", 0),
    ("inspect", "claim inspect scans 0 0", 0),
    ("redeem", "claim redeem scans 0 0 --out value", 0),
    ("verify", "claim verify scans", 0),
    ("orphans", "claim orphans", 0),
    ("gc", "claim gc", 0),
    ("erase", "claim erase scans 0 0", 1),
    ("fallback", "claim fallback scans", 1),
    ("redrive-scans", "claim redrive scans", 1),
];

/// The commands that would change something. They run only in cases in which they must be refused.
const WRITING_COMMANDS: [(&str, &str); 3] = [
    ("probe-orders", "probe orders --yes"),
    ("apply-logs", "divert redrive logs --exceed-rule --apply"),
    ("apply-scans", "claim redrive scans --apply"),
];

/// The permissions to deny, grouped by their row in the table of `docs/reference/access.md`. Each
/// permission lists the commands that must report it as missing, as `name=exit code`. Every other
/// command must print the same output as with all permissions.
const CASES: [(&str, &[(&str, &str)]); 10] = [
    (
        "Describe and DescribeConfigs on topics",
        &[
            (
                "Describe on `orders`",
                "check=2 align=2 explain=2 explain-set=0 explain-proxy=2 scan=2 probe=0 probe-orders=2",
            ),
            (
                "Describe on `orders-dlt`",
                "check=1 align=2 explain=0 explain-set=0 explain-proxy=0 scan=0 probe=0",
            ),
            (
                "Describe on `logs`",
                "check=2 explain-logs=2 list=2 list-logs=1 redrive-logs=2",
            ),
            ("Describe on `traces`", "check=2 list=1"),
            (
                "Describe on `logs.oversized`",
                "check=1 explain-logs=0 list=2 list-logs=2 redrive-logs=2",
            ),
            (
                "Describe on `scans`",
                "check=2 doctor=1 retention=2 inspect=2 redeem=2 verify=2 orphans=2 gc=2 erase=2 fallback=1 redrive-scans=2",
            ),
            (
                "Describe on `photos`",
                "check=2 doctor=1 retention=2 orphans=0 gc=0",
            ),
            (
                "DescribeConfigs on all topics",
                "check=2 align=2 explain=2 explain-logs=2 explain-set=0 explain-proxy=2 scan=0 probe=2 list=1 list-logs=1 \
                 redrive-logs=2 doctor=1 retention=2 verify=0 erase=1",
            ),
        ],
    ),
    (
        "DescribeConfigs on the cluster",
        &[(
            "DescribeConfigs on the cluster",
            "check=2 align=0 explain=0 explain-logs=0 explain-set=0",
        )],
    ),
    (
        "Describe on the cluster",
        &[("Describe on the cluster", "check=0")],
    ),
    (
        "Write on side topics",
        &[("Write on `logs.oversized`", "check=1")],
    ),
    (
        "Write on `refusals.topic`",
        &[("Write on `refusals`", "check=0")],
    ),
    (
        "Describe, Read and Write on fallback topics",
        &[
            (
                "Describe on `scans.claim.missing`",
                "check=1 doctor=1 retention=0 orphans=2 gc=2 erase=1 fallback=2 redrive-scans=2",
            ),
            (
                "Read on `scans.claim.missing`",
                "orphans=2 gc=2 erase=1 fallback=2 redrive-scans=2",
            ),
            ("Write on `scans.claim.missing`", "check=0"),
        ],
    ),
    (
        "Read on topics",
        &[
            ("Read on `orders`", "scan=2"),
            ("Read on `logs`", "list=1 list-logs=1 redrive-logs=2"),
            (
                "Read on `logs.oversized`",
                "list=2 list-logs=2 redrive-logs=2",
            ),
            (
                "Read on `scans`",
                "check=0 doctor=0 retention=0 inspect=2 redeem=2 verify=2 orphans=2 gc=2 erase=2 fallback=1 redrive-scans=2",
            ),
        ],
    ),
    (
        "Write on a topic",
        &[
            ("Write on `orders`", "probe-orders=2"),
            ("Write on `logs`", "apply-logs=2"),
            ("Write on `scans`", "apply-scans=2"),
        ],
    ),
    (
        "Create, Write and Delete on the topic prefix `sizegate-probe-`",
        &[
            ("Create on the topic prefix `sizegate-probe-`", "probe=2"),
            ("Write on the topic prefix `sizegate-probe-`", "probe=2"),
            ("Delete on the topic prefix `sizegate-probe-`", "probe=0"),
        ],
    ),
    // `families::align` covers `align --apply`.
    (
        "AlterConfigs on topics",
        &[("AlterConfigs on all topics", "explain-set=0")],
    ),
];

#[test]
fn every_documented_permission_has_a_case() {
    let page = fs::read_to_string(programs::repo().join("docs/reference/access.md")).unwrap();
    let (_, table) = page
        .split_once("| Permission | Needed for |\n|---|---|\n")
        .unwrap();
    let rows = table.lines().map_while(|row| row.split('|').nth(1));
    assert_eq!(
        Vec::from_iter(rows.map(str::trim)),
        CASES.map(|(row, _)| row)
    );
}

#[test]
fn every_command_names_the_permission_that_it_lacks_and_fails_only_if_it_skipped_its_work() {
    let cluster = Cluster::start();
    let complete = cluster.run_all(&COMMANDS.map(|(_, command, _)| command));
    for ((name, _, code), output) in COMMANDS.iter().zip(&complete) {
        assert_eq!(output.code, *code, "{name}: {}", output.text);
    }
    let mut faults = Vec::new();
    let mut cases = Vec::from_iter(CASES.iter().flat_map(|(_, cases)| *cases));
    // Run the Delete case last, because it leaves a scratch topic behind that the other cases would
    // report.
    cases.sort_by_key(|(denied, _)| denied.starts_with("Delete"));
    for (denied, affected) in cases {
        let affected = affected
            .split_whitespace()
            .map(|it| it.split_once('=').unwrap());
        let mut affected: HashMap<&str, i32> = affected
            .map(|(name, code)| (name, code.parse().unwrap()))
            .collect();
        let writing = WRITING_COMMANDS
            .into_iter()
            .filter(|(name, _)| affected.contains_key(name));
        let reading = COMMANDS
            .into_iter()
            .map(|(name, command, _)| (name, command));
        let (names, commands): (Vec<_>, Vec<_>) = reading.chain(writing).unzip();
        let acl = Acl {
            allows: false,
            ..Acl::named_in(denied, USER).remove(0)
        };
        acl.create(&cluster.kafka);
        for (at, output) in cluster.run_all(&commands).iter().enumerate() {
            let is_right = match affected.remove(names[at]) {
                Some(code) => output.code == code && output.text.contains(&acl.operation),
                None => stable(output) == stable(&complete[at]),
            };
            if !is_right {
                faults.push(format!(
                    "Without {denied}, {} exits with {}:\n{}\nWith every permission:\n{}",
                    names[at],
                    output.code,
                    output.text,
                    complete.get(at).map_or("", |it| &it.text)
                ));
            }
        }
        assert!(affected.is_empty(), "unknown commands: {affected:?}");
        acl.delete(&cluster.kafka);
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

fn deny_describe(topic: &str) -> Acl {
    Acl {
        allows: false,
        ..Acl::named_in(&format!("Describe on `{topic}`"), USER).remove(0)
    }
}

#[test]
fn scheduled_commands_fail_if_the_login_sees_nothing_but_not_for_a_hidden_topic_without_values() {
    let cluster = Cluster::start();
    let list = || cluster.run_all(&["divert list"]).remove(0);
    // To this user, a deleted topic and its side topic look the same as hidden ones. So hidden
    // topics are not a failure as long as the command can list another topic.
    for topic in ["logs", "logs.oversized"] {
        deny_describe(topic).create(&cluster.kafka);
    }
    assert_eq!(list().code, 0, "{}", list().text);
    let everything = deny_describe("*");
    everything.create(&cluster.kafka);
    let blind = list();
    assert_eq!(blind.code, 2, "{}", blind.text);
    assert!(
        blind
            .text
            .contains("topic logs and its side topic are hidden"),
        "{}",
        blind.text
    );
    everything.delete(&cluster.kafka);

    deny_describe("scans").create(&cluster.kafka);
    let collecting = ["claim gc", "claim gc --gone-topics", "claim orphans"];
    assert!(
        cluster
            .run_all(&collecting)
            .iter()
            .all(|output| output.code == 2)
    );
    cluster
        .store
        .keys()
        .iter()
        .filter(|key| key.contains("/dt="))
        .for_each(|key| cluster.store.delete(key));
    for output in cluster.run_all(&collecting) {
        assert_eq!(output.code, 0, "{}", output.text);
        assert!(
            output
                .text
                .contains("topic scans is hidden, but has no objects"),
            "{}",
            output.text
        );
    }
}

/// Normalizes an output by removing the parts that differ between runs: numbers, ids, whitespace
/// and the slow-broker notice.
fn stable(output: &Output) -> (i32, String) {
    static VARIABLE: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"sizegate: waiting for .*|\b[0-9a-f]{4,}\b|\d|\s").unwrap());
    (
        output.code,
        VARIABLE.replace_all(&output.text, "").into_owned(),
    )
}
