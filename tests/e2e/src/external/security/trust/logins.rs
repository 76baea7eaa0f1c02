//! Tests every request that sizegate acts on or answers itself. Three clients send each request:
//! one without a login, one without ACLs and one with all permissions. Each client sends it both
//! directly and through the proxy.

use base64::Engine as _;
use bytes::Bytes;
use kafka_protocol::messages::{
    AlterConfigsRequest, BrokerId, CreateTopicsRequest, FetchRequest, GroupId,
    IncrementalAlterConfigsRequest, SaslAuthenticateRequest, SaslHandshakeRequest,
    ShareFetchRequest, TopicName, alter_configs_request, create_topics_request, fetch_request,
    incremental_alter_configs_request, share_fetch_request,
};
use kafka_protocol::protocol::Request;
use sizegate_test_support::client::{frame, produce_request, text};
use sizegate_test_support::stores::Store;
use sizegate_test_support::{Connection, ErrorKind, Part, Record, Sizegate, Topic, batch, unique};

use super::{
    AUTHORIZED, PASSWORD, UNAUTHORIZED, config_changes, logged_in, secured, secured_proxy,
};
use crate::trust::{claim_check, large, objects, offloading};

/// The result of one request for a client: an error code, or a connection error.
type Seen = Result<i16, ErrorKind>;
const CLOSED: Seen = Err(ErrorKind::Closed);

const NULL_RECORDS: &str = "null records";

/// One request, and the error codes that logged-in clients get for it.
struct Case {
    name: &'static str,
    send: Box<dyn Fn(&mut Connection) -> Seen>,
    /// The result through the proxy for a user without ACLs, as listed in docs/security.md. `None`
    /// means the same result as on a direct connection.
    unauthorized: Option<Seen>,
    /// The result through the proxy for a user with all permissions. `None` means the same result
    /// as on a direct connection.
    authorized: Option<Seen>,
}

fn case<R: Request + 'static>(
    name: &'static str,
    request: R,
    version: i16,
    code: fn(&R::Response) -> i16,
) -> Case {
    let send = move |connection: &mut Connection| {
        connection.send(&request, version);
        let (_, response) = connection.try_receive::<R::Response>(version)?;
        Ok(code(&response))
    };
    Case {
        name,
        send: Box::new(send),
        unauthorized: None,
        authorized: None,
    }
}

impl Case {
    /// Expects sizegate to refuse the request with `code` if the client is authorized, and
    /// TOPIC_AUTHORIZATION_FAILED (29) otherwise.
    fn refused_if_authorized(self, code: i16) -> Self {
        Self {
            unauthorized: Some(Ok(29)),
            authorized: Some(Ok(code)),
            ..self
        }
    }

    /// Expects sizegate to refuse the request with `code`, regardless of the client's ACLs.
    fn refused_with(self, code: i16) -> Self {
        Self {
            unauthorized: Some(Ok(code)),
            authorized: Some(Ok(code)),
            ..self
        }
    }
}

fn produce(name: &'static str, version: i16, part: Part) -> Case {
    let request = produce_request(None, 1, &[part]);
    case(name, request, version, |response| {
        response.responses[0].partition_responses[0].error_code
    })
}

/// A proxy and its topics. The proxy's configuration enables the features that act on a client's
/// behalf.
struct Scene {
    sizegate: Sizegate,
    store: Store,
    limited: Topic,
    compressed: Topic,
    small: Topic,
    offloaded: Topic,
    refusals: Topic,
}

impl Scene {
    fn new() -> Self {
        let kafka = secured();
        let [limited, compressed, offloaded, refusals] =
            ["limited", "compressed", "offloaded", "refusals"]
                .map(|stem| kafka.topic(stem, 1, &[]));
        let small = kafka.topic("small", 1, &[("max.message.bytes", "1000")]);
        let store = Store::folder();
        let yaml = format!(
            "refusals: {{topic: {}}}\nrules:\n{}  - {{name: packed, topics: [{}], codecs: {{allow: [zstd], above: 1KiB}}}}\n  \
             - {{name: bounded, topics: ['limited-*'], limits: {{record_bytes: 1KiB}}, topic_config: {{max_message_bytes: {{max: 2MiB}}}}}}\n",
            refusals.name,
            offloading(&offloaded),
            compressed.name,
        );
        let sizegate = secured_proxy(&store, &yaml);
        Self {
            sizegate,
            store,
            limited,
            compressed,
            small,
            offloaded,
            refusals,
        }
    }

