//! Tests that the `config` gate keeps a change from opening a gap in a family.

use sizegate_test_support::sizegate::program;
use sizegate_test_support::{Connection, Kafka, LATEST_KAFKA, Sizegate, unique};

use super::{Pair, appears, becomes, file, replace};
use crate::governed::{MAX, change, create, families, is_refused, set};

#[test]
fn a_change_that_would_open_a_gap_in_a_family_says_what_to_change_first() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let Pair { main, dlt } = Pair::new(kafka);
    let sizegate = Sizegate::start(kafka, &families(&main, "enforce"));
    let mut connection = Connection::open(sizegate.bootstrap());
    let c = &mut connection;
    // Raising the main topic's limit above what its member allows is refused.
    let told = set(c, &main, &[(0, MAX, Some("2000000"))]);
    is_refused(
        &told,
        &[
            &format!(
                "with max.message.bytes=2,000,000, the topic would accept batches that are too large for family member {dlt}, which allows 1,065,536 minus 65,536 of headroom."
            ),
            &format!("First raise max.message.bytes of {dlt} to 2065536, then repeat this change"),
            &format!(
                "[gate=config key=max.message.bytes size_bytes=2000000 limit_bytes=1000000 source=family member={dlt} headroom_bytes=65536 topic={main}"
            ),
        ],
    );
    // Setting the member's limit one byte too low is refused. A segment size that is too small is
    // also refused.
    let told = set(c, &dlt, &[(0, MAX, Some("1065535"))]);
    is_refused(
        &told,
        &[
            &format!(
                "max.message.bytes=1,065,535 is too small for its main topic {main}, which requires 1,000,000 plus 65,536 of headroom. Set max.message.bytes to at least 1065536."
            ),
            &format!("source=family main={main}"),
        ],
    );
    let told = set(c, &dlt, &[(0, "segment.bytes", Some("1048576"))]);
    is_refused(
        &told,
        &["segment.bytes=1,048,576 is too small for its main topic"],
    );
    // Deleting the member's override is refused, because the broker's default is too small.
    is_refused(
        &set(c, &dlt, &[(1, MAX, None)]),
        &["max.message.bytes=1,048,588 is too small for"],
    );
    is_refused(
        &replace(c, 2, &dlt, &[]),
        &["max.message.bytes=1,048,588 is too small for"],
    );
    // Giving the member a different codec from its main topic is refused.
    let told = set(c, &dlt, &[(0, "compression.type", Some("gzip"))]);
    is_refused(
        &told,
        &[
            "First set compression.type=gzip on ",
            "value=gzip source=family",
        ],
    );
    // The changes succeed in the advised order. To raise the limits, start with the member. To
    // lower them, start with the main topic.
    for (topic, bytes) in [
        (&dlt, "2065536"),
        (&main, "2000000"),
        (&main, "500000"),
        (&dlt, "565536"),
    ] {
        let told = set(c, topic, &[(0, MAX, Some(bytes))]);
        assert_eq!(told.0, 0, "{topic} {bytes}: {told:?}");
        // Wait for the broker, because the gate checks the next change against the values that the
        // broker reports. A busy broker can lag for longer than sizegate waits.
        becomes(kafka, topic, MAX, bytes);
    }
    for topic in [&main, &dlt] {
        let told = set(c, topic, &[(0, "compression.type", Some("gzip"))]);
        assert_eq!(told.0, 0, "{topic}: {told:?}");
        becomes(kafka, topic, "compression.type", "gzip");
    }
    // One request may raise both topics, because the changes together leave no gap.
    let told = change(
        c,
        1,
        &[
            (2, &main, &[(0, MAX, Some("900000"))]),
            (2, &dlt, &[(0, MAX, Some("965536"))]),
        ],
        false,
    );
    assert_eq!((told[0].0, told[1].0), (0, 0), "{told:?}");
    becomes(kafka, &main, MAX, "900000");
    // A new member is recognised by its name.
    let retry = format!("{main}-retry-1");
    let told = create(
        c,
        7,
        &[(
            &retry,
            &[(MAX, Some("965536")), ("compression.type", Some("gzip"))],
        )],
    );
    assert_eq!(told[0].0, 0, "{told:?}");
    appears(kafka, &retry);
    // An existing gap may stay the same or shrink, but may not grow.
    kafka.alter_topic_config(&retry, &[(MAX, Some("100000"))]);
    assert_eq!(set(c, &retry, &[(0, MAX, Some("200000"))]).0, 0);
    becomes(kafka, &retry, MAX, "200000");
    assert_eq!(set(c, &retry, &[(0, MAX, Some("150000"))]).0, 44);
    assert_eq!(set(c, &main, &[(0, MAX, Some("800000"))]).0, 0);
    assert_eq!(set(c, &main, &[(0, "retention.ms", Some("60000"))]).0, 0);
}

#[test]
fn a_whole_family_is_created_even_if_a_member_is_too_small() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let stem = unique("whole");
    let sizegate = Sizegate::start(kafka, &families(&format!("{stem}-?"), "enforce"));
    let mut connection = Connection::open(sizegate.bootstrap());
    let main = format!("{stem}-a");
    let dlt = format!("{stem}-a-dlt");
    let retry = format!("{stem}-a-retry-1");
    let told = create(
        &mut connection,
        7,
        &[
            (&dlt, &[]),
            (&main, &[(MAX, Some("2000000"))]),
            (&retry, &[(MAX, Some("2065536"))]),
        ],
    );
    assert_eq!((told[0].0, told[1].0, told[2].0), (0, 0, 0), "{told:?}");
    let limit = &sizegate.json(&format!("/api/v1/topics?topic={main}"))["topics"][0]["limits"][0];
    assert_eq!(limit["name"], dlt, "{limit}");
}

#[test]
fn a_warn_only_family_allows_and_reports_a_change_that_opens_a_gap() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let Pair { main, dlt } = Pair::new(kafka);
    let sizegate = Sizegate::start(kafka, &families(&main, "warn"));
    let mut connection = Connection::open(sizegate.bootstrap());
    assert_eq!(
        set(&mut connection, &main, &[(0, MAX, Some("2000000"))]).0,
        0
    );
    sizegate.log_line(&[
        "would refuse the configs of",
        &main,
        "source=family",
        "action=observe",
    ]);
    let listed = sizegate.json(&format!("/api/v1/refusals?topic={main}&gate=config"));
    assert!(
        listed["refusals"][0]["text"]
            .as_str()
            .unwrap()
            .contains(&dlt),
        "{listed}"
    );
}

/// Runs `align --apply` through the proxy. It only raises members' limits, which never opens a gap.
#[test]
fn align_can_apply_its_changes_through_the_config_gate() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let Pair { main, dlt } = Pair::new(kafka);
    kafka.alter_topic_config(&dlt, &[(MAX, Some("300000"))]);
    let yaml = families(&main, "enforce");
    let sizegate = Sizegate::start(kafka, &yaml);
    let file = file(sizegate.bootstrap(), &yaml);
    let output = std::process::Command::new(program())
        .args(["align", "--apply", "--config"])
        .arg(&*file)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    becomes(kafka, &dlt, MAX, "1065536");
}
