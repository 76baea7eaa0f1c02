//! Tests the start and the end of each kind of trouble, with a real broker and a proxy whose clock
//! the tests advance.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use serde_json::{Value, json};
use sizegate_config::{Config, Overrides};
use sizegate_proxy::{Server, Shared, StartOptions};
use sizegate_telemetry::{FailedBatch, Fault, SideTopicFault};
use sizegate_test_support::acl::Acl;
use sizegate_test_support::admin::fetch_stored;
use sizegate_test_support::certs::Certs;
use sizegate_test_support::kafka::PLAIN_USER;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, KafkaOptions, LATEST_KAFKA, Part, Record, Topic, batch,
    eventually, http, ports, unique,
};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio_util::sync::CancellationToken;

use super::view::admin_state;
use crate::admin;

const MINUTE: Duration = Duration::from_mins(1);
const NOT_ENOUGH_REPLICAS: i16 = 19;
const MESSAGE_TOO_LARGE: i16 = 10;

/// A proxy and its admin server in this process.
struct Proxy {
    shared: Arc<Shared>,
    bootstrap: String,
    admin: std::net::SocketAddr,
    /// The time that the admin server sees, if it is not the real one.
    time: Arc<Mutex<Option<SystemTime>>>,
    runtime: Runtime,
    server: Option<sizegate_proxy::RunningServer>,
}

impl Proxy {
    /// Starts a proxy with these further keys in `cluster` and in `listener`, and this policy.
    fn start(servers: &str, cluster: &str, listener: &str, policy: &str) -> Self {
        let cluster = format!("refresh_interval: 1s, {cluster}");
        Self::start_with_admin(servers, &cluster, listener, policy)
    }

    /// Like `start`, with all keys of `cluster.admin`.
    fn start_with_admin(servers: &str, admin: &str, listener: &str, policy: &str) -> Self {
        let port = ports::free_ports(4);
        let bootstrap = format!("127.0.0.1:{port}");
        let config = load(&format!(
            "cluster: {{bootstrap_servers: ['{servers}'], admin: {{{admin}}}}}\n\
             listener: {{bind: '{bootstrap}', node_ports: {{first: {}, node_ids: 0-2}}, {listener}}}\n{policy}",
            port + 1
        ));
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let time = Arc::<Mutex<Option<SystemTime>>>::default();
        let clock = Arc::clone(&time);
        let clock = move || clock.lock().unwrap_or_else(SystemTime::now);
        let (server, admin) = runtime.block_on(async {
            let server = Server::bind(&config, Some(1)).await.unwrap();
            let options = StartOptions::new(&config);
            let config = Arc::new(ArcSwap::from_pointee(config));
            let state = admin_state(&config, server.shared(), &Arc::default(), clock);
            let bind = "127.0.0.1:0".parse().unwrap();
            let serving = admin::serve(bind, state, CancellationToken::new());
            let (admin, serving) = serving.await.unwrap();
            tokio::spawn(serving);
            (server.start(options).unwrap(), admin)
        });
        let proxy = Self {
            shared: Arc::clone(server.shared()),
            bootstrap,
            admin,
            time,
            runtime,
            server: Some(server),
        };
        eventually(HANG_TIMEOUT, "the proxy is ready", || {
            proxy.shared.readiness().is_ready().then_some(())
        });
        proxy
    }

    fn get(&self, path: &str) -> String {
        let (code, body) = http::get(self.admin, path).unwrap();
        assert_eq!(code, 200, "{body}");
        body
    }

    fn status(&self) -> Value {
        serde_json::from_str(&self.get("/api/v1/status")).unwrap()
    }

    fn post(&self, path: &str, body: &Value) -> Value {
        let (code, body) = http::request(self.admin, "POST", path, &body.to_string()).unwrap();
        assert_eq!(code, 200, "{body}");
        serde_json::from_str(&body).unwrap()
    }

    /// Returns the answer for the value that [`Proxy::send`] sends.
    fn explain(&self, topic: &Topic) -> Value {
        let question = json!({"topic": topic.name, "value_bytes": 200_000, "client": "librdkafka"});
        self.post("/api/v1/explain", &question)
    }

    fn send(&self, topic: &Topic) -> i16 {
        let records = batch([Record::random(200_000, 1)]).base_timestamp(-1);
        let mut connection = Connection::open(self.bootstrap.as_str());
        connection.client_id = Some("scanner".into());
        connection.produce(9, 1, &[Part::new(topic, records.build())])[0].code
    }

