//! The memory formula of `docs/performance.md` holds when uploads stall, and the systemd unit follows it.

use sizegate_config::Overrides;
use sizegate_test_support::programs;

pub const MIB: u64 = 1 << 20;

pub const fn formula_mib(budget_mib: u64) -> u64 {
    2 * budget_mib + 256
}

#[test]
fn the_systemd_unit_has_memory_and_a_folder_for_a_claim_check() {
    let unit =
        std::fs::read_to_string(programs::repo().join("deploy/systemd/sizegate.service")).unwrap();
    let env = [(
        "SIZEGATE__CLUSTER__BOOTSTRAP_SERVERS".to_owned(),
        "kafka:9092".to_owned(),
    )];
    let sizegate_config = sizegate_config::load(
        None,
        &Overrides::default(),
        &env.into_iter().collect(),
        sizegate_store::has_option,
    )
    .unwrap();
    let default = sizegate_config.memory_budget_bytes / MIB;
    for line in [
        format!("MemoryMax={}M", formula_mib(default)),
        "StateDirectory=sizegate".to_owned(),
    ] {
        assert!(unit.lines().any(|other| other == line), "no {line}");
    }
}
