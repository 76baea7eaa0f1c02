//! Simulates a reader of the manual. The reader has a secured cluster with running applications,
//! one configuration file, and one Kafka login for sizegate.
//!
//! Invariant: the login has only the permissions that the steps so far have named.

use std::fs;
use std::net::SocketAddr;

use sizegate_test_support::acl::Acl;
use sizegate_test_support::firewall::Firewall;
use sizegate_test_support::guide::{Guide, Step};
use sizegate_test_support::kafka::{PLAIN_USER, SCRAM_256_USER, SCRAM_512_USER};
use sizegate_test_support::process::{Supervised, new_dir};
use sizegate_test_support::sizegate::Metrics;
use sizegate_test_support::{
    HANG_TIMEOUT, Kafka, KafkaOptions, LATEST_KAFKA, eventually, http, ports,
};

use super::applications::Applications;
use super::backlog::{Format, Traffic};
use super::clients::{Endpoint, Security};
use super::config_file::find_rule;
use super::terminal::{self, Terminal};

/// The topic that never gets a rule of its own.
pub const UNMATCHED: &str = "unmatched";

pub struct Reader {
    pub applications: Applications,
    pub terminal: Terminal,
    /// The text of `sizegate.yaml`.
    file: String,
    sizegate: Option<Supervised>,
    /// sizegate's bootstrap address.
    proxy: String,
    pub admin: SocketAddr,
    /// The clients' direct path to the broker.
    pub firewall: Firewall,
    pub kafka: Kafka,
}

/// Starts a broker with ACLs. The broker's SASL listener is behind `firewall`, and uses TLS if
/// `has_tls` is set.
fn start_kafka(firewall: &Firewall, has_tls: bool) -> Kafka {
    let protocol = if has_tls {
        "SASL_SSL"
    } else {
        "SASL_PLAINTEXT"
    };
    let options = KafkaOptions {
        sasl: true,
        tls: true,
        is_optimized: true,
        advertised_sasl: Some(firewall.address.to_string()),
        ..KafkaOptions::default().apart(has_tls.then_some(1))
    };
    let protocols =
        format!("PLAIN:PLAINTEXT,CONTROLLER:PLAINTEXT,TLS:SSL,SASL:{protocol},SASLTLS:{protocol}");
    let options = options
        .with_acls_except_for(&[PLAIN_USER.0, SCRAM_256_USER.0])
        .property("listener.security.protocol.map", &protocols)
        .property("log.initial.task.delay.ms", "0")
        .property("log.retention.check.interval.ms", "500");
    let kafka = Kafka::start(LATEST_KAFKA, options);
    firewall.set_upstream(kafka.sasl_bootstrap());
    kafka
}

impl Reader {
    /// Starts the broker and the applications, and checks that no record is lost without sizegate.
    /// Creates two topics: [`UNMATCHED`], and the topic named in `traffic`. `configs` applies only
    /// to the latter.
    pub fn new(has_tls: bool, traffic: Traffic, configs: &[(&str, &str)]) -> Self {
        let firewall = Firewall::start();
        let dir = new_dir("reader");
        let kafka = start_kafka(&firewall, has_tls);
        let certs = kafka.certs();
        let files = [
            ("ca.crt", certs.ca()),
            ("tls.crt", certs.cert("server")),
            ("tls.key", certs.key("server")),
        ];
        for (name, file) in files {
            fs::copy(file, dir.join(name)).unwrap();
        }
        fs::write(dir.join("password"), SCRAM_512_USER.1).unwrap();
        let endpoint = Endpoint {
            bootstrap: firewall.address.to_string(),
            security: if has_tls {
                Security::SaslTls(certs.ca())
            } else {
                Security::Sasl
            },
        };
        fs::write(dir.join("kcat.conf"), endpoint.librdkafka_login()).unwrap();
        let first_port = ports::free_ports(12);
        let proxy = format!("127.0.0.1:{first_port}");
        let admin = format!("127.0.0.1:{}", first_port + 11);
        let terminal = Terminal {
            replacements: vec![
                ("localhost:9092", kafka.bootstrap()),
                ("localhost:9094", kafka.sasl_tls_bootstrap()),
                ("localhost:19092", proxy.clone()),
                ("localhost:9644", admin.clone()),
                ("/run/secrets", dir.display().to_string()),
                (
                    "s3://BUCKET/FOLDER",
                    format!("file://{}/store", dir.display()),
                ),
                (
                    "username: sizegate",
                    format!("username: {}", SCRAM_512_USER.0),
                ),
                ("checkout", SCRAM_256_USER.0.to_owned()),
                ("PASSWORD", SCRAM_256_USER.1.to_owned()),
            ],
            env: vec![
                ("SIZEGATE__LISTENER__BIND", proxy.clone()),
                ("SIZEGATE__ADMIN__BIND", admin.clone()),
                ("KCAT_CONFIG", "kcat.conf".to_owned()),
            ],
            dir,
        };
        let mut applications = Applications::new(kafka.bootstrap(), endpoint);
        let other_format = match traffic.format {
            Format::Text => Format::Avro,
            Format::Avro => Format::Text,
        };
        kafka.create_topic(&traffic.topic, 1, 1, configs);
        kafka.create_topic(UNMATCHED, 1, 1, &[]);
        applications.add(traffic);
        applications.add(Traffic::new(UNMATCHED, other_format));
        applications.send_backlogs("without sizegate");
        Self {
            applications,
            terminal,
            file: String::new(),
            sizegate: None,
            proxy,
            admin: admin.parse().unwrap(),
            firewall,
            kafka,
        }
    }