    /// Stops the clock at this time after the latest failed batch.
    fn set_age(&self, age: Duration) {
        *self.time.lock() = Some(self.shared.failed_writes.list()[0].last_at + age);
    }

    #[track_caller]
    fn assert_health(&self, health: &str, title: &str) {
        let status = self.status();
        assert_eq!(status["health"], health, "{status}");
        let shown = status["failures"][0]["title"].as_str().unwrap();
        assert!(shown.ends_with(title), "{status}");
    }

    fn wait_for(&self, health: &str, words: &str) -> Value {
        eventually(HANG_TIMEOUT, &format!("{health}: {words}"), || {
            let status = self.status();
            (status["health"] == health && status.to_string().contains(words)).then_some(status)
        })
    }

    /// Asserts that the latest failure counts for exactly a minute, and that Explain names it even
    /// after that.
    #[track_caller]
    fn assert_counts_for_a_minute(&self, topic: &Topic, failing: &str, untried: &str) {
        self.set_age(MINUTE - Duration::from_millis(1));
        self.assert_health("degraded", failing);
        assert_ne!(self.explain(topic)["unseen"], json!([]));

        self.set_age(MINUTE);
        self.assert_health("ready", untried);
        let row = &self.status()["failures"][0];
        assert!(
            row["is_failing"] == false && row["is_untried"] == true,
            "{row}"
        );
        let answer = self.explain(topic);
        assert_ne!(answer["passes"], true, "{answer}");
        assert!(
            answer["verdict"].as_str().unwrap().contains(untried),
            "{answer}"
        );
        // `explain --proxy` exits with 2 for each entry.
        assert_eq!(answer["unseen"], json!([]));
    }

    /// Asserts that a write succeeds, and ends the failure at once.
    #[track_caller]
    fn assert_a_write_ends_it(&self, topic: &Topic) {
        self.set_age(Duration::ZERO);
        eventually(HANG_TIMEOUT, "a write succeeds", || {
            (self.send(topic) == 0).then_some(())
        });
        self.assert_health("ready", "but a later write succeeded");
        assert_eq!(self.explain(topic)["passes"], true);
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        let server = self.server.take().unwrap();
        self.runtime.block_on(server.shutdown(Duration::ZERO));
    }
}

fn load(yaml: &str) -> Config {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("sizegate.yaml");
    fs::write(&file, yaml).unwrap();
    sizegate_config::load(Some(&file), &Overrides::default(), &[].into(), |_, _| None).unwrap()
}

fn diverting(topic: &Topic, side: &str) -> String {
    format!(
        "rules: [{{name: logs, topics: [{}], limits: {{record_bytes: 64KiB}}, action: divert, divert: {{topic: {side}}}}}]",
        topic.name
    )
}

/// A topic that offloads to a folder.
struct Offloading {
    proxy: Proxy,
    topic: Topic,
    store: PathBuf,
    policy: String,
    dir: TempDir,
}

impl Offloading {
    fn start(kafka: &Kafka, claim_check: &str) -> Self {
        let topic = kafka.topic("documents", 1, &[("retention.ms", "86400000")]);
        let dir = TempDir::new().unwrap();
        let store = dir.path().join("store");
        let policy = format!(
            "claim_check: {{store: 'file://{}', retention: 30d, keys: [{{id: k1, secret: '{}'}}], {claim_check}}}\n\
             rules: [{{name: documents, topics: [{}], action: offload, offload: {{above: 32KiB}}}}]",
            store.display(),
            "s".repeat(32),
            topic.name
        );
        Self {
            proxy: Proxy::start(&kafka.bootstrap(), "", "", &policy),
            topic,
            store,
            policy,
            dir,
        }
    }

    /// Makes one send fail. The store works again afterwards.
    fn fail_once(&self) {
        let away = self.dir.path().join("away");
        fs::create_dir_all(&self.store).unwrap();
        fs::rename(&self.store, &away).unwrap();
        fs::write(&self.store, "").unwrap();
        assert_eq!(self.proxy.send(&self.topic), NOT_ENOUGH_REPLICAS);
        fs::remove_file(&self.store).unwrap();
        fs::rename(&away, &self.store).unwrap();
    }
}

