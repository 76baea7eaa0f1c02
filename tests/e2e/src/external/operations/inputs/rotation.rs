//! Tests secret files that are rotated while the proxy runs, and secret files that are saved with stray bytes.

use std::os::unix::fs::symlink;

use bytes::Bytes;
use kafka_protocol::messages::AlterUserScramCredentialsRequest;
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use sha2::Sha256;
use sizegate_test_support::client::text;
use sizegate_test_support::{Connection, Sizegate, unique};

use super::brokers::{broker, wait_for_control_plane};
use crate::inputs::Folder;

/// Creates a SCRAM-SHA-256 user, or changes its password.
fn set_password(user: &str, password: &str) {
    const ITERATIONS: u32 = 4096;
    let mut salted = [0; 32];
    pbkdf2::pbkdf2_hmac::<Sha256>(password.as_bytes(), b"salt", ITERATIONS, &mut salted);
    let credential = ScramCredentialUpsertion::default()
        .with_name(text(user))
        .with_mechanism(1)
        .with_iterations(ITERATIONS as i32)
        .with_salt(Bytes::from_static(b"salt"))
        .with_salted_password(Bytes::copy_from_slice(&salted));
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
    let (user, folder) = (unique("erin"), Folder::new());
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
fn a_password_with_stray_bytes_logs_in_whether_or_not_the_account_has_them() {
    let folder = Folder::new();
    let with_mark = format!(
        "password_file: {}",
        folder.write("password", "\u{feff}secret\r\n")
    );
    let with_line_end = "password: \"secret\\n\"";
    for (at_broker, written) in [
        ("secret", with_mark.as_str()),
        ("secret", with_line_end),
        ("\u{feff}secret", &with_mark),
        ("secret\n", with_line_end),
    ] {
        let user = unique("frank");
        set_password(&user, at_broker);
        let proxy = logged_in_as(&user, written);
        assert_eq!(proxy.metrics().sum("control_plane_up", &[]), 1.0);
    }
}
