//! Tests the errors and exit codes of `sizegate check --cluster` when it cannot check a cluster.

use sizegate_test_support::command;

pub const EXIT_FAILED: i32 = 2;
const EXIT_USAGE: i32 = 64;

#[test]
fn check_cluster_exits_with_2_for_an_unreachable_cluster_and_64_for_invalid_input() {
    let nobody = "cluster: {bootstrap_servers: ['127.0.0.1:1']}\n";
    let down = command::sizegate(&["check", "--cluster"], nobody);
    assert_eq!((down.code, down.out.as_str()), (EXIT_FAILED, ""));
    assert!(
        down.err
            .starts_with("sizegate: the cluster could not be read: connect 127.0.0.1:1"),
        "{down:?}"
    );
    let json = command::sizegate(&["check", "--cluster", "--output", "json"], nobody);
    assert_eq!(
        (json.code, json.json()["ok"].clone()),
        (EXIT_FAILED, false.into())
    );
    let mistake = command::sizegate(&["check", "--cluster"], "mode: on\n");
    assert_eq!(mistake.code, EXIT_USAGE, "{mistake:?}");
    let alone = command::sizegate(&["check", "--fail-on", "error"], nobody);
    assert_eq!(
        alone.code, EXIT_USAGE,
        "--fail-on requires --cluster: {alone:?}"
    );
}
