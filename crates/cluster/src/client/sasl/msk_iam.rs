//! Creates the token of Amazon MSK's IAM access control: a URL that is presigned with AWS Signature
//! Version 4.

use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use data_encoding::HEXLOWER;
use object_store::aws::AwsCredential;
use sha2::{Digest as _, Sha256};
use sizegate_config::Secret;
use sizegate_net::deadline_in;

use super::aws_credentials::{self, Environment};
use super::percent;
use super::token::{Token, TokenError};
use crate::client::scram::mac;

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const SERVICE: &str = "kafka-cluster";
/// The lifetime that AWS's own signers request.
const LIFETIME: Duration = Duration::from_mins(15);
/// The renewal interval with temporary credentials. The token expires with them, and AWS replaces
/// them at least five minutes before that.
const TEMPORARY_CREDENTIALS_DELAY: Duration = Duration::from_mins(4);
const USER_AGENT: &str = concat!("sizegate/", env!("CARGO_PKG_VERSION"));

/// Loads the current AWS credentials and signs a token with them.
pub(super) async fn create_token(region: &str) -> Result<Token, TokenError> {
    let credential = aws_credentials::load(&Environment::of_process(), region).await?;
    let (url, signature) = presign(&credential, region, SystemTime::now());
    let mut token =
        Token::new(&URL_SAFE_NO_PAD.encode(url), Some(LIFETIME)).map_err(|problem| {
            TokenError::permanent(format!("the token for the AWS credentials {problem}"))
        })?;
    token.embedded_secrets.push(Secret::new(signature));
    if let Some(session_token) = &credential.token {
        token.embedded_secrets.push(Secret::new(session_token));
        token.renew_at = deadline_in(TEMPORARY_CREDENTIALS_DELAY);
    }
    Ok(token)
}

/// Returns the presigned URL of `kafka-cluster:Connect`, and its signature.
fn presign(credential: &AwsCredential, region: &str, now: SystemTime) -> (String, String) {
    let time = humantime::format_rfc3339_seconds(now).to_string();
    let time = time.replace(['-', ':'], "");
    let date = time.split('T').next().unwrap_or_default();
    let scope_parts = [date, region, SERVICE, "aws4_request"];
    let scope = scope_parts.join("/");
    let host = format!("kafka.{region}.amazonaws.com");
    let scoped_key = format!("{}/{scope}", credential.key_id);
    let expires = LIFETIME.as_secs().to_string();

    let mut parameters = vec![
        ("Action", "kafka-cluster:Connect"),
        ("X-Amz-Algorithm", ALGORITHM),
        ("X-Amz-Credential", &scoped_key),
        ("X-Amz-Date", &time),
        ("X-Amz-Expires", &expires),
        ("X-Amz-SignedHeaders", "host"),
    ];
    if let Some(token) = &credential.token {
        parameters.push(("X-Amz-Security-Token", token));
    }
    parameters.sort_unstable();
    let query = percent::encode_pairs(&parameters);

    let empty_body = HEXLOWER.encode(&Sha256::digest([]));
    let request = format!("GET\n/\n{query}\nhost:{host}\n\nhost\n{empty_body}");
    let request = HEXLOWER.encode(&Sha256::digest(request));
    let to_sign = format!("{ALGORITHM}\n{time}\n{scope}\n{request}");
    let hmac = |key: Vec<u8>, text: &str| mac::<Sha256>(&key, text.as_bytes());
    let secret = format!("AWS4{}", credential.secret_key).into_bytes();
    let key = scope_parts.into_iter().fold(secret, hmac);
    let signature = HEXLOWER.encode(&hmac(key, &to_sign));

    let unsigned = [("X-Amz-Signature", &*signature), ("User-Agent", USER_AGENT)];
    let unsigned = percent::encode_pairs(&unsigned);
    (format!("https://{host}/?{query}&{unsigned}"), signature)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected signatures come from aws-msk-iam-sasl-signer-python 1.0.2
    /// (`tests/oauth/msk/sign.py`).
    #[test]
    fn the_signature_equals_that_of_the_aws_signer() {
        let now = humantime::parse_rfc3339("2026-01-02T03:04:05Z").unwrap();
        for (token, expected) in [
            (
                None,
                "49c2a7495e7faad3b43168c12016d2ea58126ceea6d7debae40321df2caf9426",
            ),
            (
                Some("session/token+1="),
                "2260063d45d4e6b14fcce90075526eb58ad06212e31599f62772f26d170373d1",
            ),
        ] {
            let credential = AwsCredential {
                key_id: "AKIDEXAMPLE".to_owned(),
                secret_key: "example/secret+key".to_owned(),
                token: token.map(str::to_owned),
            };
            assert_eq!(presign(&credential, "eu-west-1", now).1, expected);
        }
    }
}