    fn produce_cases(&self) -> Vec<Case> {
        let of = |topic: &Topic, bytes| Part::new(topic, batch([Record::filled(bytes)]).build());
        let unknown = Topic {
            name: unique("limited"),
            id: uuid::Uuid::new_v4(),
        };
        let null = Part {
            records: None,
            ..of(&self.limited, 1)
        };
        let silent = [of(&self.limited, 2000)];
        let without_acks = move |connection: &mut Connection| {
            connection.send_produce(9, 0, &silent);
            // A request with acks=0 gets no response, so send another one to find out whether the
            // connection is still open.
            connection.send(&kafka_protocol::messages::ListGroupsRequest::default(), 0);
            connection.read_frame().map(|_| 0)
        };
        vec![
            produce("within the limits", 9, of(&self.limited, 10)),
            produce("over a rule", 9, of(&self.limited, 2000)).refused_if_authorized(10),
            produce("over a rule, by id", 13, of(&self.limited, 2000)).refused_if_authorized(10),
            produce("over the topic's limit", 9, of(&self.small, 2000)).refused_if_authorized(10),
            produce("over frame_bytes", 9, of(&self.limited, 1 << 20)).refused_with(10),
            produce("without the codec", 9, of(&self.compressed, 20_000)).refused_if_authorized(44),
            produce(NULL_RECORDS, 9, null).refused_if_authorized(87),
            produce("over a rule, no such topic", 9, of(&unknown, 2000)).refused_if_authorized(3),
            produce("unknown topic id", 13, of(&unknown, 10)),
            produce("offloaded", 9, large(&self.offloaded, 1)),
            Case {
                name: "over a rule, acks=0",
                send: Box::new(without_acks),
                unauthorized: None,
                authorized: None,
            },
        ]
    }

    fn config_cases(&self) -> Vec<Case> {
        let key = text("max.message.bytes");
        let value = Some(text("9000000"));
        let create = |name: &str| {
            let config = create_topics_request::CreatableTopicConfig::default()
                .with_name(key.clone())
                .with_value(value.clone());
            let topic = create_topics_request::CreatableTopic::default()
                .with_name(TopicName(text(name)))
                .with_num_partitions(1)
                .with_replication_factor(1)
                .with_configs(vec![config]);
            CreateTopicsRequest::default()
                .with_topics(vec![topic])
                .with_timeout_ms(30_000)
                .with_validate_only(true)
        };
        let config = alter_configs_request::AlterableConfig::default()
            .with_name(key.clone())
            .with_value(value.clone());
        let resource = alter_configs_request::AlterConfigsResource::default()
            .with_resource_type(2)
            .with_resource_name(text(&self.limited.name))
            .with_configs(vec![config]);
        let replace = AlterConfigsRequest::default()
            .with_resources(vec![resource])
            .with_validate_only(true);
        let config = incremental_alter_configs_request::AlterableConfig::default()
            .with_name(key.clone())
            .with_value(value.clone());
        let resource = incremental_alter_configs_request::AlterConfigsResource::default()
            .with_resource_type(2)
            .with_resource_name(text(&self.limited.name))
            .with_configs(vec![config]);
        let change = IncrementalAlterConfigsRequest::default()
            .with_resources(vec![resource])
            .with_validate_only(true);
        let heartbeat = config_changes::streams_heartbeat(&unique("limited"), "9000000");
        let send_heartbeat = move |connection: &mut Connection| {
            connection.send_bytes(&heartbeat);
            // The error code follows the correlation id, the header's tags and the throttle time.
            connection
                .read_frame()
                .map(|body| i16::from_be_bytes([body[9], body[10]]))
        };
        vec![
            case("CreateTopics", create(&unique("limited")), 7, |r| {
                r.topics[0].error_code
            })
            .refused_if_authorized(44),
            case("CreateTopics, exists", create(&self.limited.name), 7, |r| {
                r.topics[0].error_code
            })
            .refused_if_authorized(36),
            case("AlterConfigs", replace, 2, |r| r.responses[0].error_code)
                .refused_if_authorized(44),
            case("IncrementalAlterConfigs", change, 1, |r| {
                r.responses[0].error_code
            })
            .refused_if_authorized(44),
            Case {
                name: "StreamsGroupHeartbeat",
                send: Box::new(send_heartbeat),
                unauthorized: None,
                authorized: None,
            }
            .refused_if_authorized(44),
        ]
    }

