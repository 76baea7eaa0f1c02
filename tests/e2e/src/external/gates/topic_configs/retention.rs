//! Tests that the `config` gate keeps tickets from outliving their objects.

use sizegate_test_support::process::new_dir;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, LATEST_KAFKA, Sizegate, eventually, unique,
};

use super::{file, replace, value};
use crate::governed::{create, set};

/// Offloaded objects are kept for 16 days by default. A topic's `retention.ms` plus its
/// `segment.ms` plus a one-day margin must not exceed that.
#[test]
fn a_topic_does_not_keep_tickets_for_longer_than_their_objects_are_kept() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let stem = unique("life");
    let folder = new_dir("claims");
    let rules = format!(
        "claim_check:\n  store: file://{}\n  keys: [{{id: k1, secret: 'a secret of thirty-two bytes, yes'}}]\n\
             rules:\n- name: large\n  topics: ['{stem}-*']\n  limits: {{record_bytes: 64KiB}}\n  action: offload\n  \
             offload: {{redeem: false}}\n",
        folder.display()
    );
    let sizegate = Sizegate::start(kafka, &rules);
    let mut connection = Connection::open(sizegate.bootstrap());
    let days = |days: i64| (days * 86_400_000).to_string();
    let week = days(7);
    let own = format!("{stem}-own");
    let other = unique("other");
    for topic in [&own, &other] {
        let configs = [("retention.ms", week.as_str()), ("segment.ms", &week)];
        kafka.create_topic(topic, 1, 1, &configs);
    }
    for (key, value, code) in [
        ("retention.ms", days(9), 44),
        ("retention.ms", "-1".to_owned(), 44),
        ("segment.ms", days(9), 44),
        ("cleanup.policy", "compact".to_owned(), 44),
        ("cleanup.policy", "delete".to_owned(), 0),
        ("retention.ms", days(8), 0),
        ("max.message.bytes", "2000000".to_owned(), 0),
        ("retention.ms", days(9), 44),
        ("retention.ms", days(3), 0),
    ] {
        let (told, said) = set(&mut connection, &own, &[(0, key, Some(&value))]);
        assert_eq!(told, code, "{key}={value}: {said}");
        if code != 0 {
            let tail = format!("[gate=config key={key} value={value} source=rule");
            for words in [&tail, "kept for only 16d", "rule=large"] {
                assert!(said.contains(words), "{words}: {said}");
            }
        }
    }
    // The controller acknowledges a change before the broker has applied it.
    eventually(HANG_TIMEOUT, "the topic's retention is three days", || {
        (value(kafka, &own, "retention.ms") == (days(3), true)).then_some(())
    });
    // `explain --set` predicts the same verdicts.
    let config = file(kafka.bootstrap(), &rules);
    let new = format!("{stem}-explained");
    let three_days = format!("retention.ms={}", days(3));
    for (topic, change, code, words) in [
        (
            &own,
            "retention.ms=-1",
            1,
            "[gate=config key=retention.ms value=-1 source=rule",
        ),
        (
            &own,
            "cleanup.policy=compact",
            1,
            "[gate=config key=cleanup.policy value=compact source=rule",
        ),
        (&new, "retention.ms=-1", 0, "passes: "),
        (&own, &three_days, 0, "passes: "),
        (&other, "retention.ms=-1", 0, "passes: "),
    ] {
        let (exit, said) = super::sizegate(&["explain", topic, "--set", change], &config);
        assert_eq!(exit, Some(code), "{topic} {change}: {said}");
        assert!(said.contains(words), "{words}: {said}");
        assert_eq!(
            said.contains("not checked by sizegate"),
            *topic == other,
            "{said}"
        );
    }
    // APPEND and SUBTRACT, which add or remove one item of a list, are also checked.
    for (operation, word) in [(2, "compact"), (3, "delete")] {
        let change = [(operation, "cleanup.policy", Some(word))];
        let (told, said) = set(&mut connection, &own, &change);
        assert_eq!(told, 44, "{word}: {said}");
        assert!(said.contains("would keep them indefinitely"), "{said}");
    }
    assert_eq!(value(kafka, &own, "cleanup.policy").0, "delete");
    // A topic that holds no tickets may have any retention.
    let (told, said) = set(&mut connection, &other, &[(0, "retention.ms", Some("-1"))]);
    assert_eq!(told, 0, "{said}");

    // The same check applies to AlterConfigs, which replaces all overrides. A new topic has no
    // tickets that could expire.
    let long = days(20);
    let (told, said) = replace(&mut connection, 1, &own, &[("retention.ms", Some(&long))]);
    assert_eq!(told, 44, "{said}");
    let new = format!("{stem}-new");
    let configs = [("retention.ms", Some(&*long))];
    let (told, said) = create(&mut connection, 7, &[(&new, &configs)]).remove(0);
    assert_eq!(told, 0, "{said}");
    let _ = std::fs::remove_dir_all(&folder);
}
