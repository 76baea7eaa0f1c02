//! Tests families with a member that keeps its records for longer than the store keeps objects.

use sizegate_test_support::Topic;

use super::{
    COMPACTED, Deployment, MESSAGE_TOO_LARGE, MONTH, OVERSIZED_BYTES, Sizegate, WEEK,
    assert_mentions, both_stores, claim_text, deploy, explained, is_acknowledged, objects,
    observed, producer, scanned, send, succeeds,
};

const LIMIT: (&str, &str) = ("max.message.bytes", "400000");
/// A value that the member's broker refuses.
const HUGE_BYTES: usize = 500_000;

/// Returns a deployment with one rule for a main topic and its member, which has these configs.
fn family(suffix: &str, configs: &[(&str, &str)]) -> (Deployment, Topic, Topic) {
    let mut deployment = deploy();
    deployment.rules = deployment.rules.replace("], limits", "*], limits");
    let main = deployment.create_topic("", 1, &WEEK);
    let member = deployment.create_topic(suffix, 1, configs);
    (deployment, main, member)
}

fn declare(deployment: &mut Deployment, member: &Topic, more: &str) {
    deployment.rules += &format!(
        "families: {{members: [{{main: {}, dead_letter: [{}], writer_max_request_size: none{more}}}]}}\n",
        deployment.stem, member.name
    );
}

#[test]
fn a_member_offloads_only_what_its_broker_would_refuse() {
    for is_declared in [false, true] {
        let suffix = if is_declared { "-parked" } else { "-dlq" };
        let (mut deployment, _, member) = family(suffix, &[MONTH, LIMIT]);
        if is_declared {
            declare(&mut deployment, &member, "");
        }
        let proxy = deployment.start();
        assert!(is_acknowledged(&proxy, &member), "{suffix}");
        assert_eq!(objects(&deployment), [0, 0], "{suffix}");
        let (code, text) = explained(&deployment, &member, OVERSIZED_BYTES);
        assert!(code == 0 && !text.contains("moves the value"), "{text}");
        assert_eq!(observed(&deployment, &member), "null");
        let text = scanned(&deployment, &member);
        assert!(!text.contains("would be offloaded"), "{text}");

        assert!(succeeds(producer(&proxy, &member, HUGE_BYTES)));
        assert_eq!(objects(&deployment), [1, 0]);
        assert_mentions(
            &explained(&deployment, &member, HUGE_BYTES).1,
            "moves the value",
        );
    }
}

#[test]
fn a_compressed_dead_letter_is_offloaded_if_the_broker_would_refuse_it_after_decompression() {
    let zeros = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&zeros, vec![b'0'; HUGE_BYTES]).unwrap();
    for (config, expiring) in [
        (("max.decompressed.message.bytes", "400000"), 1),
        (("compression.type", "uncompressed"), 1),
        (("compression.type", "zstd"), 0),
    ] {
        let (mut deployment, _, member) = family("-dlt", &[MONTH, LIMIT, config]);
        // The member inherits its rule.
        deployment.rules = deployment.rules.replace("*]", "]");
        declare(&mut deployment, &member, "");
        let proxy = deployment.start();
        let compressing = producer(&proxy, &member, HUGE_BYTES).arg("codec", "lz4");
        assert!(
            succeeds(compressing.arg("file", zeros.path().display())),
            "{config:?}"
        );
        assert_eq!(objects(&deployment), [expiring, 0], "{config:?}");
    }
}

#[test]
fn a_compacted_topic_with_a_members_name_gets_no_expiring_object() {
    let (deployment, _, table) = family("-errors", &[COMPACTED, LIMIT]);
    assert!(!succeeds(producer(&deployment.start(), &table, HUGE_BYTES)));
    assert_eq!(objects(&deployment), [0, 0]);
    assert_eq!(explained(&deployment, &table, HUGE_BYTES).0, 1);
}