#[test]
fn a_store_that_fails_once_counts_for_a_minute_and_is_named_until_a_write_succeeds() {
    let site = Offloading::start(Kafka::shared(LATEST_KAFKA), "");
    let Offloading { proxy, topic, .. } = &site;
    site.fail_once();
    proxy.set_age(Duration::ZERO);
    assert!(
        proxy
            .get("/readyz")
            .contains("warning: the object store is failing (put")
    );
    assert!(
        proxy
            .get("/")
            .contains("<p>Degraded:</p><ul><li>The object store")
    );
    assert_eq!(
        proxy.status()["failures"][0]["error_code"],
        NOT_ENOUGH_REPLICAS
    );

    proxy.assert_counts_for_a_minute(topic, "is failing", "has not been tried since");
    assert_eq!(proxy.get("/readyz"), "ready\n");

    site.fail_once();
    proxy.set_age(Duration::ZERO);
    proxy.assert_health("degraded", "is failing");
    proxy.assert_a_write_ends_it(topic);
}

#[test]
fn a_timeout_or_a_lack_of_replicas_is_traced_to_the_failed_write_of_its_topic_or_client() {
    let site = Offloading::start(Kafka::shared(LATEST_KAFKA), "");
    site.fail_once();
    let expiring = |topic: &str| format!("Expiring 1 record(s) for {topic}-0:120001 ms has passed");
    let lack = "Broker: Not enough in-sync replicas".to_owned();
    for (error, client_id, is_named) in [
        (expiring(&site.topic.name), None, true),
        (expiring("other"), None, false),
        (lack.clone(), Some("scanner"), true),
        (lack.clone(), Some("other"), false),
        (lack, None, false),
    ] {
        let request = json!({"error": error, "question": {"topic": "", "client_id": client_id}});
        let found = site.proxy.post("/api/v1/diagnose", &request);
        let causes = found["causes"].as_array().unwrap();
        let first = causes[0]["text"].as_str().unwrap();
        assert_eq!(
            first.starts_with("The object store file://"),
            is_named,
            "{found}"
        );
        for party in ["sizegate", "broker"] {
            assert!(causes.iter().any(|cause| cause["by"] == party), "{found}");
        }
    }
}

#[test]
fn a_lack_of_memory_counts_for_a_minute() {
    let site = Offloading::start(Kafka::shared(LATEST_KAFKA), "");
    site.proxy.shared.failed_writes.failed(FailedBatch {
        fault: Fault::NoMemory,
        cause: "no memory is free",
        topic: &site.topic.name.as_str().into(),
        client_id: "scanner",
        software: "",
        error_code: NOT_ENOUGH_REPLICAS,
    });
    let Offloading { proxy, topic, .. } = &site;
    proxy.assert_counts_for_a_minute(topic, "is exhausted", "has not been needed since");
    proxy.assert_a_write_ends_it(topic);
}

#[test]
fn a_missing_permission_to_write_counts_for_a_minute() {
    let options = KafkaOptions {
        sasl: true,
        ..KafkaOptions::default()
    };
    let kafka = Kafka::start(LATEST_KAFKA, options.with_acls_except_for(&[]));
    let (user, password) = PLAIN_USER;
    let grant = |permissions| {
        for acl in Acl::named_in(permissions, user) {
            acl.create(&kafka);
        }
    };
    grant(
        "Describe and DescribeConfigs on all topics, Describe and DescribeConfigs on the cluster",
    );
    let topic = kafka.create_topic("logs", 1, 1, &[]);
    kafka.create_topic("side", 1, 1, &[]);
    let login = format!(
        "bootstrap_servers: ['{}'], sasl: {{mechanism: PLAIN, username: {user}, password: {password}}}",
        kafka.sasl_bootstrap()
    );
    let proxy = Proxy::start(&kafka.bootstrap(), &login, "", &diverting(&topic, "side"));
    assert_eq!(proxy.send(&topic), MESSAGE_TOO_LARGE);
    assert_eq!(
        proxy.status()["failures"][0]["error_code"],
        MESSAGE_TOO_LARGE
    );

    grant("Write on `side`");
    proxy.assert_counts_for_a_minute(&topic, "is failing", "has not been tried since");
    proxy.assert_a_write_ends_it(&topic);
}

