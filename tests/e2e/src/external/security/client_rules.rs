//! Tests principals learned from SASL exchanges, reauthentication, and rules that apply only to
//! some clients.

use std::collections::BTreeSet;
use std::sync::OnceLock;
use std::time::Duration;

use serde_json::Value;
use sizegate_test_support::kafka::{PLAIN_USER, SCRAM_256_USER, SCRAM_512_USER};
use sizegate_test_support::{
    Connection, Kafka, KafkaOptions, LATEST_KAFKA, Part, Program, Sizegate, Topic, batch_of_bytes,
};

/// The user name and password for OAUTHBEARER logins. The name is the subject of an unsigned token,
/// so the password is empty.
const DORA: (&str, &str) = ("dora", "");

/// The time after which the broker ends a session that has not reauthenticated (KIP-368).
const REAUTHENTICATE: Duration = Duration::from_secs(3);

/// Returns a broker that requires SASL. It also accepts OAUTHBEARER with unsecured tokens.
fn guarded() -> &'static Kafka {
    static SECURED: OnceLock<Kafka> = OnceLock::new();
    SECURED.get_or_init(|| {
        let options = KafkaOptions {
            sasl: true,
            ..KafkaOptions::default()
        }
        .property(
            "sasl.enabled.mechanisms",
            "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER",
        )
        .property(
            "listener.name.sasl.oauthbearer.sasl.jaas.config",
            "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required \
             unsecuredLoginStringClaim_sub=\"broker\";",
        )
        .property(
            "connections.max.reauth.ms",
            &REAUTHENTICATE.as_millis().to_string(),
        )
        // PLAIN sessions last longer, because the tests' raw connections do not reauthenticate.
        .property(
            "listener.name.sasl.plain.connections.max.reauth.ms",
            "600000",
        );
        Kafka::start(LATEST_KAFKA, options)
    })
}

fn start(rules: &str) -> Sizegate {
    let (user, password) = SCRAM_512_USER;
    Sizegate::builder(&guarded().sasl_bootstrap())
        .cluster(&format!(
            "admin: {{sasl: {{mechanism: SCRAM-SHA-512, username: {user}, password: {password}}}}}"
        ))
        .yaml(rules)
        .start()
}

fn sizegate() -> &'static Sizegate {
    static SIZEGATE: OnceLock<Sizegate> = OnceLock::new();
    SIZEGATE.get_or_init(|| start(""))
}

fn java(
    class: &str,
    sizegate: &Sizegate,
    topic: &Topic,
    mechanism: &str,
    login: (&str, &str),
) -> Program {
    let (user, password) = login;
    let module = match mechanism {
        "PLAIN" => "plain.Plain",
        "OAUTHBEARER" => "oauthbearer.OAuthBearer",
        _ => "scram.Scram",
    };
    let who = match mechanism {
        "OAUTHBEARER" => format!("unsecuredLoginStringClaim_sub=\"{user}\""),
        _ => format!("username=\"{user}\" password=\"{password}\""),
    };
    let program = match mechanism {
        "OAUTHBEARER" => Program::java_with_broker_jars(class, LATEST_KAFKA),
        _ => Program::java(class, LATEST_KAFKA),
    };
    program
        .arg("bootstrap", sizegate.bootstrap())
        .arg("topic", &topic.name)
        .arg("p.security.protocol", "SASL_PLAINTEXT")
        .arg("p.sasl.mechanism", mechanism)
        .arg(
            "p.sasl.jaas.config",
            format!("org.apache.kafka.common.security.{module}LoginModule required {who};"),
        )
}

fn refusals(sizegate: &Sizegate, topic: &Topic) -> Vec<Value> {
    let found = sizegate.json(&format!("/api/v1/refusals?topic={}", topic.name));
    found["refusals"].as_array().unwrap().clone()
}

