//! Tests the control plane's OAUTHBEARER settings.

use sizegate_config::TokenSource;

use super::{assert_one_mistake, load};

const OAUTH: &str =
    "oauth: {token_endpoint: 'https://login/token', client_id: gate, client_secret: hunter2}";

fn with_sasl(keys: &str) -> String {
    format!("cluster: {{bootstrap_servers: [b:9092], tls: {{}}, admin: {{sasl: {{{keys}}}}}}}")
}

fn with_token(keys: &str) -> String {
    with_sasl(&format!("mechanism: OAUTHBEARER, {keys}"))
}

#[test]
fn extensions_keep_their_case_and_the_client_secret_is_never_shown() {
    let config = load(&with_token(&format!(
        "{OAUTH}, extensions: {{logicalCluster: lkc-1}}"
    )))
    .unwrap();
    let shown = format!("{config:?} {}", config.to_json());
    assert!(!shown.contains("hunter2"), "{shown}");
    let bearer = config.cluster.admin_sasl.unwrap().bearer().unwrap().clone();
    assert_eq!(
        bearer.extensions,
        [("logicalCluster".to_owned(), "lkc-1".to_owned())]
    );
    let TokenSource::ClientCredentials(oauth) = bearer.source else {
        panic!("{bearer:?}");
    };
    assert_eq!(oauth.client_secret.expose(), "hunter2");
}

#[test]
fn each_mistake_in_a_token_login_is_reported_once() {
    for (keys, expected) in [
        (
            "extensions: {}".to_owned(),
            "OAUTHBEARER needs a source of tokens",
        ),
        (
            format!("{OAUTH}, token_file: /run/token"),
            "token_file: cannot be combined with `oauth`",
        ),
        (
            format!("{OAUTH}, username: gate"),
            "username: has no effect with `mechanism: OAUTHBEARER`",
        ),
        (
            format!("{OAUTH}, extensions: {{auth: x}}"),
            "is reserved for the token",
        ),
        (
            format!("{OAUTH}, extensions: {{pool_id: x}}"),
            "consists of letters only",
        ),
        (
            format!("{OAUTH}, extensions: {{pool: \"a\\x01b\"}}"),
            "must be one line of printable ASCII",
        ),
        (
            OAUTH.replace("https://", "ftp://"),
            "it must start with `https://` or `http://`",
        ),
        (
            OAUTH.replace(", client_secret: hunter2", ""),
            "write `client_secret_file: FILE`",
        ),
        ("aws_msk_iam: {}".to_owned(), "set the cluster's AWS region"),
        (
            "aws_msk_iam: {region: 'eu/west'}".to_owned(),
            "is not an AWS region",
        ),
    ] {
        assert_one_mistake(&with_token(&keys), expected);
    }
    let password = with_sasl("mechanism: PLAIN, username: a, password: b, token_file: /run/token");
    assert_one_mistake(&password, "write `mechanism: OAUTHBEARER`");
}

#[test]
fn a_secret_in_the_wrong_key_is_not_quoted() {
    for keys in [
        "token_file: eyJhbGciOiJub25lIn0.hunter2.c2ln".to_owned(),
        OAUTH.replace("https://", "https://gate:hunter2@"),
    ] {
        let mistakes = load(&with_token(&keys)).unwrap_err().join("\n");
        assert!(!mistakes.contains("hunter2"), "{mistakes}");
    }
}

#[test]
fn secrets_that_would_be_sent_unencrypted_cause_advice() {
    let advice = |text: &str| load(text).unwrap().advice().join("\n");
    let secure = with_token(OAUTH);
    assert_eq!(advice(&secure), "");
    assert_eq!(
        advice(&secure.replace("https://login", "http://localhost")),
        ""
    );
    assert!(
        advice(&secure.replace("https://", "http://"))
            .contains("the client secret is sent unencrypted")
    );
    assert!(advice(&secure.replace("tls: {}, ", "")).contains("the token is sent unencrypted"));
}