#[test]
fn a_deleted_side_topic_counts_while_it_is_still_cached() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("logs", 1, &[]);
    let side = kafka.topic("side", 1, &[]);
    let rules = diverting(&topic, &side.name);
    let proxy = Proxy::start_with_admin(&kafka.bootstrap(), "refresh_interval: 10m", "", &rules);
    assert_eq!(proxy.send(&topic), 0);
    kafka.delete_topic(&side.name);
    eventually(HANG_TIMEOUT, "the broker has lost the side topic", || {
        (proxy.send(&topic) == MESSAGE_TOO_LARGE).then_some(())
    });
    proxy.assert_health("degraded", "is failing");
}

#[test]
fn a_timeout_counts_as_a_missing_side_topic_while_that_is_deleted() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("logs", 1, &[]);
    let side = kafka.topic("side", 1, &[]);
    let proxy = Proxy::start(&kafka.bootstrap(), "", "", &diverting(&topic, &side.name));
    proxy.shared.failed_writes.failed(FailedBatch {
        fault: Fault::SideTopic(side.name.as_str().into(), SideTopicFault::Unavailable),
        cause: "a copy could not be written in time",
        topic: &topic.name.as_str().into(),
        client_id: "scanner",
        software: "",
        error_code: NOT_ENOUGH_REPLICAS,
    });
    proxy.set_age(60 * MINUTE);
    proxy.assert_health("ready", "has not been tried since");

    kafka.delete_topic(&side.name);
    proxy.wait_for("degraded", "Create the side topic");
    kafka.create_topic(&side.name, 1, 1, &[]);
    proxy.wait_for("ready", "has not been tried since");
    proxy.assert_a_write_ends_it(&topic);
}

#[test]
fn a_missing_side_topic_counts_until_it_exists_or_its_topic_is_deleted() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("logs", 1, &[]);
    let side = unique("side");
    let proxy = Proxy::start(&kafka.bootstrap(), "", "", &diverting(&topic, &side));
    assert_eq!(proxy.send(&topic), MESSAGE_TOO_LARGE);
    proxy.set_age(60 * MINUTE);
    proxy.assert_health("degraded", "is failing");

    proxy.set_age(Duration::ZERO);
    kafka.create_topic(&side, 1, 1, &[]);
    proxy.wait_for("ready", "was missing, but now exists");
    kafka.delete_topic(&topic.name);
    kafka.delete_topic(&side);
    eventually(HANG_TIMEOUT, "both topics are gone", || {
        let is_gone = |name: &String| proxy.shared.cluster.topic(name).is_none();
        [&topic.name, &side].into_iter().all(is_gone).then_some(())
    });
    proxy.wait_for("ready", "is no longer needed");
}

#[test]
fn a_compacted_side_topic_counts_until_its_rule_only_observes() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("logs", 1, &[]);
    let side = kafka.topic("side", 1, &[("cleanup.policy", "compact")]);
    let rules = diverting(&topic, &side.name);
    let proxy = Proxy::start(&kafka.bootstrap(), "", "", &rules);
    assert_eq!(proxy.send(&topic), MESSAGE_TOO_LARGE);
    proxy.set_age(60 * MINUTE);
    proxy.assert_health("degraded", "is failing");

    proxy.set_age(Duration::ZERO);
    let rules = rules.replace("action: divert", "action: observe");
    let observing = load(&format!(
        "cluster: {{bootstrap_servers: ['localhost:1']}}\n{rules}"
    ));
    let policy = sizegate_policy::Policy::compile(&observing).unwrap();
    proxy.shared.policy.store(Arc::new(policy));
    proxy.assert_health("ready", "is no longer needed");
    assert_eq!(proxy.explain(&topic)["passes"], true);
}

