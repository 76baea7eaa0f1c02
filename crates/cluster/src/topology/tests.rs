//! Drives the state machine with seeded random histories, as the tasks and the sessions would, and
//! checks the documented rule after every event. `TOPOLOGY_SEEDS` sets the number of histories.

mod world;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use sizegate_config::HostPort;
use sizegate_test_support::{Random, seeds};

use self::world::{NAME, World, address};
use super::{
    Action, Event, KnownBrokers, Listener, Moment, Outcome, Report, Session, Source, Topology,
};
use crate::generation::Generation;

const STEPS: usize = 200;
const MINUTE: Duration = Duration::from_mins(1);

/// The cases that the histories must reach.
const CASES: [&str; 10] = [
    "a client is told another address",
    "a busy replica stays",
    "a move",
    "a move from silent brokers",
    "a rebuild closes the sessions",
    "a rebuild keeps the sessions",
    "a rebuild returns to an earlier id",
    "a fifth id",
    "a session at an old address closes",
    "alternating addresses",
];

#[test]
fn every_history_follows_the_documented_rule() {
    let mut reached = BTreeMap::<&str, u64>::new();
    for seed in seeds("TOPOLOGY_SEEDS", 1_000) {
        let mut replica = Replica::start(seed);
        // The cluster does not change at first.
        let quiet_steps = replica.random.between(10, 60);
        for step in 0..STEPS {
            replica.step(step >= quiet_steps);
        }
        for case in replica.reached {
            *reached.entry(case).or_default() += 1;
        }
    }
    assert!(
        CASES.iter().all(|case| reached.contains_key(case)),
        "{reached:?}"
    );
}

/// A health check reaches the name if it began while the replica was idle, or if the known brokers
/// take over a second to answer.
#[test]
fn a_response_without_an_id_does_not_replace_the_brokers_of_a_busy_replica() {
    for (is_busy, listed, expected) in [(true, "b0", "a0"), (true, "a0", "a0"), (false, "b0", "b0")]
    {
        let mut topology = Topology::new(Listener::new(vec![address(NAME, 9092)], 0), None);
        let at = Moment {
            now: Instant::now(),
            is_up: true,
        };
        let report = |id: Option<&str>, host| Report {
            source: Source::ControlPlane,
            server: address(NAME, 9092),
            generation: Generation::default(),
            id: id.map(str::to_owned),
            brokers: vec![(0, address(host, 9092))],
        };
        topology.handle(Event::Response(&report(Some("a"), "a0")), at);
        let mut session = Session::new(Generation::default(), !is_busy, at.now);
        topology.handle(
            Event::SessionConnected(&mut session, &address("a0", 9092)),
            at,
        );
        let outcome = topology.handle(Event::Response(&report(None, listed)), at);
        assert_eq!(outcome.rejection.is_none(), listed == expected);
        assert_eq!(
            topology.listener(Source::Session).known(),
            [address(expected, 9092)]
        );
    }
}

struct Client {
    session: Session,
    /// The broker that the client has addressed, unless it bootstraps.
    node_id: Option<i32>,
    address: HostPort,
    /// The prefix of the hosts that the cluster tells this client.
    prefix: &'static str,
}

/// The state machine, and the test's own account of what it has been told and has answered.
struct Replica {
    random: Random,
    log: Vec<String>,
    reached: Vec<&'static str>,
    world: World,
    topology: Topology,
    at: Moment,
    clients: Vec<Client>,
    /// The ids that were adopted, with their times.
    ids: Vec<(Instant, String)>,
    generation: Generation,
    /// The reports since the last move.
    reports: Vec<Report>,
    has_heard_from_clients: bool,
    /// The addresses that another cluster has claimed. The replica cannot know that one is back
    /// until it has answered Metadata.
    claimed: Vec<HostPort>,
    rebuilt_at: Option<Instant>,
    closed_sessions: usize,
    is_probe_due: bool,
}

