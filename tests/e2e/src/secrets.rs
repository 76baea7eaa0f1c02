//! Tests that no key, password or token appears in any output.
//!
//! Set `SECRETS_SEED` to test with different secrets and corruptions.

mod search;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use search::Pieces;
use serde_json::json;
use sizegate_test_support::certs::Certs;
use sizegate_test_support::{Random, env_number};

use crate::inputs::Folder;

const SERVERS: &str = "bootstrap_servers: ['127.0.0.1:1']";
pub const KEYS: &str = "keys: [{id: k1, secret: ssssssssssssssssssssssssssssssss}]";

/// The secrets of a test: a password, and a private key with its certificate. `pieces` holds the
/// fragments of the password and the key that must not appear in any output.
pub struct Secrets {
    random: Random,
    pub folder: Folder,
    pub password: String,
    pub key: String,
    pub pieces: Pieces,
}

impl Secrets {
    pub fn new() -> Self {
        let mut random = Random(env_number("SECRETS_SEED", 1));
        let bytes: Vec<u8> = (0..36).map(|_| random.below(256) as u8).collect();
        let password = STANDARD.encode(&bytes);
        let folder = Folder::new();
        let key = std::fs::read_to_string(Certs::generate(&folder.0).key("server")).unwrap();
        let body: String = key
            .lines()
            .filter(|line| !line.starts_with("-----"))
            .collect();
        let mut pieces = Pieces::default();
        for secret in [
            password.as_bytes(),
            &bytes,
            body.as_bytes(),
            &STANDARD.decode(&body).unwrap(),
        ] {
            pieces.add(secret);
        }
        Self {
            random,
            folder,
            password,
            key,
            pieces,
        }
    }

    /// Returns variants of `secret`: the original, and one for each kind of corruption that
    /// copying, quoting or re-encoding can cause.
    pub fn damaged(&mut self, secret: &str) -> Vec<Vec<u8>> {
        let mut all: Vec<Vec<u8>> = [
            secret.to_owned(),
            secret.replace('\n', " "),
            secret.replace('\n', "\\n"),
            secret.replace('\n', ""),
            secret.replacen('\n', "", 1),
            format!("\u{feff}{secret}\r\n"),
            json!(secret).to_string(),
            json!({"private_key": secret.replace('\n', " "), "private_key_id": "a", "client_email": "a"}).to_string(),
            STANDARD.encode(secret),
            secret[..self.random.between(20, secret.len() - 8)].to_owned(),
        ]
        .map(String::into_bytes)
        .into();
        all.push(
            format!("\u{feff}{secret}")
                .encode_utf16()
                .flat_map(u16::to_le_bytes)
                .collect(),
        );
        let mut insert = |stray: &[u8]| {
            let (before, after) = secret
                .as_bytes()
                .split_at(self.random.between(8, secret.len() - 8));
            [before, stray, after].concat()
        };
        all.extend([&b"\xff"[..], b"\n", b",", b"\"", b"-----"].map(&mut insert));
        all.push([insert(b"${"), b"}".to_vec()].concat());
        all.dedup();
        all
    }

    /// Asserts that `check` prints no secret. If the configuration is rejected, asserts the same
    /// for `run`. Returns whether the configuration is rejected.
    fn check(&self, yaml: &[u8], env: &[(&str, &str)]) -> bool {
        let case = format!("{} {env:?}", String::from_utf8_lossy(yaml));
        let checked = self
            .folder
            .sizegate(&["check", "--output", "json"], yaml, env);
        assert!([0, 64].contains(&checked.code), "{case}: {checked:?}");
        self.pieces
            .assert_absent(&(checked.out + &checked.err), &case);
        let is_rejected = checked.code == 64;
        let other = self
            .folder
            .sizegate(&[if is_rejected { "run" } else { "check" }], yaml, env);
        self.pieces.assert_absent(&(other.out + &other.err), &case);
        is_rejected
    }
}

