//! Tests secret files that are rotated while the proxy runs, and secret files that are saved with
//! stray bytes.

use std::os::unix::fs::symlink;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::AlterUserScramCredentialsRequest;
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use sha2::{Sha256, Sha512};
use sizegate_test_support::client::text;
use sizegate_test_support::{Connection, Sizegate, unique};

use super::brokers::{broker, wait_for_control_plane};
use crate::inputs::Folder;

const ITERATIONS: u32 = 4096;

/// Creates a SCRAM-SHA-256 user, or changes its password. The broker ends this user's sessions
/// after two seconds.
fn set_password(user: &str, password: &str) {
    let mut salted = [0; 32];
    pbkdf2::pbkdf2_hmac::<Sha256>(password.as_bytes(), b"salt", ITERATIONS, &mut salted);
    set_credential(user, 1, &salted);
}

/// Does the same for SCRAM-SHA-512, whose sessions never expire.
fn set_sha512_password(user: &str, password: &str) {
    let mut salted = [0; 64];
    pbkdf2::pbkdf2_hmac::<Sha512>(password.as_bytes(), b"salt", ITERATIONS, &mut salted);
    set_credential(user, 2, &salted);
}

fn set_credential(user: &str, mechanism: i8, salted_password: &[u8]) {
    let credential = ScramCredentialUpsertion::default()
        .with_name(text(user))
        .with_mechanism(mechanism)
        .with_iterations(ITERATIONS as i32)
        .with_salt(Bytes::from_static(b"salt"))
        .with_salted_password(Bytes::copy_from_slice(salted_password));
    let request = AlterUserScramCredentialsRequest::default().with_upsertions(vec![credential]);
    let response = Connection::open(broker().bootstrap()).ask(&request, 0);
    assert_eq!(response.results[0].error_code, 0, "{response:?}");
}

fn logged_in_as(user: &str, password: &str) -> Sizegate {
    let sasl = format!("{{mechanism: SCRAM-SHA-256, username: {user}, {password}}}");
    let proxy = Sizegate::builder(&broker().sasl_bootstrap())
        .cluster(&format!("admin: {{refresh_interval: 300ms, sasl: {sasl}}}"))
        .start_unready();
    wait_for_control_plane(&proxy, true);
    proxy
}

#[test]
fn a_rotated_password_file_is_applied_without_a_restart() {
    let user = unique("erin");
    let folder = Folder::new();
    set_password(&user, "first");
    let file = folder.write("password", "first\n");
    let proxy = logged_in_as(&user, &format!("password_file: {file}"));
    set_password(&user, "second");
    proxy.log_line(&["authentication failed"]);
    wait_for_control_plane(&proxy, false);

    // An unusable file changes nothing, and sizegate notices when it is corrected.
    folder.write("password", "");
    proxy.log_line(&["keeping the previous configuration", "is empty"]);
    // Rename a symlink over the old file, as the kubelet does.
    symlink(folder.write("next", "second\n"), folder.0.join("link")).unwrap();
    std::fs::rename(folder.0.join("link"), &file).unwrap();
    proxy.log_line(&["configuration reloaded", "cluster.admin.sasl.password_file"]);
    wait_for_control_plane(&proxy, true);
    assert!(!proxy.log().contains("after a restart"), "{}", proxy.log());
}

#[test]
fn a_password_that_stops_working_is_logged_once_while_the_open_connection_continues() {
    // The first bootstrap server is the broker's own address, and the second is another name for
    // it.
    let own = broker().sasl_bootstrap();
    let (host, port) = own.split_once(':').unwrap();
    let alias = if host == "localhost" {
        "127.0.0.1"
    } else {
        "localhost"
    };
    for bootstrap in [own.clone(), format!("{alias}:{port}")] {
        let user = unique("grace");
        set_sha512_password(&user, "first");
        let sasl = format!("{{mechanism: SCRAM-SHA-512, username: {user}, password: first}}");
        let proxy = Sizegate::builder(&bootstrap)
            .cluster(&format!("admin: {{refresh_interval: 300ms, sasl: {sasl}}}"))
            .start_unready();
        wait_for_control_plane(&proxy, true);

        set_sha512_password(&user, "second");
        proxy.log_line(&[
            "level=warn",
            "login fails on new connections",
            "authentication failed",
        ]);
        // Several more probes fail meanwhile.
        std::thread::sleep(Duration::from_millis(1_500));
        assert_eq!(proxy.metrics().sum("control_plane_up", &[]), 1.0);
        assert_eq!(proxy.get("/readyz").0, 200);

        set_sha512_password(&user, "first");
        proxy.log_line(&["login works again"]);
        assert_eq!(
            proxy
                .log()
                .matches("login fails on new connections")
                .count(),
            1,
            "{}",
            proxy.log()
        );
    }
}

#[test]
fn a_password_logs_in_without_its_byte_order_mark_and_line_end() {
    let folder = Folder::new();
    let with_mark = format!(
        "password_file: {}",
        folder.write("password", "\u{feff}secret\r\n")
    );
    let with_line_end = "password: \"secret\\n\"";
    for written in [with_mark.as_str(), with_line_end] {
        let user = unique("frank");
        set_password(&user, "secret");
        let proxy = logged_in_as(&user, written);
        assert_eq!(proxy.metrics().sum("control_plane_up", &[]), 1.0);
    }
}
