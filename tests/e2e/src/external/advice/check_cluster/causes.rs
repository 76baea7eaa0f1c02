//! Tests that sizegate attributes a failure in a broker or client to the setting that causes it.

use std::process::Command;
use std::time::Duration;

use sizegate_test_support::process::{Supervised, new_dir};
use sizegate_test_support::{
    Connection, Kafka, LATEST_KAFKA, Part, Sizegate, batch_of_bytes, command, eventually, http,
    programs, tcp,
};

#[test]
fn an_advertised_address_that_accepts_and_closes_is_named_by_check_and_probe() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("closing", 1, &[]);
    let advertised = kafka.node(1);
    let closing = tcp::listen(|_| Ok(()));
    let bootstrap = advertised.replace("127.0.0.1", "localhost");
    let mapping =
        format!("broker_addresses: [{{advertised: '{advertised}', connect: '{closing}'}}]");
    let yaml = format!("cluster: {{bootstrap_servers: ['{bootstrap}'], {mapping}}}");
    let checked = command::sizegate(&["check", "--cluster"], &yaml);
    assert!(
        checked.out.contains("error   broker_unreachable"),
        "{checked:?}"
    );

    let proxy = Sizegate::builder(&bootstrap)
        .cluster(&mapping)
        .start_unready();
    eventually(Duration::from_mins(1), "the proxy listens", || {
        http::get(proxy.admin(), "/livez").ok()
    });
    let probed = command::sizegate(
        &[
            "probe",
            "--like",
            &topic.name,
            "--through",
            &proxy.bootstrap(),
        ],
        &yaml,
    );
    let cause = format!("broker 1 does not answer at its advertised address {advertised}");
    assert!(
        probed.code == 2 && probed.err.contains(&cause),
        "{probed:?}"
    );
}

#[test]
fn a_librdkafka_consumer_with_a_low_receive_limit_is_told_to_raise_it() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("stuck", 1, &[]);
    let proxy = Sizegate::start(kafka, "");
    let parts = [Part::new(&topic, batch_of_bytes(900_000).build())];
    assert_eq!(
        Connection::open(proxy.node(1)).produce(9, -1, &parts)[0].code,
        0
    );
    let consumer = |receive_bytes: u32| {
        let mut kcat = Command::new(programs::script("install/debian.sh", &["kcat"]));
        kcat.args([
            "-CEq",
            "-c1",
            "-o0",
            "-f%o",
            "-b",
            &proxy.bootstrap(),
            "-t",
            &topic.name,
        ]);
        kcat.args(["-Xmessage.max.bytes=100000", "-Xfetch.max.bytes=100000"]);
        kcat.arg(format!("-Xreceive.message.max.bytes={receive_bytes}"));
        kcat
    };
    let _stuck = Supervised::spawn(&consumer(200_000), &new_dir("kcat"));
    proxy.log_line(&[
        "repeatedly fetches",
        "offsets advance",
        "pauses and resumes",
        "raise receive.message.max.bytes",
    ]);
    assert_eq!(consumer(1_000_000).output().unwrap().stdout, b"0");
}