    /// For each step of a guide, grants the permissions that the step names and then passes the
    /// step to `follow`.
    pub fn read(&mut self, guide: &Guide, mut follow: impl FnMut(&mut Self, Step)) {
        for step in guide.steps() {
            self.grant(&step.text);
            follow(self, step);
        }
    }

    /// Grants the permissions that a text names.
    pub fn grant(&self, text: &str) {
        for acl in Acl::named_in(&self.terminal.local(text), SCRAM_512_USER.0) {
            acl.create(&self.kafka);
        }
    }

    /// Creates `sizegate.yaml`. Panics if an earlier page has already created it.
    pub fn create_file(&mut self, block: &str) {
        assert_eq!(self.file, "", "a later page replaces the reader's file");
        self.edit(|file| file.push_str(block));
    }

    /// Creates `sizegate.yaml` from a block that has only a `cluster` section. Adds the login from
    /// the guide to TLS and SASL, and grants the permissions that the guide lists.
    pub fn create_file_with_login(&mut self, block: &str) {
        let guide = Guide::read("docs/secured-cluster.md");
        guide
            .part("Permissions")
            .steps()
            .iter()
            .for_each(|step| self.grant(&step.text));
        let secured = guide.block("admin:");
        let login = &secured[secured.find("  admin:").unwrap()..secured.find("listener:").unwrap()];
        self.create_file(&(block.replace("localhost:9092", "localhost:9094") + login));
    }

    /// Changes `sizegate.yaml`. If sizegate is running, waits until it has applied the change.
    pub fn edit(&mut self, change: impl FnOnce(&mut String)) {
        let reloads = |reader: &Self, result| {
            reader
                .metrics()
                .sum("config_reloads_total", &[("result", result)])
        };
        let before = self.sizegate.as_ref().map(|_| reloads(self, "success"));
        change(&mut self.file);
        self.file = self.terminal.local(&self.file);
        let next = self.terminal.dir.join("next.yaml");
        fs::write(&next, &self.file).unwrap();
        fs::rename(next, self.terminal.dir.join("sizegate.yaml")).unwrap();
        self.terminal
            .run("sizegate check --config sizegate.yaml", 0);
        if let Some(before) = before {
            eventually(HANG_TIMEOUT, "the file is reloaded", || {
                (reloads(self, "success") > before).then_some(())
            });
        }
    }

    /// Stops sizegate, changes `sizegate.yaml`, and starts sizegate again.
    pub fn edit_and_restart(&mut self, change: impl FnOnce(&mut String)) {
        self.stop_sizegate();
        self.edit(change);
        self.start_sizegate("sizegate run --config sizegate.yaml");
    }

    /// Runs a `sizegate run` command, unless sizegate is running.
    pub fn start_sizegate(&mut self, command: &str) {
        if self.sizegate.is_none() {
            self.sizegate = Some(self.terminal.start_sizegate(command, self.admin));
        }
    }

    pub fn stop_sizegate(&mut self) {
        terminal::stop(self.sizegate.take().unwrap());
    }

    pub fn has_rule(&self, name: &str) -> bool {
        find_rule(&self.file, name).is_some()
    }

    pub fn has_family(&self, main: &str) -> bool {
        self.file.contains(&format!("main: {main:?}"))
    }

    pub fn metrics(&self) -> Metrics {
        Metrics::parse(&http::get(self.admin, "/metrics").unwrap().1)
    }

    /// Adds a topic whose consumer connects directly to the broker, even if the producers connect
    /// to sizegate.
    pub fn add_at_broker(&mut self, traffic: Traffic) {
        let direct = self.firewall.address.to_string();
        let producers = std::mem::replace(&mut self.applications.endpoint.bootstrap, direct);
        self.applications.add(traffic);
        self.applications.endpoint.bootstrap = producers;
    }

    /// Points the producers at sizegate.
    pub fn move_producers(&mut self) {
        self.applications.endpoint.bootstrap.clone_from(&self.proxy);
    }

    /// Points the producers and the consumers at the broker again.
    pub fn move_clients_back(&mut self) {
        self.applications.endpoint.bootstrap = self.firewall.address.to_string();
        self.applications.move_consumers(|_| true);
    }
}