#[test]
fn a_lost_object_degrades_only_beyond_its_grace_and_until_its_partition_moves_on() {
    for (grace, health) in [("1h", "ready"), ("0s", "degraded")] {
        let kafka = Kafka::shared(LATEST_KAFKA);
        let fallback = unique("fallback");
        let more = format!("grace: {grace}, fallback: {{topic: {fallback}}}");
        let site = Offloading::start(kafka, &more);
        let Offloading { proxy, topic, .. } = &site;
        assert_eq!(proxy.send(topic), 0);
        let objects = walk(&site.store).into_iter();
        let mut objects = objects.filter(|it| !sizegate_test_support::stores::is_marker(it));
        fs::remove_file(objects.next().unwrap()).unwrap();
        // A new process has no cached value.
        let proxy = Proxy::start(&kafka.bootstrap(), "", "", &site.policy);
        let fetch_until = |what: &str, is_done: &dyn Fn() -> bool| {
            eventually(HANG_TIMEOUT, what, || {
                fetch_stored(&proxy.bootstrap, &topic.name, 0, 1 << 20);
                is_done().then_some(())
            });
        };
        fetch_until("the partition waits", &|| {
            proxy.get("/api/v1/claims").contains("\"offset\":0")
                && proxy.status()["health"] == health
        });
        if health == "ready" {
            continue;
        }
        let problem = &proxy.status()["problems"][0];
        let text = problem["text"].as_str().unwrap();
        assert!(
            text.starts_with(&format!("{}-0 at offset 0: ", topic.name)),
            "{problem}"
        );
        assert!(text.contains(&fallback), "{problem}");
        assert!(
            problem["advice"]
                .as_str()
                .unwrap()
                .contains("claim inspect"),
            "{problem}"
        );

        kafka.create_topic(&fallback, 1, 1, &[]);
        fetch_until("the partition moves on", &|| {
            proxy.status()["health"] == "ready"
        });
        assert_eq!(kafka.latest_offset(&fallback, 0), 1);
    }
}

fn walk(folder: &std::path::Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).unwrap().map(|it| it.unwrap().path());
    let files = paths.flat_map(|it| if it.is_dir() { walk(&it) } else { vec![it] });
    files.collect()
}

#[test]
fn the_listeners_own_certificate_degrades_from_its_expiry_until_it_is_replaced() {
    let dir = TempDir::new().unwrap();
    let certs = Certs::generate(dir.path());
    let [cert, key] = ["listener.crt", "listener.key"].map(|name| dir.path().join(name));
    let install = |chain: &[&str]| {
        let pems = chain.iter().map(|it| fs::read(certs.cert(it)).unwrap());
        fs::write(&cert, pems.flatten().collect::<Vec<_>>()).unwrap();
        fs::copy(certs.key(chain[0]), &key).unwrap();
    };
    install(&["expired"]);
    let tls = format!(
        "tls: {{cert_file: {}, key_file: {}}}",
        cert.display(),
        key.display()
    );
    let proxy = Proxy::start(&Kafka::shared(LATEST_KAFKA).bootstrap(), "", &tls, "");
    let status = proxy.wait_for("degraded", "The listener's certificate expired");
    assert_eq!(status["problems"][0]["at"], "2021-01-01T00:00:00.000Z");
    assert_eq!(proxy.get("/readyz"), "ready\n");
    *proxy.time.lock() = Some(humantime::parse_rfc3339("2021-01-01T00:00:00Z").unwrap());
    assert_eq!(proxy.status()["health"], "ready");

    *proxy.time.lock() = None;
    // The expired certificate now stands for a CA in the chain.
    install(&["server", "expired"]);
    let config = load(&format!(
        "cluster: {{bootstrap_servers: ['localhost:1']}}\nlistener: {{{tls}}}"
    ));
    proxy
        .shared
        .acceptor
        .reload(config.listener.tls.as_ref())
        .unwrap();
    assert_eq!(proxy.status()["health"], "ready");
}

#[test]
fn a_replica_without_a_login_has_only_a_minor_problem_unlike_one_whose_login_fails() {
    let options = KafkaOptions {
        sasl: true,
        ..KafkaOptions::default()
    };
    let kafka = Kafka::start(LATEST_KAFKA, options);
    let wrong = "sasl: {mechanism: PLAIN, username: alice, password: wrong}";
    for (login, health) in [("", "ready"), (wrong, "degraded")] {
        let proxy = Proxy::start(&kafka.sasl_bootstrap(), login, "", "");
        proxy.wait_for(health, "These features are off");
    }
}

#[test]
fn a_rebuilt_cluster_is_only_a_minor_problem() {
    let mut kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default().apart([1]));
    let proxy = Proxy::start(&kafka.bootstrap(), "", "", "");
    proxy.wait_for("ready", "\"is_up\":true");
    kafka.rebuild();
    let status = proxy.wait_for("ready", "the cluster id changed");
    assert_eq!(status["problems"][0]["is_urgent"], false, "{status}");
}
