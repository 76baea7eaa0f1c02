//! Tests which topics a rule with `action: offload` applies to.

use sizegate_policy::Policy;

use super::with;

const SECRET: &str = "a secret of thirty-two bytes, yes";

/// Returns a minimal `claim_check` section with `more` appended.
fn claim_check(more: &str) -> String {
    format!(
        "claim_check:\n  store: file:///var/lib/sizegate/claims\n  keys: [{{id: k1, secret: '{SECRET}'}}]\n{more}\n"
    )
}

const RULE: &str =
    "rules: [{name: loans, topics: [loans], action: offload, offload: {redeem: false}}]\n";

#[test]
fn a_wildcard_offload_rule_skips_only_internal_and_fallback_topics() {
    for (fallback, left, offloaded) in [
        ("{topic}.lost", "loans.lost", "loans.lost.v2"),
        ("lost.{topic}", "lost.loans", "old.lost.loans"),
        ("lost", "lost", "lost-luggage"),
    ] {
        let section = claim_check(&format!("  fallback: {{topic: '{fallback}'}}"));
        let rule = RULE.replace("[loans]", "['*']");
        let policy = Policy::compile(&with(&format!("{section}{rule}"))).unwrap();
        let are_offloaded = ["loans", offloaded, left, "__consumer_offsets"]
            .map(|topic| policy.may_offload(topic).is_some());
        assert_eq!(are_offloaded, [true, true, false, false], "{fallback}");
    }
}