fn lists_all(report: &Report, known: &[HostPort]) -> bool {
    !known.is_empty()
        && known
            .iter()
            .all(|at| report.addresses().any(|listed| listed == at))
}

impl Replica {
    fn start(seed: u64) -> Self {
        let mut random = Random(seed);
        let world = World::new(&mut random);
        let host = random.choose(&[NAME, NAME, "a0"]);
        let listener = |source| Listener::new(vec![address(host, world.port(source))], seed);
        let clients = world.has_admin_listener.then(|| listener(Source::Session));
        let mut replica = Self {
            topology: Topology::new(listener(Source::ControlPlane), clients),
            log: vec![format!("seed {seed}: {world:?}")],
            at: Moment {
                now: Instant::now(),
                is_up: false,
            },
            random,
            world,
            reached: Vec::new(),
            clients: Vec::new(),
            ids: Vec::new(),
            generation: Generation::default(),
            reports: Vec::new(),
            has_heard_from_clients: false,
            claimed: Vec::new(),
            rebuilt_at: None,
            closed_sessions: 0,
            is_probe_due: false,
        };
        replica.refresh();
        replica
    }

    fn step(&mut self, may_change: bool) {
        if std::mem::take(&mut self.is_probe_due) {
            self.probe();
        }
        match self.random.below(20) {
            0..=2 => self.connect(None),
            3..=5 => {
                let node_id = self.random.index(3) as i32;
                self.connect(Some(node_id));
            }
            6..=8 if !self.clients.is_empty() => {
                let index = self.random.index(self.clients.len());
                self.ask_for_metadata(index);
            }
            9 => {
                for _ in 0..self.random.index(self.clients.len() + 1) {
                    self.close(0);
                }
            }
            10 | 11 => self.refresh(),
            12 | 13 => self.probe(),
            14 => self.at.now += Duration::from_secs(self.random.choose(&[1, 5, 20, 45, 60])),
            15..=18 if may_change => self.log.push(self.world.change(&mut self.random)),
            19 if may_change && self.world.has_changed() && self.random.one_in(5) => {
                self.alternate()
            }
            _ => {}
        }
    }

    #[track_caller]
    fn check(&self, holds: bool, property: &str) {
        assert!(holds, "{}\nviolated: {property}", self.log.join("\n"));
    }

    fn reach(&mut self, case: &'static str, is_reached: bool) {
        self.reached.extend(is_reached.then_some(case));
    }

    fn id(&self) -> Option<String> {
        self.ids.last().map(|(_, id)| id.clone())
    }

    fn known(&self, source: Source) -> Vec<HostPort> {
        self.topology.listener(source).known()
    }

    fn report(&self, source: Source, server: &HostPort, prefix: &str) -> Option<Report> {
        let (id, brokers) = self.world.metadata(server, prefix)?;
        Some(Report {
            source,
            server: server.clone(),
            generation: self.generation,
            id: Some(id),
            brokers,
        })
    }

    fn connect(&mut self, node_id: Option<i32>) {
        let listener = self.topology.listener(Source::Session);
        let mut candidates = match node_id {
            Some(node_id) => Vec::from_iter(listener.address(node_id).cloned()),
            None => self.topology.candidates(Source::Session),
        };
        candidates.retain(|to| self.world.resolve(to).is_some());
        let Some(address) = candidates.first().cloned() else {
            return;
        };
        let mut session = Session::new(self.generation, node_id.is_none(), self.at.now);
        self.topology
            .handle(Event::SessionConnected(&mut session, &address), self.at);
        // Most changes of the cluster are recognised by its addresses, so only the quiet steps have
        // other hosts.
        let prefixes: &[&str] = if self.world.has_changed() {
            &[""]
        } else {
            &["", "x.", "y.", "z."]
        };
        let prefix = self.random.choose(prefixes);
        self.reach("a client is told another address", !prefix.is_empty());
        self.clients.push(Client {
            session,
            node_id,
            address,
            prefix,
        });
        self.ask_for_metadata(self.clients.len() - 1);
    }