/// Returns a configuration template for each kind of secret, with `SLOT` in place of the secret's
/// setting. Each template comes with two setting names: one for an inline secret, and one for the
/// path of a secret file.
fn secret_inputs() -> Vec<(String, &'static str, &'static str)> {
    let sasl =
        format!("cluster: {{{SERVERS}, admin: {{sasl: {{mechanism: PLAIN, username: u, SLOT}}}}}}");
    let store = |uri: &str, options: &str| {
        format!(
            "cluster: {{{SERVERS}}}\nclaim_check: {{store: '{uri}', {KEYS}, store_options: {{{options}, SLOT}}}}"
        )
    };
    let endpoint = "endpoint: 'http://127.0.0.1:1'";
    let s3 = format!("{endpoint}, access_key_id: id");
    let azure = format!("{endpoint}, account_name: a");
    let signing = format!(
        "cluster: {{{SERVERS}}}\nclaim_check:\n  store: s3://b\n  store_options: {{{s3}, secret_access_key: s}}\n  keys:\n  - id: k1\n    SLOT"
    );
    vec![
        (sasl, "password", "password_file"),
        (signing, "secret", "secret_file"),
        (
            format!("cluster: {{{SERVERS}}}\nadmin:\n  SLOT"),
            "token",
            "token_file",
        ),
        (
            store("s3://b", &s3),
            "secret_access_key",
            "secret_access_key_file",
        ),
        (store("az://c", &azure), "access_key", "access_key_file"),
        (store("az://c", &azure), "sas_key", "sas_key_file"),
        (
            store("gs://b", "base_url: 'http://127.0.0.1:1'"),
            "service_account_key",
            "service_account_key_file",
        ),
    ]
}

fn filled(template: &str, key: &str, value: &[u8]) -> Vec<u8> {
    let (before, after) = template.split_once("SLOT").unwrap();
    [
        before.as_bytes(),
        key.as_bytes(),
        b": ",
        value,
        after.as_bytes(),
    ]
    .concat()
}

#[test]
fn malformed_passwords_and_tokens_are_never_printed() {
    let mut secrets = Secrets::new();
    let mut rejected = 0;
    let mut accepted = 0;
    for (template, key, file_key) in secret_inputs() {
        let secret = if key == "service_account_key" {
            secrets.key.clone()
        } else {
            secrets.password.clone()
        };
        for damaged in secrets.damaged(&secret) {
            secrets.folder.write("secret", &damaged);
            let variable = String::from_utf8_lossy(&damaged).replace('\0', "");
            for yaml in [
                filled(&template, file_key, b"secret"),
                filled(&template, key, &damaged),
                // The secret comes from a variable, and is sometimes assigned by mistake to the key
                // that expects a path.
                filled(
                    &template,
                    secrets.random.choose(&[key, file_key]),
                    b"'${SECRET}'",
                ),
            ] {
                let is_rejected = secrets.check(&yaml, &[("SECRET", &variable)]);
                *if is_rejected {
                    &mut rejected
                } else {
                    &mut accepted
                } += 1;
            }
        }
    }
    assert!(
        rejected > 50 && accepted > 50,
        "{rejected} rejected, {accepted} accepted"
    );
}

#[test]
fn malformed_private_keys_are_never_printed() {
    let mut secrets = Secrets::new();
    let config = |[cert, key, ca]: [&str; 3]| {
        let identity = format!("cert_file: {cert}, key_file: {key}");
        format!(
            "cluster: {{{SERVERS}, tls: {{ca_file: {ca}, {identity}}}, admin: {{tls: {{{identity}}}}}}}\n\
             listener: {{tls: {{client_ca_file: {ca}, {identity}}}}}"
        )
    };
    let mut rejected = 0;
    for damaged in secrets.damaged(&secrets.key.clone()) {
        secrets.folder.write("secret", &damaged);
        let variable = String::from_utf8_lossy(&damaged).replace('\0', "");
        for yaml in [
            config(["server.crt", "secret", "ca.pem"]).into_bytes(),
            // The next three cases are user mistakes. The key file is given as a certificate file,
            // the key itself is given as a path, and the key is given as the whole configuration.
            config(["secret", "server.key", "secret"]).into_bytes(),
            config(["server.crt", "'${SECRET}'", "ca.pem"]).into_bytes(),
            damaged.clone(),
        ] {
            rejected += usize::from(secrets.check(&yaml, &[("SECRET", &variable)]));
        }
    }
    assert!(rejected > 50, "{rejected}");
}

