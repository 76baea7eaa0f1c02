//! Tests that `check` reports a single finding when many topics have the same problem, and that the
//! printed fix corrects all of them.

use sizegate_test_support::command::kafka_tool;
use sizegate_test_support::{Kafka, LATEST_KAFKA, unique};

use super::{check, findings, of};

/// The number of families. This is the smallest number for which the fix is a loop instead of one
/// command per topic.
const FAMILIES: usize = 6;

#[test]
fn many_small_dead_letter_topics_are_one_finding_whose_printed_loop_raises_them() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let stem = unique("many");
    let members = Vec::from_iter((0..FAMILIES).map(|number| format!("{stem}-{number}-dlt")));
    for member in &members {
        kafka.create_topic(member.trim_end_matches("-dlt"), 1, 1, &[]);
        kafka.create_topic(member, 1, 1, &[]);
    }
    let config = format!(
        "families: {{detect: false, members: [{{main: '/{stem}-[0-9]/', dead_letter: ['{{main}}-dlt']}}]}}"
    );
    let printed = check(kafka, &config, &[]).out;
    crate::check::assert_fits_terminal(&printed);
    let [_, finding] = Vec::from_iter(printed.split("error   family_member_too_small"))
        .try_into()
        .unwrap();
    let (_, fix) = finding.split_once("\n  fix ").unwrap();
    kafka_tool(fix.split_once("\n  also ").unwrap().0);

    // After the fix, only the dead-letter producer's limit is too small. `check` also reports that
    // as a single finding.
    let found = findings(&check(kafka, &config, &["--output=json"]));
    assert!(
        found
            .iter()
            .all(|finding| finding["rule"] != "family_member_too_small"),
        "{found:?}"
    );
    let [writer] = of(&found, "family_writer_too_small", &members[0])
        .try_into()
        .unwrap();
    assert_eq!(writer["topics"], serde_json::json!(members));
}