    fn ask_for_metadata(&mut self, index: usize) {
        let client = &self.clients[index];
        let Some(mut report) = self.report(Source::Session, &client.address, client.prefix) else {
            return self.close(index);
        };
        report.generation = client.session.generation;
        if self.respond(&report) {
            self.clients[index].session.admit(self.generation);
        } else {
            self.close(index);
        }
        self.wake_sessions();
    }

    fn close(&mut self, index: usize) {
        let session = self.clients.remove(index).session;
        self.topology.handle(Event::SessionEnded(&session), self.at);
    }

    /// Closes the sessions that a move or a change of address has made obsolete.
    fn wake_sessions(&mut self) {
        for index in (0..self.clients.len()).rev() {
            let Client {
                session,
                node_id,
                address,
                ..
            } = &mut self.clients[index];
            let has_left = node_id.is_some_and(|node_id| self.topology.has_left(node_id, address));
            if has_left || self.topology.is_obsolete(session, self.at.now) {
                self.reach("a session at an old address closes", has_left);
                self.closed_sessions += 1;
                self.close(index);
            }
        }
        let is_steady = !self.world.has_changed() && !self.world.has_admin_listener;
        self.check(
            !is_steady || self.closed_sessions == 0,
            "nothing closes while the cluster does not change",
        );
    }

    fn refresh(&mut self) {
        let mut is_up = false;
        for server in self.topology.candidates(Source::ControlPlane) {
            let report = self.report(Source::ControlPlane, &server, "");
            is_up = is_up || report.is_some_and(|report| self.respond(&report));
        }
        self.at.is_up = is_up;
        self.wake_sessions();
    }

    fn probe(&mut self) {
        let admin = self.world.has_admin_listener.then_some(Source::Session);
        let ask = |source| {
            let listener = self.topology.listener(source);
            let report = self.report(source, &listener.bootstrap_servers[0], "");
            if listener.bootstraps_at_known_brokers() {
                None
            } else {
                report
            }
        };
        let reports = Vec::from_iter(
            [Source::ControlPlane]
                .into_iter()
                .chain(admin)
                .filter_map(ask),
        );
        self.reports.extend(reports.clone());
        if let Some(brokers) = self
            .supply(Event::Probe(&reports, KnownBrokers::Unchecked))
            .brokers_to_check
        {
            let is_answered = brokers.iter().any(|to| self.world.resolve(to).is_some());
            let known = if is_answered {
                KnownBrokers::Answering
            } else {
                KnownBrokers::Silent
            };
            self.reach("a move from silent brokers", !is_answered);
            self.supply(Event::Probe(&reports, known));
        }
        self.wake_sessions();
    }

    /// Supplies a response, and checks that a rebuild is followed. Returns whether the response may
    /// be used.
    fn respond(&mut self, report: &Report) -> bool {
        let known = self.known(report.source);
        let id = report.id.clone().unwrap();
        let is_rebuild = report.generation == self.generation
            && self.id().is_some_and(|own| own != id)
            && known.contains(&report.server)
            && lists_all(report, &known);
        let recent = self
            .ids
            .iter()
            .skip(1)
            .filter(|(at, _)| self.at.now - *at < MINUTE);
        let recent_ids = recent.count();
        let generation = self.generation;
        let is_earlier = self.ids.iter().any(|(_, earlier)| *earlier == id);
        self.reports.push(report.clone());
        let is_used = self.supply(Event::Response(report)).rejection.is_none();
        self.has_heard_from_clients |= is_used && report.source == Source::Session;
        if is_used {
            self.claimed.retain(|at| *at != report.server);
        } else {
            self.claimed
                .extend(report.addresses().chain([&report.server]).cloned());
        }
        if is_rebuild {
            let is_adopted = self.id() == Some(id);
            self.check(
                is_adopted || recent_ids >= 4,
                "the replica has the id of a rebuilt cluster",
            );
            self.reach(
                "a rebuild keeps the sessions",
                is_adopted && generation == self.generation,
            );
            self.reach(
                "a rebuild returns to an earlier id",
                is_earlier && recent_ids > 0,
            );
            self.reach("a fifth id", !is_adopted);
        }
        is_used
    }

