//! Tests an S3 server whose certificate is signed by a private CA.

use std::fs;
use std::process::Command;

use sizegate_test_support::certs::Certs;
use sizegate_test_support::process::new_dir;
use sizegate_test_support::sizegate::program;
use sizegate_test_support::stores::{Server, Store};
use sizegate_test_support::{Connection, Part, Record, Sizegate, batch, ports};

use super::deploy;
use crate::external::claim::deployment::{assert_mentions, diagnosed};
use crate::external::security::client_identity::haproxy::Haproxy;

const NOT_ENOUGH_REPLICAS: i16 = 19;

#[test]
fn an_untrusted_certificate_is_named_and_the_remedy_makes_the_store_work() {
    let direct = deploy(Store::bucket(Server::Moto));
    let server = direct.bucket().address();
    let port = ports::free_ports(1);
    let endpoint = format!("https://127.0.0.1:{port}");
    let deployment = direct.with_store(
        &direct
            .stores
            .replace(&format!("http://{server}"), &endpoint),
    );
    let write_check = || diagnosed(&deployment.yaml(), "write").remove(0);
    assert_mentions(&write_check()["said"], "Connection refused");

    let certs = Certs::generate(&new_dir("certs"));
    let tls = format!("ssl crt {}", certs.store("server").display());
    let _haproxy = Haproxy::start_with(&[(port, server)], &tls);
    let untrusted = write_check();
    assert_mentions(
        &untrusted["said"],
        "invalid peer certificate: UnknownIssuer",
    );
    assert_mentions(&untrusted["remedy"], "SSL_CERT_DIR");

    let trusted = new_dir("trusted");
    fs::copy(certs.ca(), trusted.join("store-ca.crt")).unwrap();
    let yaml = deployment.yaml().replace(&deployment.cluster, "");
    let proxy = || Sizegate::builder(&deployment.kafka.bootstrap()).yaml(&yaml);
    let offload = |proxy: &Sizegate| {
        let records = batch([Record::random(500_000, 1)]).build();
        let parts = [Part::new(deployment.main_topic(), records)];
        Connection::open(proxy.bootstrap()).produce(9, -1, &parts)[0].code
    };
    let failing = proxy().start();
    assert_eq!(offload(&failing), NOT_ENOUGH_REPLICAS);
    failing.log_line(&["invalid peer certificate: UnknownIssuer"]);
    let (status, notes) = failing.get("/readyz");
    assert_eq!(status, 200);
    assert_mentions(&notes, "can delay the large batches of other topics");
    assert_eq!(
        offload(
            &proxy()
                .env("SSL_CERT_DIR", trusted.to_str().unwrap())
                .start()
        ),
        0
    );

    let file = new_dir("doctor").join("sizegate.yaml");
    fs::write(&file, deployment.yaml()).unwrap();
    let mut doctor = Command::new(program());
    doctor.args(["claim", "doctor", "--config"]).arg(file);
    let output = doctor.env("SSL_CERT_DIR", &trusted).output().unwrap();
    assert_mentions(
        &String::from_utf8_lossy(&output.stdout),
        "a new object can be read immediately",
    );
}
