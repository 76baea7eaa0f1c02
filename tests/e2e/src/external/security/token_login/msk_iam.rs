//! Compares sizegate's token for Amazon MSK with the token from AWS's own signer. Apache Kafka
//! cannot validate such a token, so the test captures it with a relay.

use std::collections::BTreeMap;
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use sizegate_test_support::oauth;
use sizegate_test_support::programs::{repo, script};

use super::proxy;
use super::tap::Tap;

const REGION: &str = "eu-central-1";

/// Decodes a token, which is a signed URL, into the URL's base and its parameters. Omits
/// `User-Agent`, which names the signer.
fn decode(token: &str) -> (String, BTreeMap<String, String>) {
    let url = String::from_utf8(URL_SAFE_NO_PAD.decode(token).unwrap()).unwrap();
    let (base, query) = url.split_once('?').unwrap();
    let pairs = query.split('&').map(|pair| pair.split_once('=').unwrap());
    let mut parameters: BTreeMap<String, String> = pairs
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect();
    parameters.remove("User-Agent").unwrap();
    (base.to_owned(), parameters)
}

#[test]
fn the_token_equals_that_of_the_aws_signer_for_the_same_credentials_and_time() {
    let sasl = format!("{{mechanism: OAUTHBEARER, aws_msk_iam: {{region: {REGION}}}}}");
    for session_token in ["", "IQoJb3/s3cret+session=="] {
        let variables = [
            ("AWS_ACCESS_KEY_ID", "AKIDEXAMPLE"),
            ("AWS_SECRET_ACCESS_KEY", "example/s3cret+key"),
            ("AWS_SESSION_TOKEN", session_token),
            ("AWS_EC2_METADATA_DISABLED", "true"),
        ];
        let tap = Tap::before(oauth::kafka().sasl_bootstrap());
        let builder = proxy(&tap.address, &sasl);
        let builder = variables
            .iter()
            .fold(builder, |builder, (name, value)| builder.env(name, value));
        let sizegate = builder.start();
        sizegate.log_line(&["the broker refused the token", "kafka-cluster:Connect"]);
        let messages = tap.longest_exchange();
        let token = messages[0].strip_prefix("n,,\x01auth=Bearer ").unwrap();
        let token = token.strip_suffix("\x01\x01").unwrap();
        let own = decode(token);

        let signer = Command::new(script("install/oauth-tools.sh", &["msk-signer"]))
            .arg(repo().join("tests/oauth/msk/sign.py"))
            .args([REGION, &own.1["X-Amz-Date"]])
            .env_clear()
            .envs(variables)
            .output()
            .unwrap();
        assert!(signer.status.success(), "{signer:?}");
        assert_eq!(own, decode(str::from_utf8(&signer.stdout).unwrap().trim()));
        let log = sizegate.log();
        assert!(!log.contains("s3cret") && !log.contains(token), "{log}");
    }
}
