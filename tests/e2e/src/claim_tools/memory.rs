//! Tests that the systemd unit has the settings that a claim check needs.

use sizegate_test_support::programs;

#[test]
fn the_systemd_unit_has_a_memory_limit_and_a_folder_for_a_claim_check() {
    let unit =
        std::fs::read_to_string(programs::repo().join("deploy/systemd/sizegate.service")).unwrap();
    for line in ["MemoryMax=1280M", "StateDirectory=sizegate"] {
        assert!(unit.lines().any(|other| other == line), "no {line}");
    }
}
