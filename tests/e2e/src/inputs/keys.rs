//! Tests keys, certificates and secrets in the forms that common tools write.

use sizegate_test_support::Sizegate;
use sizegate_test_support::certs::Certs;

use super::{Folder, MINIMAL, assert_has};

pub fn listener(cert: &str, key: &str) -> String {
    format!("{MINIMAL}listener:\n  tls:\n    cert_file: {cert}\n    key_file: {key}\n")
}

#[test]
fn an_expired_certificate_is_reported_by_check_and_at_start() {
    let folder = Folder::new();
    let certs = Certs::generate(&folder.0);
    assert_eq!(
        folder.accepted(listener("server.crt", "server.key"))["advice"],
        serde_json::json!([])
    );
    let advice = &folder.accepted(listener("expired.crt", "expired.key"))["advice"][0];
    assert_has(
        &advice.to_string(),
        "listener.tls.cert_file: a certificate in `expired.crt` has expired",
    );
    let cert = certs.cert("expired");
    let key = certs.key("expired");
    let tls = format!(
        "tls: {{cert_file: {}, key_file: {}}}",
        cert.display(),
        key.display()
    );
    let proxy = Sizegate::builder(&super::unused_address())
        .listener(&tls)
        .start_unready();
    proxy.log_line(&["sizegate is listening"]);
    assert_has(&proxy.log(), "expired.crt` has expired");
}

#[test]
fn tokens_and_store_options_lose_byte_order_marks_and_line_ends() {
    let folder = Folder::new();
    let padded = folder.write("padded", "\u{feff}abc\r\n");
    let yaml = format!(
        "{MINIMAL}admin: {{token_file: {padded}}}\nclaim_check:\n  store: s3://bucket\n  keys: [{{id: k1, secret: {}}}]\n  \
         store_options: {{access_key_id_file: {padded}, secret_access_key: \"abc\\n\"}}",
        "s".repeat(32)
    );
    let file = folder.write("F", yaml);
    let config = sizegate_config::load(
        Some(file.as_ref()),
        &Default::default(),
        &Default::default(),
        sizegate_store::option_name,
    )
    .unwrap();
    let token = config.admin_token.unwrap().secret;
    assert!(token.matches(b"abc") && !token.matches(b"ab"));
    let options = config.claim_check.unwrap().store_options;
    assert_eq!(
        options
            .iter()
            .map(|option| &option.value)
            .collect::<Vec<_>>(),
        ["abc", "abc"]
    );
}
