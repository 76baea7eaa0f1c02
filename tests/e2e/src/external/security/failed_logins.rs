//! Tests that a replica without `cluster.admin.sasl` does not fill a SASL broker's log with failed
//! logins.

use std::thread::sleep;
use std::time::Duration;

use sizegate_test_support::{
    HANG_TIMEOUT, Kafka, KafkaOptions, LATEST_KAFKA, Sizegate, eventually,
};

use super::without_login::{MESSAGE_TOO_LARGE, logged_in, record};

/// The time for a reaction that must not wait for the end of sizegate's five-minute login pause.
const MAX_REACTION_TIME: Duration = Duration::from_mins(1);
/// The time in which no further login may fail. It spans two health checks and two retries of the
/// control plane, each of which would cause a failed login if sizegate had not paused them.
const QUIET_PERIOD: Duration = Duration::from_secs(12);

#[test]
fn a_sasl_listener_gets_a_few_requests_without_a_login_and_a_restart_pauses_no_plain_listener() {
    let options = KafkaOptions {
        sasl: true,
        ..KafkaOptions::default().apart([1])
    };
    let kafka = Kafka::start(LATEST_KAFKA, options);
    let topic = kafka.topic("orders", 1, &[]);
    let failed_logins = || {
        kafka
            .log(1)
            .matches("METADATA during SASL handshake")
            .count()
    };
    let mut sizegate = Sizegate::builder(&kafka.sasl_bootstrap())
        .yaml("limits: {record_bytes: 1KiB}")
        .start();
    eventually(HANG_TIMEOUT, "five failed logins", || {
        (failed_logins() >= 5).then_some(())
    });
    sleep(QUIET_PERIOD);
    // A sixth failure is possible, because the health check and the control plane can both have a
    // request in flight when sizegate pauses them.
    let at_start = failed_logins();
    assert!(at_start <= 6, "{at_start}");
    assert_eq!(sizegate.get("/readyz").0, 200);
    assert_eq!(
        sizegate.json("/api/v1/status")["degraded"]["cause"],
        "no_login"
    );
    let mut client = logged_in(&sizegate.bootstrap());
    let refused = client.produce(9, -1, &record(&topic, &[0; 2_000]));
    assert_eq!(refused[0].code, MESSAGE_TOO_LARGE);

    sizegate.process().signal("HUP");
    eventually(MAX_REACTION_TIME, "a retry after the reload", || {
        (failed_logins() > at_start).then_some(())
    });
    sleep(QUIET_PERIOD);
    assert!(failed_logins() <= at_start + 2, "{}", failed_logins());

    let plain = Sizegate::builder(&kafka.bootstrap())
        .cluster("admin: {refresh_interval: 1s}")
        .start();
    let is_up = || plain.json("/api/v1/status")["control_plane"]["is_up"] == true;
    kafka.shut_down(1);
    eventually(MAX_REACTION_TIME, "the outage is noticed", || {
        (!is_up() && sizegate.get("/readyz").0 == 503).then_some(())
    });
    kafka.restart(1);
    eventually(MAX_REACTION_TIME, "both replicas recover", || {
        (is_up() && sizegate.get("/readyz").0 == 200).then_some(())
    });
}
