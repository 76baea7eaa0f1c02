//! `sizegate align` fails when there is nothing to align.

use sizegate_test_support::command;

pub const FAILED: i32 = 2;

#[test]
fn what_is_not_there_cannot_be_aligned() {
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
