//! Runs a scenario and returns its history.

use std::sync::Arc;
use std::time::Duration;

use super::broker::Cluster;
use super::client;
use super::history::claims::SharedRecord;
use super::history::{History, Sample};
use super::operator::{Operator, damage};
use super::scenario::Scenario;
use super::seam::wakeups;
use super::store::SimulatedStore;
use super::time::{NEVER, sleep};
use super::world::World;

/// The maximum time for which the proxy may keep a connection after its client has gone: the
/// default `listener.idle_timeout`, plus one minute for closing.
const RELEASE_TIMEOUT_MS: u64 = 660_000;
/// The interval at which memory is sampled while clients are active.
pub(super) const SAMPLE_INTERVAL_MS: u64 = 50;
/// The interval for the rest of the run, and for runs with a claim check, which last up to half an
/// hour.
const LONG_SAMPLE_INTERVAL_MS: u64 = 1000;
/// The time that the proxy gets to copy archived records to their fallback topic, once all faults
/// and clients have ended.
const COPY_TIME_MS: u64 = 60_000;

/// Runs a scenario on a new thread, so that it starts with fresh thread-local state.
pub(super) fn run(scenario: &Scenario) -> History {
    let scenario = scenario.clone();
    let thread = std::thread::spawn(move || {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap()
            .block_on(simulate(scenario))
    });
    thread.join().unwrap()
}

async fn simulate(scenario: Scenario) -> History {
    // The control plane stores times relative to a process-wide start time, which a concurrent test
    // may initialise from the real clock. Advance the paused clock by a day, so that it is always
    // later than that start time.
    tokio::time::sleep(Duration::from_hours(24)).await;
    let world = World::new(scenario);
    world.network.install(world.scenario.broker_path);
    Cluster::start(&world);
    if let Some(claims) = &world.scenario.claims {
        wakeups::install();
        let store = SimulatedStore::start(&world);
        for planned in &claims.damages {
            world.spawn(damage::inflict(Arc::clone(&world), store.clone(), *planned));
        }
    }
    let operator = Operator::start(&world);
    let clients = 0..world.scenario.clients.len();
    let clients: Vec<_> = clients
        .map(|index| world.spawn(client::run(Arc::clone(&world), index)))
        .collect();

    let interval_ms = match world.scenario.claims {
        Some(_) => LONG_SAMPLE_INTERVAL_MS,
        None => SAMPLE_INTERVAL_MS,
    };
    while world.now() < world.scenario.deadline()
        && !clients.iter().all(|client| client.is_finished())
    {
        sample(&world, &operator);
        sleep(interval_ms).await;
    }
    clients.iter().for_each(|client| client.abort());
    let is_archived = |record: &SharedRecord| record.archived_at.is_some();
    if world.history.lock().claims.shared.values().any(is_archived) {
        world
            .clock
            .sleep_until(world.now().max(world.claims().calm_at) + COPY_TIME_MS)
            .await;
    }
    let deadline = world.now() + RELEASE_TIMEOUT_MS;
    while !sample(&world, &operator) && world.now() < deadline {
        sleep(LONG_SAMPLE_INTERVAL_MS).await;
    }

    let mut history = world.history.lock();
    history.memory_waits = operator.metric("sizegate_memory_waits_total", "");
    history.reported_refusals = operator.metric("sizegate_produce_batches_total", "\"refused\"");
    history.reported_copies = operator.metric("sizegate_diverted_records_total", "");
    if operator.has_seen_panic() {
        history
            .panics
            .push((world.now(), "the proxy panicked".to_owned()));
    }
    // Clone the history instead of taking it, because the remaining tasks still write to it when
    // the runtime drops them.
    history.clone()
}

/// Records a sample of the proxy's memory. Returns whether the run has settled, which means that no
/// request can make further progress.
fn sample(world: &World, operator: &Operator) -> bool {
    let mut sample = Sample {
        at: world.now(),
        held_bytes: operator.held_bytes(),
        socket_bytes: Vec::new(),
        open_sockets: 0,
    };
    let mut has_live_connection = false;
    for connection in world.network.connections() {
        let client = connection.client();
        let bytes = connection.proxy_socket_bytes();
        if bytes > 0 {
            sample.socket_bytes.push((client, bytes));
        }
        if client.is_some() {
            sample.open_sockets += usize::from(connection.is_open_at_proxy());
            has_live_connection |= !connection.is_cut();
        }
    }
    let mut history = world.history.lock();
    let is_draining = history
        .drains
        .last()
        .is_some_and(|drain| *drain.period.end() == NEVER);
    let is_settled = sample.is_idle() && !has_live_connection && !is_draining;
    history.samples.push(sample);
    is_settled
}