/// Checks for each mechanism that refusals and the log name the user, and that the log contains no
/// password.
#[test]
fn a_refusal_names_the_user_that_the_broker_accepted() {
    for (mechanism, user) in [
        ("PLAIN", PLAIN_USER),
        ("SCRAM-SHA-256", SCRAM_256_USER),
        ("SCRAM-SHA-512", SCRAM_512_USER),
    ] {
        let topic = guarded().topic("named", 1, &[("max.message.bytes", "5000")]);
        let output = java("SendSizes", sizegate(), &topic, mechanism, user)
            .arg("values", "100,6000,100")
            .run();
        let fates: Vec<_> = output.lines[..3].iter().map(|line| &line["ok"]).collect();
        assert_eq!(fates, [true, false, true], "{mechanism}: {output:?}");
        let found = refusals(sizegate(), &topic);
        let refusal = found
            .first()
            .unwrap_or_else(|| panic!("{output:?}\n{}", sizegate().log()));
        assert_eq!(refusal["principal"], user.0, "{mechanism}: {refusal}");
        let principal = format!("principal={}", user.0);
        sizegate().log_line(&["refused", &topic.name, &principal]);
    }
    let log = sizegate().log();
    for (_, password) in [PLAIN_USER, SCRAM_256_USER, SCRAM_512_USER] {
        assert!(!log.contains(password), "{log}");
    }
}

#[test]
fn librdkafkas_principal_is_taken_from_its_scram_login_or_its_token() {
    let send = |more: &[(&str, &str)]| {
        let topic = guarded().topic("librdkafka", 1, &[("max.message.bytes", "5000")]);
        let program = Program::python("produce.py")
            .arg("client", "confluent")
            .arg("bootstrap", sizegate().bootstrap())
            .arg("topic", &topic.name)
            .arg("values", "100,6000")
            .arg("c.security.protocol", "SASL_PLAINTEXT");
        let with = |program: Program, (key, value): &(&str, &str)| program.arg(key, value);
        let output = more.iter().fold(program, with).run();
        let fates = [&output.lines[0]["ok"], &output.lines[1]["ok"]];
        assert_eq!(fates, [true, false], "{output:?}");
        refusals(sizegate(), &topic)[0]["principal"].clone()
    };
    let (user, password) = SCRAM_256_USER;
    let by_name = send(&[
        ("c.sasl.mechanism", "SCRAM-SHA-256"),
        ("c.sasl.username", user),
        ("c.sasl.password", password),
    ]);
    assert_eq!(by_name, user);
    let by_token = send(&[
        ("c.sasl.mechanism", "OAUTHBEARER"),
        ("c.enable.sasl.oauthbearer.unsecure.jwt", "true"),
        ("c.sasl.oauthbearer.config", "principal=dora"),
    ]);
    assert_eq!(by_token, DORA.0);
}

#[test]
fn a_java_clients_principal_is_the_subject_of_its_token() {
    let topic = guarded().topic("token", 1, &[("max.message.bytes", "5000")]);
    let output = java("SendSizes", sizegate(), &topic, "OAUTHBEARER", DORA)
        .arg("values", "100,6000,100")
        .run();
    let fates: Vec<_> = output.lines[..3].iter().map(|line| &line["ok"]).collect();
    assert_eq!(fates, [true, false, true], "{output:?}");
    let found = refusals(sizegate(), &topic);
    assert_eq!(found[0]["principal"], DORA.0, "{found:?}");
}

#[test]
fn a_login_that_the_broker_rejects_fails_and_records_no_refusal() {
    let topic = guarded().topic("turned-away", 1, &[]);
    let output = java(
        "SendSizes",
        sizegate(),
        &topic,
        "PLAIN",
        (PLAIN_USER.0, "wrong"),
    )
    .arg("values", "100")
    .run_unchecked();
    assert!(
        output.stderr.contains("SaslAuthenticationException"),
        "{}",
        output.stderr
    );
    assert!(refusals(sizegate(), &topic).is_empty());
}