#[test]
fn a_main_topic_offloads_the_values_that_its_member_can_store_until_the_advice_is_followed() {
    let (mut deployment, main, member) = family("-dlt", &[MONTH, LIMIT]);
    declare(&mut deployment, &member, "");
    let proxy = deployment.start();
    assert!(is_acknowledged(&proxy, &main));
    assert_eq!(explained(&deployment, &main, OVERSIZED_BYTES).0, 0);
    assert_mentions(&observed(&deployment, &main), "would offload");
    assert_eq!(objects(&deployment), [1, 0]);

    // The member's limit minus the headroom of 64 KiB and the batch header.
    let advice = format!(
        "above 334,403 bytes is not offloaded, because its dead letter would not fit {}",
        member.name
    );
    let refused = send(&proxy.bootstrap(), &main, HUGE_BYTES);
    assert_eq!(refused.code, MESSAGE_TOO_LARGE);
    assert_mentions(&refused.text.unwrap(), &advice);
    let (code, text) = explained(&deployment, &main, HUGE_BYTES);
    assert!(code == 1 && text.contains(&advice), "{text}");
    let observing = Sizegate::start(
        deployment.kafka,
        &format!("mode: observe\n{}", deployment.policy()),
    );
    assert_eq!(send(&observing.bootstrap(), &main, HUGE_BYTES).code, 0);
    assert_mentions(
        &observing.json("/api/v1/refusals")["refusals"][0]["text"],
        &advice,
    );
    let checked = claim_text(&deployment.yaml(), &["retention-check"], 1);
    assert_mentions(&checked.out, "offloads only records of up to 334,403 bytes");

    let with_reference =
        deployment.with_store(&both_stores(&deployment.store, &deployment.reference));
    let other = with_reference.start();
    assert!(succeeds(producer(&other, &main, HUGE_BYTES)) && is_acknowledged(&other, &member));
    assert_eq!(objects(&deployment), [2, 1]);

    let raised = [(LIMIT.0, Some("1000000"))];
    deployment.kafka.alter_topic_config(&member.name, &raised);
    assert_eq!(explained(&deployment, &main, HUGE_BYTES).0, 0);
    assert!(succeeds(producer(&deployment.start(), &main, HUGE_BYTES)));
}

#[test]
fn tickets_that_a_member_can_receive_never_expire() {
    let (mut deployment, main, member) = family("-dlt", &[MONTH]);
    declare(&mut deployment, &member, ", trust_tickets: true");
    assert!(!is_acknowledged(&deployment.start(), &main));
    assert_eq!(explained(&deployment, &main, OVERSIZED_BYTES).0, 1);

    deployment.stores = both_stores(&deployment.store, &deployment.reference);
    assert!(is_acknowledged(&deployment.start(), &main));
    assert_eq!(objects(&deployment), [0, 1]);
    claim_text(&deployment.yaml(), &["retention-check"], 0);
}

#[test]
fn a_long_lived_topic_named_errors_with_a_member_of_its_own_is_no_member_until_it_is_declared() {
    let (mut deployment, _, errors) = family("-errors", &[MONTH, LIMIT]);
    let dead_letters = deployment.create_topic("-errors-dlq", 1, &[MONTH, LIMIT]);
    let proxy = deployment.start();
    let refused = send(&proxy.bootstrap(), &errors, HUGE_BYTES);
    assert_eq!(refused.code, MESSAGE_TOO_LARGE, "{refused:?}");
    assert_eq!(objects(&deployment), [0, 0]);
    let field = |topic: &Topic| format!("topic={}", topic.name);
    proxy.log_line(&[&field(&errors), "which stops offloading by age"]);
    proxy.log_line(&[&field(&dead_letters), "still offloads by age"]);

    declare(&mut deployment, &errors, "");
    assert_eq!(
        send(&deployment.start().bootstrap(), &errors, HUGE_BYTES).code,
        0
    );
}
