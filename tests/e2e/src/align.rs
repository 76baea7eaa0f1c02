//! Tests the exit codes of `sizegate align` for an unreachable cluster and for invalid usage.

use sizegate_test_support::command;

pub const FAILED: i32 = 2;

#[test]
fn align_exits_with_2_for_an_unreachable_cluster_and_64_for_bad_usage() {
    let nobody = "cluster: {bootstrap_servers: ['127.0.0.1:1']}\n";
    let down = command::sizegate(&["align"], nobody);
    assert_eq!((down.code, down.out.as_str()), (FAILED, ""));
    assert!(
        down.err
            .contains("the cluster could not be read: connect 127.0.0.1:1"),
        "{down:?}"
    );
    let usage = command::sizegate(&["align", "--ceiling", "lots"], nobody);
    assert_eq!(usage.code, 64, "{usage:?}");
}
