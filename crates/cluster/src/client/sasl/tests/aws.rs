//! Tests of the sources of AWS credentials. The process's environment is not read, and every
//! service is on loopback.

use super::Server;
use crate::client::sasl::aws_credentials::{self, Environment};

const JSON_CREDENTIALS: &str = r#"{"AccessKeyId": "id", "SecretAccessKey": "key", "Token": "session",
    "Expiration": "2099-01-01T00:00:00Z"}"#;
const XML_CREDENTIALS: &str = "<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>\
    <AccessKeyId>id</AccessKeyId><SecretAccessKey>key</SecretAccessKey><SessionToken>session</SessionToken>\
    <Expiration>2099-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleWithWebIdentityResult>\
    </AssumeRoleWithWebIdentityResponse>";

/// Returns the credentials as `ID KEY SESSION`, or the error. Instance metadata is disabled unless
/// `variables` enable it.
async fn load(variables: &[(&str, &str)]) -> Result<String, String> {
    let variables = [("AWS_EC2_METADATA_DISABLED", "true")]
        .iter()
        .chain(variables);
    let env: Environment = variables
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect();
    let found = aws_credentials::load(&env, "eu-west-1").await;
    let found = found.map_err(|error| error.to_string())?;
    let session = found.token.as_deref().unwrap_or("-");
    Ok(format!("{} {} {session}", found.key_id, found.secret_key))
}

fn file(content: &str) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, content).unwrap();
    file
}

#[tokio::test]
async fn environment_credentials_override_a_profile_and_must_be_complete() {
    let keys = [
        ("AWS_ACCESS_KEY_ID", "id"),
        ("AWS_SECRET_ACCESS_KEY", "key\n"),
        ("AWS_SESSION_TOKEN", ""),
        ("AWS_PROFILE", "missing"),
    ];
    assert_eq!(load(&keys).await.unwrap(), "id key -");
    assert_eq!(
        load(&keys[..1]).await.unwrap_err(),
        "AWS_ACCESS_KEY_ID is set, but AWS_SECRET_ACCESS_KEY is not"
    );
    let error = load(&[]).await.unwrap_err();
    assert!(error.starts_with("no AWS credentials are configured"));
}

#[tokio::test]
async fn a_profile_comes_from_the_shared_files() {
    let home = tempfile::tempdir().unwrap();
    let folder = home.path().join(".aws");
    std::fs::create_dir(&folder).unwrap();
    let credentials = "[default]\r\naws_access_key_id=a\r\n# aws_access_key_id=x\r\nAWS_SECRET_ACCESS_KEY = b ; old\r\n\
                       [dev] # test\naws_access_key_id = c\naws_secret_access_key = d\naws_session_token = e==\n";
    let config = "[profile dev]\naws_access_key_id = x\n[profile  ops]\naws_access_key_id = f\n\
                  aws_secret_access_key = g\n[profile admin]\nrole_arn = arn\nsource_profile = dev\n";
    std::fs::write(folder.join("credentials"), credentials).unwrap();
    std::fs::write(folder.join("config"), config).unwrap();
    let home = home.path().to_str().unwrap();
    let profile = async |name| load(&[("HOME", home), ("AWS_PROFILE", name)]).await;
    assert_eq!(profile("").await.unwrap(), "a b -");
    assert_eq!(profile("dev").await.unwrap(), "c d e==");
    assert_eq!(profile("ops").await.unwrap(), "f g -");
    let error = profile("admin").await.unwrap_err();
    assert!(error.contains("\"admin\" uses role_arn"), "{error}");
    let error = profile("typo").await.unwrap_err();
    assert!(
        error.contains("\"typo\" needs aws_access_key_id"),
        "{error}"
    );
}

#[tokio::test]
async fn a_web_identity_is_exchanged_at_sts_and_a_failure_does_not_fall_back_to_imds() {
    let sts = Server::start(|request, number| match number {
        0 => (200, XML_CREDENTIALS.to_owned()),
        1 => (403, format!("<Code>AccessDenied</Code>{request}")),
        _ => (200, request.to_owned()),
    })
    .await;
    let metadata = Server::answering(200, JSON_CREDENTIALS).await;
    let token = file("web-t0ken");
    let variables = [
        (
            "AWS_WEB_IDENTITY_TOKEN_FILE",
            token.path().to_str().unwrap(),
        ),
        ("AWS_ROLE_ARN", "gate"),
        ("AWS_ENDPOINT_URL_STS", &sts.url),
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", &metadata.url),
        ("AWS_EC2_METADATA_DISABLED", "false"),
    ];
    assert_eq!(load(&variables).await.unwrap(), "id key session");
    let request = &sts.requests()[0];
    assert!(request.contains("RoleArn=gate") && request.contains("WebIdentityToken=web-t0ken"));
    for expected in ["answered HTTP 403 (AccessDenied)", "is malformed"] {
        let error = load(&variables).await.unwrap_err();
        assert!(error.ends_with(expected), "{error}");
        assert!(!error.contains("t0ken"), "{error}");
    }
    assert_eq!(metadata.requests().len(), 0);
}

#[tokio::test]
async fn a_container_agent_receives_the_authorization_token() {
    let agent = Server::answering(200, JSON_CREDENTIALS).await;
    let token = file("pod-token");
    let variables = [
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &*agent.url),
        (
            "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
            token.path().to_str().unwrap(),
        ),
    ];
    assert_eq!(load(&variables).await.unwrap(), "id key session");
    assert!(agent.requests()[0].contains("authorization: pod-token\r\n"));
}

#[tokio::test]
async fn instance_metadata_is_read_with_a_session_token_unless_it_is_disabled() {
    let metadata = Server::start(|_, number| {
        let body = ["imds-token", "role", JSON_CREDENTIALS][number];
        (200, body.to_owned())
    })
    .await;
    let variables = [
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", &*metadata.url),
        ("AWS_EC2_METADATA_DISABLED", "false"),
    ];
    assert!(load(&variables[..1]).await.is_err());
    assert_eq!(load(&variables).await.unwrap(), "id key session");
    let requests = metadata.requests();
    assert!(requests[0].starts_with("PUT /latest/api/token "));
    assert!(requests[2].starts_with("GET /latest/meta-data/iam/security-credentials/role "));
    assert!(requests[2].contains("x-aws-ec2-metadata-token: imds-token\r\n"));
}