#[test]
fn credentials_in_addresses_are_never_printed() {
    let secrets = Secrets::new();
    let password = &secrets.password;
    let claim_check =
        |store: String| format!("cluster: {{{SERVERS}}}\nclaim_check: {{{KEYS}, {store}}}");
    let endpoint = |url: String| {
        claim_check(format!(
            "store: 's3://b', store_options: {{access_key_id: a, secret_access_key: s, endpoint: '{url}'}}"
        ))
    };
    for (yaml, is_rejected) in [
        (
            format!("cluster: {{bootstrap_servers: ['user:{password}@127.0.0.1:1']}}"),
            true,
        ),
        (
            claim_check(format!("store: 's3://id:{password}@bucket'")),
            true,
        ),
        (
            claim_check(format!("store: 'az://container?sig={password}'")),
            true,
        ),
        (endpoint(format!("http://id:{password}@127.0.0.1:1")), true),
        (
            endpoint(format!("http://127.0.0.1:1/?sig={password}")),
            false,
        ),
    ] {
        assert_eq!(secrets.check(yaml.as_bytes(), &[]), is_rejected, "{yaml}");
    }
}

#[test]
fn a_secret_without_a_space_after_its_colon_is_never_printed() {
    let secrets = Secrets::new();
    let password = &secrets.password;
    let mut inputs = secret_inputs();
    inputs.push((
        format!("cluster: {{{SERVERS}}}\nadmin: {{SLOT}}"),
        "token",
        "token_file",
    ));
    for (template, key, file_key) in inputs {
        for key in [key, file_key] {
            let yaml = template.replace("SLOT", &format!("{key}:{password}"));
            assert!(secrets.check(yaml.as_bytes(), &[]), "{yaml}");
        }
    }
}

#[test]
fn suggest_rejects_a_token_in_the_address_without_printing_it() {
    let secrets = Secrets::new();
    let token = secrets.password.replace('/', "");
    let (start, end) = token.split_at(token.len() / 2);
    for (before_host, expected) in [
        (format!("http://u:{token}"), "--token-file"),
        (format!("https://u:{token}"), "--token-file"),
        (format!("http://{token}"), "--token-file"),
        (format!("http://u:{start}/{end}"), "--token-file"),
        (format!("u:{token}"), "(hidden)@127.0.0.1:1"),
    ] {
        let from = format!("{before_host}@127.0.0.1:1");
        for output in ["yaml", "json"] {
            let ran = std::process::Command::new(sizegate_test_support::sizegate::program())
                .args(["suggest", "--from", &from, "--output", output])
                .output()
                .unwrap();
            let printed = String::from_utf8([ran.stdout, ran.stderr].concat()).unwrap();
            assert_eq!(ran.status.code(), Some(2), "{printed}");
            assert!(
                printed.contains(expected) && !printed.contains(end),
                "{printed}"
            );
            secrets.pieces.assert_absent(&printed, &from);
        }
    }
}

#[test]
fn the_debug_output_of_a_configuration_shows_no_secret() {
    let secrets = Secrets::new();
    let secret = secrets.folder.write("secret", &secrets.password);
    for (template, _, file_key) in secret_inputs() {
        let file = secrets
            .folder
            .write("F", filled(&template, file_key, secret.as_bytes()));
        let config = sizegate_config::load(
            Some(file.as_ref()),
            &Default::default(),
            &Default::default(),
            sizegate_store::option_name,
        )
        .unwrap();
        secrets
            .pieces
            .assert_absent(&format!("{config:?}"), file_key);
    }
}
