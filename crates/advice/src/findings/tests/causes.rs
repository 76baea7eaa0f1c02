//! Tests that each cause produces a single finding, whose fix covers every affected topic.

use sizegate_protocol::vocabulary::{Codec, CompressionType};

use super::*;

#[test]
fn one_cause_is_one_finding_whose_fix_covers_every_topic() {
    for count in [1, 5, 6, 286] {
        let topic = |number: usize| {
            let mut topic = TopicFacts::absent(format!("t{number:03}").into(), false);
            topic.edit().compression_type = Some(Setting::of(
                CompressionType::Stored(Codec::Zstd),
                SettingSource::Topic,
            ));
            topic
        };
        let facts = ClusterFacts {
            topics: (0..count).map(topic).collect(),
            ..ClusterFacts::default()
        };
        let found = find(&Comparison::new(&config(""), &facts).unwrap());
        assert_eq!(
            (found.len(), found[0].topics.len(), found[0].values.len()),
            (1, count, count)
        );
        let (condition, commands) = found[0].fix.split_once("Then run: ").unwrap();
        assert!(condition.contains("every producer compress"), "{condition}");
        let script = format!(
            "kafka-configs.sh() {{ echo \"$7\"; }}\n{}",
            sizegate_protocol::text::shell_command("", commands)
        );
        assert!(script.lines().all(|line| line.len() <= 80), "{script}");
        let output = std::process::Command::new("bash")
            .args(["-c", &script])
            .output()
            .unwrap();
        assert_eq!(
            Vec::from_iter(String::from_utf8(output.stdout).unwrap().lines()),
            found[0].topics
        );
    }
}

#[test]
fn the_fix_for_one_cause_has_the_right_command_for_each_topic() {
    let facts = cluster(&[("a", MIB), ("b", MIB), ("c", 1_000), ("d", 1_000)]);
    let config = config(
        "rules: [{name: all, topics: [a, b], limits: {record_bytes: 64KiB}, action: divert},\n\
                         {name: c, topics: [c], limits: {batch_bytes: 2MiB}},\n\
                         {name: d, topics: [d], limits: {batch_bytes: 3MiB}}]",
    );
    let found = find(&Comparison::new(&config, &facts).unwrap());
    let of = |rule| Vec::from_iter(found.iter().filter(|finding| finding.rule == rule));
    let [above] = of(FindingRule::RuleAboveTopic).try_into().unwrap();
    let changes = above
        .fix
        .split(" && ")
        .map(|command| command.split_once("--entity-name ").unwrap().1);
    assert_eq!(
        Vec::from_iter(changes),
        [
            "c --add-config max.message.bytes=2097152",
            "d --add-config max.message.bytes=3145728"
        ]
    );
    let [missing] = of(FindingRule::DivertTopicUnusable).try_into().unwrap();
    assert_eq!(missing.topics, ["a", "b"]);
    assert!(
        missing.why.starts_with("The side topic does not exist"),
        "{missing:?}"
    );
    let commands = missing
        .fix
        .split(" && ")
        .map(|command| command.split(' ').nth(5).unwrap());
    assert_eq!(Vec::from_iter(commands), ["a.oversized", "b.oversized"]);
}

/// Returns a cluster with `count` numbered sets of topics. A set has one topic for each suffix,
/// such as `t000` and `t000-dlt`.
fn numbered(
    count: usize,
    suffixes: &[&str],
    topic: impl Fn(TopicFacts) -> TopicFacts,
) -> ClusterFacts {
    let names = (0..count).flat_map(|number| {
        suffixes
            .iter()
            .map(move |suffix| format!("t{number:03}{suffix}"))
    });
    let names = Vec::from_iter(names);
    let mut facts = cluster(&Vec::from_iter(names.iter().map(|name| (&**name, MIB))));
    facts.topics = facts.topics.into_iter().map(topic).collect();
    facts.topics.sort_by(|a, b| a.name.cmp(&b.name));
    facts
}