    fn fetch_cases(&self) -> Vec<Case> {
        let partition = fetch_request::FetchPartition::default().with_partition_max_bytes(1 << 20);
        let topic = fetch_request::FetchTopic::default()
            .with_topic(TopicName(text(&self.offloaded.name)))
            .with_partitions(vec![partition]);
        let fetch = FetchRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_max_bytes(1 << 20)
            .with_topics(vec![topic]);
        let resumed = fetch.clone().with_session_id(7).with_session_epoch(3);
        let topic = share_fetch_request::FetchTopic::default()
            .with_topic_id(self.offloaded.id)
            .with_partitions(vec![share_fetch_request::FetchPartition::default()]);
        let share = ShareFetchRequest::default()
            .with_group_id(Some(GroupId(text(&unique("share")))))
            .with_member_id(Some(text("AAAAAAAAAAAAAAAAAAAAAQ")))
            .with_max_bytes(1 << 20)
            .with_topics(vec![topic]);
        let share = case("ShareFetch", share, 1, |response| response.error_code);
        vec![
            case("Fetch of tickets", fetch, 12, |r| {
                r.responses[0].partitions[0].error_code
            }),
            case("Fetch in an unknown session", resumed, 12, |r| r.error_code),
            share,
        ]
    }

    fn cases(&self) -> Vec<Case> {
        [
            self.produce_cases(),
            self.config_cases(),
            self.fetch_cases(),
        ]
        .into_iter()
        .flatten()
        .collect()
    }

    fn assert_nothing_was_done(&self) {
        assert_eq!(objects(&self.store, &self.offloaded), [""; 0]);
        assert_eq!(
            self.sizegate.json("/api/v1/refusals")["refusals"],
            serde_json::json!([])
        );
        assert_eq!(secured().latest_offset(&self.refusals.name, 0), 0);
    }
}

fn handshake(mechanism: &str) -> SaslHandshakeRequest {
    SaslHandshakeRequest::default().with_mechanism(text(mechanism))
}

fn authenticate(message: String) -> SaslAuthenticateRequest {
    SaslAuthenticateRequest::default().with_auth_bytes(Bytes::from(message))
}

#[test]
fn a_client_that_has_not_logged_in_is_disconnected_as_by_the_broker() {
    let scene = Scene::new();
    for case in scene.cases() {
        for address in [
            secured().sasl_bootstrap(),
            scene.sizegate.bootstrap(),
            scene.sizegate.node(1),
        ] {
            let mut connection = Connection::open(&address);
            connection.api_versions("raw", "1");
            assert_eq!(
                (case.send)(&mut connection),
                CLOSED,
                "{} at {address}",
                case.name
            );
        }
    }
    scene.assert_nothing_was_done();
    scene
        .sizegate
        .log_line(&["reason=unauthenticated", "has not logged in"]);
}

#[test]
fn a_login_that_is_unfinished_or_failed_does_not_count() {
    let scene = Scene::new();
    for case in scene.cases() {
        // During a SASL exchange, the broker answers any other request with an error before it
        // closes the connection.
        let mut connection = Connection::open(scene.sizegate.node(1));
        assert_eq!(connection.ask(&handshake("PLAIN"), 1).error_code, 0);
        assert_eq!(
            (case.send)(&mut connection),
            CLOSED,
            "{} after a handshake",
            case.name
        );

        let mut connection = Connection::open(scene.sizegate.node(1));
        assert_eq!(connection.ask(&handshake("SCRAM-SHA-256"), 1).error_code, 0);
        assert_eq!(
            connection
                .ask(&authenticate("n,,n=bob,r=nonce".to_owned()), 2)
                .error_code,
            0
        );
        assert_eq!(
            (case.send)(&mut connection),
            CLOSED,
            "{} after half of SCRAM",
            case.name
        );
    }
    let mut connection = pipelined(
        &scene,
        &scene.sizegate.node(1),
        "PLAIN",
        format!("\0{AUTHORIZED}\0wrong"),
    );
    // The responses to the handshake and the password may arrive, but the Produce request
    // (correlation id 3) must get none.
    while let Ok(body) = connection.read_frame() {
        assert!(body[..4] < 3i32.to_be_bytes()[..], "{body:?}");
    }
    scene.assert_nothing_was_done();
}

#[test]
fn logged_in_clients_get_the_brokers_answer_or_a_documented_refusal() {
    let scene = Scene::new();
    let mut differences = Vec::new();
    for user in [UNAUTHORIZED, AUTHORIZED] {
        for case in scene.cases() {
            // Do not send null records directly, because the broker would neither answer nor close
            // the connection.
            let direct = match case.name {
                NULL_RECORDS => Err(ErrorKind::TimedOut),
                _ => (case.send)(&mut logged_in(&secured().sasl_bootstrap(), user)),
            };
            let proxied = (case.send)(&mut logged_in(&scene.sizegate.node(1), user));
            let documented = if user == AUTHORIZED {
                case.authorized
            } else {
                case.unauthorized
            };
            if proxied != documented.unwrap_or(direct) {
                differences.push(format!(
                    "{user}, {}: {proxied:?}; directly {direct:?}",
                    case.name
                ));
            }
        }
        assert_eq!(
            objects(&scene.store, &scene.offloaded).len(),
            usize::from(user == AUTHORIZED)
        );
    }
    assert!(differences.is_empty(), "{differences:#?}");
}