#[test]
fn producers_reauthenticate_through_sizegate_without_losing_records() {
    let seconds = 3 * REAUTHENTICATE.as_secs();
    // On a busy machine, a session can expire first, and the client then reconnects instead. The
    // producer therefore continues until a connection has reauthenticated. No record may be lost in
    // either case.
    let produce = |mechanism, user| {
        let topic = guarded().topic("anew", 1, &[]);
        let output = java("IdempotentLoad", sizegate(), &topic, mechanism, user)
            .arg("partitions", 1)
            .arg("records", 5 * seconds * 100)
            .arg("until_reauthenticated", seconds * 100)
            .arg("per_second", 100)
            .run();
        let end = output.lines.last().unwrap();
        let acked = end["acked"].as_array().unwrap().len() as u64;
        let sent = end["sent"].as_u64().unwrap();
        assert!(sent >= seconds * 100, "{mechanism}: {sent}");
        assert_eq!(acked, sent, "{mechanism}: {:?}", end["failed"]);
        let stored = guarded().latest_offset(&topic.name, 0) as u64;
        assert_eq!(stored, sent, "{mechanism}");
        let has_reauthenticated = end["reauthenticated"].as_f64().unwrap() >= 1.0;
        assert!(
            has_reauthenticated,
            "{mechanism}: no connection reauthenticated"
        );
    };
    std::thread::scope(|scope| {
        scope.spawn(|| produce("SCRAM-SHA-256", SCRAM_256_USER));
        scope.spawn(|| produce("OAUTHBEARER", DORA));
    });
}

/// Rules that depend on the client. Client ids that match `vip-*` are only observed. Compared with
/// other clients, the user bob has a higher limit and Java 4 clients have a lower one.
const RULES: &str = r#"
rules:
  - {name: vip, topics: ["*"], clients: {client_ids: ["vip-*"]}, limits: {record_bytes: 100KiB}, action: observe}
  - {name: bob, topics: ["*"], clients: {principals: [bob], client_ids: ["/b.*/"]}, limits: {record_bytes: 3000}}
  - {name: java4, topics: ["*"], clients: {software: ["apache-kafka-java/4.*"]}, limits: {record_bytes: 500}}
  - {name: all, topics: ["*"], limits: {record_bytes: 1000}}
"#;

#[test]
fn client_rules_match_on_the_current_client_id_software_and_principal() {
    let sizegate = start(RULES);
    let topic = guarded().topic("some", 1, &[]);
    let send = |connection: &mut Connection, bytes| {
        let parts = [Part::new(&topic, batch_of_bytes(bytes).build())];
        connection.produce(13, -1, &parts)[0].clone()
    };
    let limit = |text: Option<String>| -> String {
        let text = text.expect("a refusal");
        let (_, tail) = text.split_once(" rule=").expect("a rule");
        tail.split_once(' ').expect("more fields").0.to_owned()
    };
    let mut connection = Connection::open(sizegate.node(1));
    connection.client_id = Some("orders".into());
    connection.sasl_plain(PLAIN_USER.0, PLAIN_USER.1);
    assert_eq!(send(&mut connection, 900).code, 0);
    assert_eq!(limit(send(&mut connection, 2000).text), "all");
    // The client id is read from each request, so it can change within a connection.
    connection.client_id = Some("vip-7".into());
    assert_eq!(send(&mut connection, 2000).code, 0);
    // The rule `bob` applies only if both the client id and the principal match. Here, only the
    // client id does.
    connection.client_id = Some("bridge".into());
    assert_eq!(limit(send(&mut connection, 2000).text), "all");
    connection.client_id = None;
    assert_eq!(limit(send(&mut connection, 2000).text), "all");

    let mut java = Connection::open(sizegate.node(1));
    java.api_versions("apache-kafka-java", "4.3.0");
    java.sasl_plain(PLAIN_USER.0, PLAIN_USER.1);
    assert_eq!(limit(send(&mut java, 900).text), "java4");

    let bob = self::java(
        "SendSizes",
        &sizegate,
        &topic,
        "SCRAM-SHA-256",
        SCRAM_256_USER,
    )
    .arg("p.client.id", "bridge")
    .arg("values", "2000,3500")
    .run();
    assert_eq!(bob.lines[0]["ok"], true, "{bob:?}");
    assert_eq!(
        limit(bob.lines[1]["text"].as_str().map(str::to_owned)),
        "bob"
    );
    let seen: BTreeSet<String> = refusals(&sizegate, &topic)
        .iter()
        .map(|refusal| refusal["principal"].as_str().unwrap().to_owned())
        .collect();
    assert_eq!(seen, BTreeSet::from(["alice".to_owned(), "bob".to_owned()]));
}