#[test]
fn more_topics_with_the_same_problems_add_no_finding() {
    fn set<T: Copy>(value: T) -> Option<Setting<T>> {
        Some(Setting::of(value, SettingSource::Topic))
    }
    let changes: [fn(&mut TopicFacts); 6] = [
        |topic| {
            topic.edit().retention.retention_ms =
                set(if topic.name.len() == 4 { -1 } else { 1 << 40 })
        },
        |topic| topic.edit().retention.retention_ms = set(1 << 40),
        |topic| {
            topic.edit().retention.cleanup = set(Cleanup {
                deletes: false,
                compacts: true,
            })
        },
        |topic| {
            topic.edit().max_decompressed_message_bytes = set(100_000 / topic.name.len() as u64)
        },
        |topic| topic.edit().segment_bytes = set(100_000),
        |topic| {
            topic.edit().compression_type = set(if topic.name.len() == 4 {
                CompressionType::Stored(Codec::Gzip)
            } else {
                CompressionType::Producer
            })
        },
    ];
    let family = "families: {members: [{main: '/t[0-9]+/', retry: ['{main}-retry'], dead_letter: ['{main}-dlt']}]}\n";
    let rule = |rest: &str| format!("rules: [{{name: main, topics: ['/t[0-9]+/'], {rest}}}]\n");
    let claim = "claim_check: {store: 'file:///tmp/objects', retention: 7d, \
                 keys: [{id: k, secret: 0123456789abcdef0123456789abcdef}]}\n";
    let configs = [
        String::new(),
        "ignore: [{finding: family_member_too_small, reason: unused}]".to_owned(),
        family.to_owned(),
        format!("{family}ignore: [{{finding: family_member_too_small, reason: unused}}]"),
        family.replace("]}]}", "], writer_max_request_size: none}]}")
            + "ignore: [{finding: family_member_too_small, reason: unused}]",
        family.replace("]}]}", "], writer_max_request_size: none}]}"),
        format!("{family}{}", rule("limits: {record_bytes: 970KiB}")),
        format!(
            "{family}rules: [{{name: dead, topics: ['*-dlt'], limits: {{value_bytes: 100KiB}}}}]"
        ),
        rule("limits: {record_bytes: 64KiB}, action: divert"),
        rule("limits: {batch_bytes: 2MiB}"),
        rule("topic_config: {max_message_bytes: {max: 512KiB}}"),
        format!(
            "{claim}{}",
            rule("limits: {record_bytes: 64KiB}, action: offload")
        ),
    ];
    let mut seen = std::collections::BTreeSet::new();
    for (yaml, change) in configs
        .iter()
        .flat_map(|yaml| changes.map(|change| (yaml, change)))
    {
        for suffixes in [
            &[""][..],
            &["", "-dlt"],
            &["", "-retry", "-dlt", ".oversized", ".claim.missing"],
        ] {
            let [one, many] = [1, 12].map(|count| {
                let facts = numbered(count, suffixes, |mut topic| {
                    topic.edit().retention.cleanup = set(Cleanup {
                        deletes: true,
                        compacts: false,
                    });
                    topic.edit().retention.retention_ms = set(1_000);
                    topic.edit().retention.segment_ms = set(1_000);
                    change(&mut topic);
                    topic
                });
                let mut found = find(&Comparison::new(&config(yaml), &facts).unwrap());
                // Ignore the findings about configured names that match no topic, because their
                // number does not grow with `count`.
                found.retain(|finding| {
                    finding
                        .values
                        .iter()
                        .all(|value| value.key != "topic" || value.of != "families.members")
                });
                found.retain(|finding| !finding.topics.is_empty());
                found
            });
            let summary = |found: &[Finding], scale: usize| {
                Vec::from_iter(
                    found
                        .iter()
                        .map(|finding| (finding.rule, finding.topics.len() * scale)),
                )
            };
            assert_eq!(summary(&one, 12), summary(&many, 1), "{yaml}{many:#?}");
            for (one, many) in one.iter().zip(&many) {
                let names_topics = one.fix.contains("t000") && !one.fix.contains(", as in {");
                assert_eq!(names_topics, many.fix.contains("t011"), "{many:#?}");
                seen.insert(one.rule.label());
            }
        }
    }
    assert_eq!(
        Vec::from_iter(seen).join(" "),
        "claim_compacted claim_compacted_fallback claim_fallback_missing claim_member_inline claim_retention_short \
         decompressed_below_limit divert_compacted divert_retention_short divert_topic_unusable family_codec \
         family_member_absent family_member_too_small family_uncompressed family_writer_too_small recompressed \
         rule_above_topic segment_below_limit small_batch_limit topic_config_broken"
    );
}