/// Sends three requests in one write: a SASL handshake, one SASL message, and a Produce request
/// that needs offloading. Their correlation ids are 1 to 3.
fn pipelined(scene: &Scene, address: &str, mechanism: &str, message: String) -> Connection {
    let request = produce_request(None, 1, &[large(&scene.offloaded, 2)]);
    let frames = [
        frame(&handshake(mechanism), 1, 1, None),
        frame(&authenticate(message), 2, 2, None),
        frame(&request, 9, 3, None),
    ];
    let mut connection = Connection::open(address);
    connection.send_bytes(&frames.concat());
    connection
}

#[test]
fn a_request_pipelined_behind_a_login_is_served_whatever_the_mechanism() {
    let scene = Scene::new();
    let encode = |json: String| base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(json);
    let expiry = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() + 3600;
    let header = r#"{"alg":"none"}"#;
    let claims = format!(r#"{{"sub":"{AUTHORIZED}","exp":{expiry}}}"#);
    let token = format!("{}.{}.", encode(header.to_owned()), encode(claims));
    for (mechanism, message) in [
        ("PLAIN", format!("\0{AUTHORIZED}\0{PASSWORD}")),
        ("OAUTHBEARER", format!("n,,\x01auth=Bearer {token}\x01\x01")),
    ] {
        for address in [secured().sasl_bootstrap(), scene.sizegate.node(1)] {
            let mut connection = pipelined(&scene, &address, mechanism, message.clone());
            for correlation_id in [1i32, 2] {
                let answered = connection.read_frame().map(|body| body[..4].to_vec());
                assert_eq!(
                    answered,
                    Ok(correlation_id.to_be_bytes().to_vec()),
                    "{mechanism} at {address}"
                );
            }
            let (correlation_id, responses) = connection.receive_produce(9).unwrap();
            assert_eq!(
                (correlation_id, responses[0].code),
                (3, 0),
                "{mechanism} at {address}"
            );
        }
    }
    assert_eq!(objects(&scene.store, &scene.offloaded).len(), 1);
}

#[test]
fn a_proxy_without_credentials_also_refuses_nothing_before_a_login() {
    let kafka = secured();
    let topic = kafka.topic("uncredited", 1, &[]);
    let sizegate = Sizegate::builder(&kafka.sasl_bootstrap())
        .yaml("limits: {record_bytes: 1KiB}")
        .start();
    let oversized = produce("over a rule", 9, large(&topic, 1));
    assert_eq!(
        (oversized.send)(&mut Connection::open(sizegate.bootstrap())),
        CLOSED
    );
    assert_eq!(
        (oversized.send)(&mut logged_in(&sizegate.bootstrap(), AUTHORIZED)),
        Ok(10)
    );
}

#[test]
fn a_broker_without_logins_does_not_vouch_for_one_that_requires_them() {
    let kafka = secured();
    let store = Store::folder();
    let limited = kafka.topic("limited", 1, &[]);
    // Simulate a rolling migration to SASL: broker 1 still needs no login, and lists the real SASL
    // listener as broker 2.
    let sasl: std::net::SocketAddr = kafka.sasl_bootstrap().parse().unwrap();
    let open = sizegate_test_support::fixtures::bootstrap::with_metadata(move |response| {
        let second = response.brokers[0].clone().with_node_id(BrokerId(2));
        response.brokers.push(second.with_port(sasl.port().into()));
    });
    let orders = open.topic("orders");
    let yaml = format!(
        "{}limits: {{record_bytes: 1KiB}}\nrules:\n{}",
        claim_check(&store),
        offloading(&orders)
    );
    let sizegate = Sizegate::builder(&open.bootstrap()).yaml(&yaml).start();
    for topic in [&orders, &limited] {
        let request = produce("before a login", 9, large(topic, 1));
        assert_eq!(
            (request.send)(&mut Connection::open(sizegate.node(2))),
            CLOSED
        );
        let mut greeted = Connection::open(sizegate.node(2));
        greeted.api_versions("raw", "1");
        assert_eq!((request.send)(&mut greeted), CLOSED);
    }
    assert_eq!(objects(&store, &orders), [""; 0]);

    let request = produce("no login required", 9, large(&orders, 1));
    assert_eq!(
        (request.send)(&mut Connection::open(sizegate.node(1))),
        Ok(0)
    );
    assert_eq!(objects(&store, &orders).len(), 1);
}
