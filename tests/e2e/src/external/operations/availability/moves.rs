//! Tests moves between two real clusters with real clients, and follows the guide `docs/moving.md`.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use sizegate_test_support::fixtures::bootstrap::bootstrap;
use sizegate_test_support::guide::Guide;
use sizegate_test_support::name::Name;
use sizegate_test_support::process::new_dir;
use sizegate_test_support::programs::Running;
use sizegate_test_support::stores::Store;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, KafkaOptions, LATEST_KAFKA, Part, Program, SharedResource,
    Sizegate, Topic, admin, command, env_number, eventually, unique,
};

const LARGE_BYTES: usize = 20_000;

/// Two clusters with the same topics and broker ids, and a bootstrap name that leads to the first.
struct World {
    clusters: std::sync::Arc<[Kafka; 2]>,
    name: Name,
    store: Store,
    /// The plain, the diverting and the offloading topic.
    topics: [String; 3],
    /// The offloading topic in each cluster.
    scans: [Topic; 2],
}

impl World {
    fn new() -> Self {
        static CLUSTERS: SharedResource<[Kafka; 2]> = SharedResource::for_tests(3);
        let start = |()| Kafka::start(LATEST_KAFKA, KafkaOptions::default());
        let clusters = CLUSTERS.get(|| [(); 2].map(start));
        let topics = ["orders", "logs", "scans"].map(unique);
        let [orders, logs, scans] = &topics;
        let create = |kafka: &Kafka| {
            let others = [
                format!("{logs}.oversized"),
                format!("{scans}.claim.missing"),
            ];
            for topic in [orders, logs].into_iter().chain(&others) {
                kafka.create_topic(topic, 1, 1, &[]);
            }
            kafka.create_topic(scans, 1, 1, &[])
        };
        Self {
            name: Name::of(&clusters[0].bootstrap()),
            store: Store::folder(),
            scans: clusters.each_ref().map(create),
            topics,
            clusters,
        }
    }

    /// Returns the replicas' configuration, with these lines added to `claim_check`.
    fn yaml(&self, claim_check: &str) -> String {
        let [_, logs, scans] = &self.topics;
        format!(
            "claim_check:\n{}  keys: [{{id: k1, secret: 'a secret of thirty-two bytes, yes'}}]\n{claim_check}\
             rules:\n\
             - {{name: logs, topics: [{logs}], limits: {{record_bytes: 10KiB}}, action: divert, divert: {{placeholder: '{{}}'}}}}\n\
             - {{name: scans, topics: [{scans}], limits: {{record_bytes: 10KiB}}, action: offload}}\n",
            self.store.yaml()
        )
    }

    fn replica(&self, bootstrap: &str, claim_check: &str) -> Sizegate {
        let builder = Sizegate::builder(bootstrap).yaml(&self.yaml(claim_check));
        builder.start()
    }

    /// Starts a Java and a librdkafka producer, and waits until each has sent a round.
    fn clients(&self, sizegate: &Sizegate) -> Clients {
        let stop = new_dir("clients").join("stop");
        let programs = [
            Program::java("Rounds", LATEST_KAFKA),
            Program::python("rounds.py"),
        ];
        let running = programs.map(|program| {
            let program = program.arg("bootstrap", sizegate.bootstrap());
            let program = program.arg("topics", self.topics.join(","));
            let program = program.arg("large_bytes", LARGE_BYTES);
            program.arg("stop", stop.display()).spawn()
        });
        let clients = Clients { running, stop };
        clients.wait_for_a_round();
        clients
    }

    /// Asserts that a cluster has exactly the records and copies of this many rounds.
    #[track_caller]
    fn assert_has(&self, cluster: usize, rounds: i64) {
        let [orders, logs, scans] = &self.topics;
        let topics = [orders, logs, scans, &format!("{logs}.oversized")];
        let [orders, logs, scans, copies] =
            topics.map(|topic| self.clusters[cluster].latest_offset(topic, 0));
        assert_eq!([orders, scans, copies], [2 * rounds, 2 * rounds, rounds]);
        // Only the idempotent producer's records leave placeholders.
        assert!((rounds..=2 * rounds).contains(&logs), "{logs}");
    }

    /// Asserts that a consumer receives the original values of this many rounds.
    #[track_caller]
    fn assert_redeems(&self, sizegate: &Sizegate, rounds: i64) {
        let program = Program::python("originals.py").arg("bootstrap", sizegate.bootstrap());
        let program = program.arg("topic", &self.topics[2]);
        let output = program.arg("records", 2 * rounds).run();
        let count = |bytes: usize| output.lines_where("bytes", bytes).len() as i64;
        assert_eq!([count(100), count(LARGE_BYTES)], [rounds; 2], "{output:?}");
    }
}

struct Clients {
    running: [Running; 2],
    stop: PathBuf,
}

impl Clients {
    fn wait_for_a_round(&self) {
        for client in &self.running {
            let next = client.lines().len() + 1;
            client.line("another round", |line| line["rounds"] == next);
        }
    }

    /// Stops both producers, and returns the sum of their rounds.
    fn stop(self) -> i64 {
        fs::write(&self.stop, "").unwrap();
        let rounds = self.running.map(|client| {
            let output = client.finish();
            assert_eq!(output.code, 0, "{output:?}");
            output.lines.len() as i64
        });
        rounds.iter().sum()
    }
}