#[test]
fn the_fix_for_many_topics_leaves_out_an_acknowledged_one() {
    let facts = numbered(8, &["", "-dlt"], |topic| topic);
    let declared = "families: {members: [{main: '/t[0-9]+/', dead_letter: ['{main}-dlt']}]}\n";
    for (families, fix) in [
        (
            declared,
            "for topic in t000-dlt t001-dlt t002-dlt t004-dlt t005-dlt t006-dlt t007-dlt; do kafka-configs.sh",
        ),
        (
            "",
            "Set record_bytes: 982962 for t000, t001, t002, t004, t005, t006, t007 in",
        ),
    ] {
        let config = config(&format!(
            "{families}ignore: [{{finding: family_member_too_small, topic: t003-dlt, reason: unused}}]"
        ));
        let mut found = find(&Comparison::new(&config, &facts).unwrap());
        let [ignored] = acknowledge(&mut found, &config.ignore).try_into().unwrap();
        assert_eq!(ignored.finding.topics, ["t003-dlt"]);
        found.retain(|finding| finding.rule == FindingRule::FamilyMemberTooSmall);
        let [open] = found.try_into().unwrap();
        assert!(open.fix.starts_with(fix), "{open:?}");
    }
}

#[test]
fn detected_families_with_default_limits_get_one_short_finding_whose_fix_or_ignore_entry_leaves_none()
 {
    let facts = numbered(2, &["", "-dlt", "-retry-0"], |topic| topic);
    let open = |yaml: &str| {
        let config = crate::testing::config(yaml);
        let mut found = find(&Comparison::new(&config, &facts).unwrap());
        acknowledge(&mut found, &config.ignore);
        found.retain(|finding| finding.rule.label().starts_with("family_"));
        found
    };
    let [finding] = open("").try_into().unwrap();
    assert_eq!(
        (finding.topics.len(), finding.values.len(), &finding.also),
        (4, 1, &None)
    );
    assert_eq!(
        finding.fix,
        "Set record_bytes: 982962 for t000, t001 in the configuration"
    );
    let limited = |bytes| {
        format!("rules: [{{name: r, topics: [t000, t001], limits: {{record_bytes: {bytes}}}}}]")
    };
    assert_eq!(open(&limited(982_962)), []);
    // At this size, Java's estimate is 76 bytes larger than the record. This is therefore the
    // smallest record limit for which the estimate plus the headroom exceeds the default
    // `max.request.size`.
    assert_ne!(open(&limited(1_048_576 - 65_536 - 76 + 1)), []);
    assert!(open("ignore: [{finding: family_member_too_small, reason: Unused.}]").is_empty());
}

#[test]
fn the_example_for_a_detected_family_declares_all_its_members_and_removes_its_finding() {
    let mut facts = numbered(2, &["", "-dlt", "-retry-0", "-retry-1"], |topic| topic);
    for member in facts.topics.iter_mut().filter(|topic| topic.name.len() > 4) {
        member.edit().max_message_bytes = Some(Setting::of(2 * MIB, SettingSource::Topic));
    }
    let fix = first(FindingRule::FamilyWriterTooSmall, "", &facts)
        .unwrap()
        .fix;
    let entry = &fix[fix.find('{').unwrap()..=fix.rfind('}').unwrap()];
    let declared = format!("families: {{members: [{entry}]}}");
    let left = first(FindingRule::FamilyWriterTooSmall, &declared, &facts).unwrap();
    assert_eq!(left.topics, ["t001-dlt", "t001-retry-0", "t001-retry-1"]);
}
