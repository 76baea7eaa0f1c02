//! Tests that sizegate names the features that are off while its control plane cannot log in.

use std::assert_matches;

use sizegate_test_support::stores::Store;
use sizegate_test_support::{Program, Sizegate};

use crate::external::security::without_login::{degraded, features_off, sasl_address};
use crate::trust::claim_check;

#[test]
fn the_features_that_are_off_are_listed_in_the_log_the_status_and_the_page() {
    let store = Store::folder();
    let yaml = format!("{}refusals: {{topic: refusals}}", claim_check(&store));
    let sizegate = Sizegate::builder(&sasl_address(1)).yaml(&yaml).start();
    let expected = [
        "learned_limits",
        "families",
        "config_lookups",
        "fallback_topics",
        "retention_checks",
        "refusal_topic",
    ];
    assert_eq!(features_off(&sizegate), expected);
    assert_eq!(degraded(&sizegate)["cause"], "no_login");
    sizegate.log_line(&[&expected[..], &["level=warn", "set cluster.admin.sasl"]].concat());
    let page = Program::browser("degraded.mjs")
        .arg("url", format!("http://{}", sizegate.admin()))
        .arg("features", expected.join(","))
        .run();
    assert_matches!(&page.lines[..], [check] if check.get("error").is_none());
    assert_eq!(sizegate.log().matches("these features are off").count(), 1);
}