fn wait_until_idle(sizegate: &Sizegate) {
    eventually(HANG_TIMEOUT, "no client is connected", || {
        (sizegate.metrics().sum("connections", &[]) == 0.0).then_some(())
    });
}

#[test]
fn restarted_clients_send_records_copies_and_tickets_only_to_the_new_cluster() {
    let world = World::new();
    let sizegate = world.replica(&world.name.bootstrap(), "");
    let before = world.clients(&sizegate).stop();
    wait_until_idle(&sizegate);
    world.name.point_at(&world.clusters[1].bootstrap());
    let after = world.clients(&sizegate).stop();
    world.assert_has(0, before);
    world.assert_has(1, after);
    world.assert_redeems(&sizegate, after);
    assert_eq!(sizegate.log().matches("the cluster id changed").count(), 1);
}

#[test]
fn running_and_new_clients_do_not_notice_a_name_that_leads_to_another_cluster_for_a_while() {
    let world = World::new();
    let sizegate = world.replica(&world.name.bootstrap(), "");
    let running = world.clients(&sizegate);
    world.name.point_at(&world.clusters[1].bootstrap());
    let started = Instant::now();
    let new = world.clients(&sizegate).stop();
    sizegate.log_line(&["a restarted or idle replica will follow the bootstrap servers"]);
    assert_eq!(sizegate.get("/readyz").0, 200);
    while started.elapsed() < Duration::from_secs(env_number("SIZEGATE_MISTAKE_SECONDS", 30)) {
        running.wait_for_a_round();
    }
    world.name.point_at(&world.clusters[0].bootstrap());
    running.wait_for_a_round();
    let rounds = running.stop() + new;
    world.assert_has(0, rounds);
    world.assert_has(1, 0);
    world.assert_redeems(&sizegate, rounds);
    let closed = [("reason", "port_reassigned")];
    assert_eq!(
        sizegate.metrics().sum("connections_closed_total", &closed),
        0.0
    );
    assert!(!sizegate.log().contains("the cluster id changed"));
}

#[test]
fn the_guide_moves_the_clients_and_keeps_mirrored_tickets_redeemable() {
    let world = World::new();
    let ([old, new], [_, logs, scans]) = (&*world.clusters, &world.topics);
    let guide = Guide::read("docs/moving.md")
        .replace("OLD-ID", &bootstrap(old.bootstrap()))
        .replace("[scans]", &format!("[{scans}]"));
    let first = world.replica(&world.name.bootstrap(), "");
    let mirrored = world.clients(&first).stop();
    // Copy the stored records unchanged, as a mirror between the brokers does.
    let mut stored = admin::fetch_stored(&old.bootstrap(), scans, 0, 1 << 20);
    while !stored.is_empty() {
        let length = i32::from_be_bytes(stored[8..12].try_into().unwrap());
        let mut batch = stored.split_to(12 + length as usize).to_vec();
        batch[..8].fill(0);
        // The new cluster gives the same producer ids to other producers.
        batch[43..57].fill(0xff);
        let crc = crc32c::crc32c(&batch[21..]);
        batch[17..21].copy_from_slice(&crc.to_be_bytes());
        let part = Part::new(&world.scans[1], batch.into());
        let response = Connection::open(new.bootstrap()).produce(9, -1, &[part]);
        assert_eq!(response[0].code, 0, "{response:?}");
    }

    let mut trust = String::new();
    let mut first = Some(first);
    let mut moved = mirrored;
    for mut step in guide.steps() {
        match step.title.as_str() {
            "Preparing the new cluster" => {
                let block = step.take("yaml");
                trust = format!("  {}", &block[block.find("trusted_origins").unwrap()..]);
                step.expect("`sizegate check --config sizegate.yaml --cluster`");
                let yaml = format!(
                    "cluster: {{bootstrap_servers: ['{}']}}\n{}",
                    new.bootstrap(),
                    world.yaml(&trust)
                );
                let checked = command::sizegate(&["check", "--cluster"], &yaml);
                assert!(!checked.out.contains("does not exist"), "{checked:?}");
                assert!(checked.code < 2, "{checked:?}");
            }
            "Moving gradually" => {
                step.expect("second sizegate");
                let second = world.replica(&new.bootstrap(), &trust);
                let staying = world.clients(first.as_ref().unwrap());
                moved += world.clients(&second).stop();
                world.assert_has(0, mirrored + staying.stop());
                world.assert_redeems(&second, moved);
            }
            "Moving all clients at once" => {
                step.expect("Stop the producers");
                step.expect("Stop the consumers when they have caught up, and then every replica");
                assert_eq!(first.take().unwrap().terminate(), 0);
                world.name.point_at(&new.bootstrap());
                let restarted = world.replica(&world.name.bootstrap(), &trust);
                moved += world.clients(&restarted).stop();
                world.assert_redeems(&restarted, moved);
            }
            "Moving to another cluster" | "Changes that sizegate cannot notice" => {}
            _ => step.unknown(),
        }
    }
    assert!(first.is_none());
    let copies = new.latest_offset(&format!("{logs}.oversized"), 0);
    assert_eq!(copies, moved - mirrored);
}
