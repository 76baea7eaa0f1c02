//! Tests that no key, password or token appears in any output.
//!
//! Set `SECRETS_SEED` to generate different secrets and corrupt them in different ways.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};

use sizegate_test_support::fixtures::secured::secured_kafka;
use sizegate_test_support::{HANG_TIMEOUT, Kafka, LATEST_KAFKA, Sizegate, eventually};

use crate::inputs::unused_address;
use crate::secrets::{KEYS, Secrets};

/// Returns the whole response to a GET with a bearer token.
fn get(address: SocketAddr, path: &str, token: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(HANG_TIMEOUT)).unwrap();
    let request =
        format!("GET {path} HTTP/1.0\r\nHost: {address}\r\nAuthorization: Bearer {token}\r\n\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

#[test]
fn logs_and_admin_responses_show_no_secret_after_any_reload() {
    let mut secrets = Secrets::new();
    let password = secrets.password.clone();
    let key = secrets.key.clone();
    let passwords = secrets.damaged(&password);
    let keys = secrets.damaged(&key);
    let Secrets { folder, pieces, .. } = &secrets;
    let password_file = folder.write("password", &password);
    let token_file = folder.write("token", &password);
    let cert_file = folder.path("server.crt");
    let key_file = folder.path("server.key");
    let endpoint = unused_address();
    // The broker refuses this password, so the control plane keeps reporting errors about it.
    let mut proxy = Sizegate::builder(&secured_kafka().sasl_bootstrap())
        .cluster(&format!("admin: {{sasl: {{mechanism: PLAIN, username: nobody, password_file: {password_file}}}}}"))
        .listener(&format!("tls: {{cert_file: {cert_file}, key_file: {key_file}}}"))
        .yaml(&format!(
            "claim_check:\n  store: s3://b\n  keys: [{{id: k1, secret_file: {password_file}}}]\n  store_options: {{endpoint: \
             'http://{endpoint}', allow_http: true, access_key_id: id, secret_access_key_file: {password_file}}}"
        ))
        .env("SIZEGATE__ADMIN__TOKEN_FILE", &token_file)
        .env("SIZEGATE_LOG", "trace")
        .start_unready();
    proxy.log_line(&["authentication failed"]);

    let mut token = password.clone();
    let files = [
        ("server.key", &key, &keys),
        ("password", &password, &passwords),
        ("token", &password, &passwords),
    ];
    for (name, intact, all_damaged) in files {
        for damaged in all_damaged {
            let case = format!("{name}: {}", String::from_utf8_lossy(damaged));
            let last_reload = |proxy: &Sizegate| {
                let log = proxy.log();
                log.matches("configuration reloaded").count()
                    + log.matches("keeping the previous configuration").count()
            };
            let before = last_reload(&proxy);
            folder.write(name, damaged);
            proxy.process().signal("HUP");
            eventually(HANG_TIMEOUT, "a reload", || {
                (last_reload(&proxy) > before).then_some(())
            });
            // If the damaged token file still holds a valid token, that token has replaced the
            // previous one.
            let written = std::fs::read(&token_file).unwrap();
            let written = String::from_utf8_lossy(&written)
                .trim_start_matches('\u{feff}')
                .trim()
                .to_owned();
            let status = |token: &str| get(proxy.admin(), "/api/v1/status", token);
            let is_accepted = |token: &&String| {
                !token.contains(char::is_control) && status(token).contains(" 200 OK")
            };
            token = eventually(HANG_TIMEOUT, "a token is accepted", || {
                [&written, &token].into_iter().find(is_accepted).cloned()
            });
            for path in [
                "/",
                "/readyz",
                "/metrics",
                "/api/v1/status",
                "/api/v1/config",
                "/api/v1/claims",
            ] {
                pieces.assert_absent(&get(proxy.admin(), path, &token), &case);
            }
            pieces.assert_absent(&status(&password[1..]), &case);
        }
        folder.write(name, intact);
    }
    let log = proxy.log();
    assert!(
        log.contains("is on one line") && log.contains("is not UTF-8 text"),
        "{log}"
    );
    pieces.assert_absent(&log, "the log");
}

/// Starts a store that refuses every request and quotes the request's token in the error, as S3
/// does with an expired token.
fn echoing_store() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let token = head
                .iter()
                .find(|line| line.contains("token") || line.contains("sig="));
            let body = format!(
                "<Error><Code>ExpiredToken</Code><Message>The provided token has expired.</Message><Token-0>{}</Token-0></Error>",
                token.map_or("", String::as_str)
            );
            let _ = write!(
                stream,
                "HTTP/1.1 400 Bad Request\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            );
            // Read the rest of the request, because closing the socket with unread data would reset
            // the connection.
            let _ = std::io::copy(&mut stream, &mut std::io::sink());
        }
    });
    address
}

#[test]
fn a_store_that_quotes_a_token_does_not_get_it_printed() {
    let secrets = Secrets::new();
    let token = secrets.password.replace(['+', '/'], "");
    let kafka = Kafka::shared(LATEST_KAFKA);
    let address = echoing_store();
    for (store, options) in [
        (
            "s3://b",
            format!("access_key_id: a, secret_access_key: s, token: '{token}'"),
        ),
        ("az://c", format!("account_name: a, sas_key: 'sig={token}'")),
    ] {
        let yaml = format!(
            "cluster: {{bootstrap_servers: ['{}']}}\nclaim_check: {{store: '{store}', {KEYS}, store_options: {{endpoint: \
             'http://{address}', allow_http: true, {options}}}}}",
            kafka.bootstrap()
        );
        let ran = secrets.folder.sizegate(&["claim", "doctor"], &yaml, &[]);
        assert!(ran.out.contains("ExpiredToken"), "{ran:?}");
        secrets.pieces.assert_absent(&(ran.out + &ran.err), store);
    }
}