    /// Supplies an event, records its actions, and checks that any change of the cluster was
    /// allowed.
    fn supply(&mut self, event: Event<'_>) -> Outcome {
        self.log.push(format!("{event:?}"));
        let id = self.id();
        let known = [Source::ControlPlane, Source::Session].map(|source| self.known(source));
        let is_own = |to: &HostPort| {
            self.world
                .resolve(to)
                .is_some_and(|(site, _)| Some(&site.id) == id.as_ref())
        };
        let is_trusted = self.has_heard_from_clients || !self.world.has_admin_listener;
        let must_stay = is_trusted
            && self.clients.iter().any(|client| client.node_id.is_some())
            && known[1]
                .iter()
                .any(|to| is_own(to) && !self.claimed.contains(to));
        let outcome = self.topology.handle(event, self.at);
        self.log.push(format!("  {outcome:?}"));
        self.is_probe_due |= outcome.actions.contains(&Action::Probe);
        self.reach(
            "a busy replica stays",
            must_stay && outcome.rejection.is_some(),
        );
        let Some(adopted) = outcome.actions.iter().find_map(|action| match action {
            Action::Adopt(id) => Some(id.to_string()),
            _ => None,
        }) else {
            return outcome;
        };
        let report = self
            .reports
            .iter()
            .rfind(|report| report.id.as_ref() == Some(&adopted))
            .unwrap();
        let known = &known[usize::from(report.source == Source::Session)];
        let is_rebuilt = lists_all(report, known);
        let is_from_broker = known.contains(&report.server);
        self.check(
            !must_stay || is_rebuilt,
            "a busy replica stays while a known broker answers for its cluster",
        );
        self.ids.push((self.at.now, adopted));
        if let Some(Action::Move(generation)) = outcome.actions.first() {
            self.generation = *generation;
            self.has_heard_from_clients = false;
            self.reports.clear();
            self.claimed.clear();
            self.reach("a move", !is_rebuilt);
            if is_rebuilt && is_from_broker && is_trusted {
                let previous = self.rebuilt_at.replace(self.at.now);
                let is_spaced = previous.is_none_or(|at| self.at.now - at >= MINUTE);
                self.check(
                    is_spaced,
                    "rebuilds close the sessions at most once a minute",
                );
                self.reach("a rebuild closes the sessions", true);
            }
        }
        outcome
    }

    /// Lists a broker at two addresses in turn, and checks that it soon leaves neither.
    fn alternate(&mut self) {
        let source = if self.world.has_admin_listener {
            Source::Session
        } else {
            Source::ControlPlane
        };
        let Some(server) = self.known(source).pop() else {
            return;
        };
        let mut brokers = self.topology.listener(source).brokers();
        let addresses = [brokers[0].1.clone(), address("other", 9092)];
        for turn in 0..16 {
            brokers[0].1 = addresses[turn % 2].clone();
            self.at.now += Duration::from_secs(self.random.below(30));
            self.supply(Event::Response(&Report {
                source,
                server: server.clone(),
                generation: self.generation,
                id: self.id(),
                brokers: brokers.clone(),
            }));
            let has_left = addresses
                .iter()
                .any(|at| self.topology.has_left(brokers[0].0, at));
            self.check(
                turn < 6 || !has_left,
                "two alternating addresses stop closing sessions",
            );
            self.wake_sessions();
        }
        self.reach("alternating addresses", true);
    }
}
