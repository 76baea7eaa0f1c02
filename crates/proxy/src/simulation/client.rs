//! Simulates a client that finds its leader, pipelines its requests, retries in order, and
//! misbehaves as its [`Habit`] specifies.

mod consumer;
mod link;
mod messages;

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Buf as _, Bytes, BytesMut};

use self::link::Link;
use self::messages::{Messages, Retry, Sent};
use super::scenario::{Acks, ClientPlan, Exit, FAULTS_END, Habit, RETAINED_BATCHES};
use super::time::{NEVER, Time, seconds};
use super::world::World;

/// The time without progress after which a client closes its connection. It is the default
/// `request.timeout.ms`.
const REQUEST_TIMEOUT_MS: u64 = 30_000;
const MIN_BACKOFF_MS: u64 = 100;
const MAX_BACKOFF_MS: u64 = 1000;

/// Runs a client until it has finished its requests or has vanished.
pub(super) async fn run(world: Arc<World>, index: usize) {
    let plan = &world.scenario.clients[index];
    world.clock.sleep_until(plan.connects_at).await;
    match &plan.consumer {
        Some(consumer) => consumer::run(&world, index, consumer).await,
        None => send_requests(&world, index, plan).await,
    }
    world.note(Some(index), "finished");
    world.history.lock().clients[index].finished_at = world.now();
}

async fn send_requests(world: &Arc<World>, index: usize, plan: &ClientPlan) {
    let mut client = Client {
        world,
        index,
        plan,
        messages: Messages::new(world, index),
        backoff_ms: MIN_BACKOFF_MS,
        written_bytes: 0,
        paused_until: 0,
        unread_period: (NEVER, NEVER),
        timeouts: 0,
    };
    if let Habit::StopReading { at, duration_ms } = plan.habit {
        client.stop_reading(at, duration_ms);
    }
    while world.now() < client.vanishes_at() {
        if let Some(link) = Link::to_leader(world, index).await
            && client.exchange(link).await == End::Finished
        {
            break;
        }
        world.clock.sleep_until(client.back_off()).await;
    }
}

struct Client<'a> {
    world: &'a Arc<World>,
    index: usize,
    plan: &'a ClientPlan,
    messages: Messages<'a>,
    backoff_ms: u64,
    /// The total number of request bytes written on all connections.
    written_bytes: usize,
    paused_until: Time,
    /// The start and the end of the latest period in which the client does not read.
    unread_period: (Time, Time),
    timeouts: u32,
}

#[derive(PartialEq, Eq)]
enum End {
    Finished,
    Reconnect,
}

/// The requests on one connection.
#[derive(Default)]
struct Pipeline {
    /// The index from which to search for the next unfinished request. A retry resets it to 0.
    next: usize,
    /// The request that is being written, and its remaining bytes.
    outgoing: Option<(Sent, Bytes)>,
    in_flight: VecDeque<Sent>,
    input: BytesMut,
    /// The pending retry. After an error, the client starts no new request until all requests in
    /// flight are answered.
    retry: Retry,
    /// The end of the backoff after an error.
    resumes_at: Time,
    /// The time at which the request timeout started.
    waiting_since: Time,
    has_write_failed: bool,
}

impl Pipeline {
    fn is_empty(&self) -> bool {
        self.outgoing.is_none() && self.in_flight.is_empty()
    }
}

impl Client<'_> {
    /// Sends requests and reads responses until the client is done with this connection.
    async fn exchange(&mut self, mut link: Link) -> End {
        let mut pipeline = Pipeline::default();
        loop {
            let now = self.world.now();
            if let Some(end) = self.end(&mut pipeline, &link) {
                return end;
            }
            let starts_at = self.next_start(&pipeline);
            if starts_at <= now {
                self.start(&mut pipeline, &mut link);
                continue;
            }
            let (stops_reading_at, reads_again_at) = self.unread_period;
            // A client that expects no response notices a close only between requests, or when a
            // write fails.
            let is_writing_only = pipeline.in_flight.is_empty()
                && pipeline.outgoing.is_some()
                && !pipeline.has_write_failed;
            let is_reading = !is_writing_only && !(stops_reading_at..reads_again_at).contains(&now);
            let times = [
                starts_at,
                self.paused_until,
                stops_reading_at,
                reads_again_at,
                self.vanishes_at(),
            ];
            let wakes_at = times
                .into_iter()
                .filter(|time| *time > now)
                .fold(self.deadline(&pipeline), Time::min);
            let output = match &pipeline.outgoing {
                Some((_, rest)) if !pipeline.has_write_failed => {
                    &rest[..rest.len().min(self.writable_bytes())]
                }
                _ => &[],
            };
            tokio::select! {
                biased;
                read = link.socket.receive(&mut pipeline.input, usize::MAX), if is_reading => match read {
                    Ok(()) => self.on_read(&mut pipeline),
                    Err(error) => {
                        link.on_disconnected(&error);
                        return End::Reconnect;
                    }
                },
                written = link.socket.send(output), if !output.is_empty() => match written {
                    Ok(bytes) => self.on_written(&mut pipeline, bytes),
                    // After a failed write, the client still reads the responses that have arrived.
                    Err(_) => pipeline.has_write_failed = true,
                },
                () = self.world.clock.sleep_until(wakes_at) => {}
            }
        }
    }

    /// Returns the reason to leave the connection, or `None` if the client stays. Also schedules a
    /// pending retry once no request is in flight.
    fn end(&mut self, pipeline: &mut Pipeline, link: &Link) -> Option<End> {
        let now = self.world.now();
        if let Habit::Vanish { at, exit } = self.plan.habit
            && now >= at
        {
            self.world
                .note(Some(self.index), format!("vanishes: {exit:?}"));
            if exit == Exit::Silence {
                self.record_lapse(now, NEVER);
            }
            link.prepare_exit(exit);
            return Some(End::Finished);
        }
        if now >= self.deadline(pipeline) {
            self.world
                .note(Some(self.index), "times out and closes its connection");
            self.timeouts += 1;
            return Some(End::Reconnect);
        }
        if pipeline.is_empty() {
            match std::mem::take(&mut pipeline.retry) {
                Retry::None => {}
                Retry::Here => (pipeline.next, pipeline.resumes_at) = (0, self.back_off()),
                Retry::AtLeader => return Some(End::Reconnect),
            }
        }
        pipeline.next = self.messages.first_unfinished(pipeline.next);
        (pipeline.is_empty() && pipeline.next == self.plan.requests.len()).then_some(End::Finished)
    }

    /// Returns the time at which the next request may start.
    fn next_start(&self, pipeline: &Pipeline) -> Time {
        // Real clients limit an idempotent producer to the number of batches that a broker
        // remembers.
        let max_in_flight = match self.plan.acks {
            Acks::Idempotent => self.plan.max_in_flight.min(RETAINED_BATCHES),
            _ => self.plan.max_in_flight,
        };
        let has_room = pipeline.outgoing.is_none() && pipeline.in_flight.len() < max_in_flight;
        match self.plan.requests.get(pipeline.next) {
            Some((at, _)) if has_room && pipeline.retry == Retry::None => {
                pipeline.resumes_at.max(*at)
            }
            _ => NEVER,
        }
    }

    fn start(&mut self, pipeline: &mut Pipeline, link: &mut Link) {
        if pipeline.is_empty() {
            pipeline.waiting_since = pipeline.waiting_since.max(self.world.now());
        }
        let (sent, frame) = self.messages.start(pipeline.next, link);
        if sent.expects_response {
            pipeline.in_flight.push_back(sent.clone());
        }
        pipeline.outgoing = Some((sent, frame));
        pipeline.next += 1;
    }

    fn on_written(&mut self, pipeline: &mut Pipeline, bytes: usize) {
        let now = self.world.now();
        pipeline.waiting_since = pipeline.waiting_since.max(now);
        self.written_bytes += bytes;
        if let Habit::Pause {
            after_bytes,
            duration_ms,
        } = self.plan.habit
            && self.written_bytes == after_bytes
        {
            self.world.note(
                Some(self.index),
                format!("pauses for {}", seconds(duration_ms)),
            );
            self.paused_until = now + duration_ms;
            self.record_lapse(now, self.paused_until);
        }
        let (sent, rest) = pipeline.outgoing.as_mut().unwrap();
        rest.advance(bytes);
        if rest.is_empty() {
            self.messages.on_written(sent);
            pipeline.outgoing = None;
        }
    }

    fn on_read(&mut self, pipeline: &mut Pipeline) {
        let now = self.world.now();
        pipeline.waiting_since = pipeline.waiting_since.max(now);
        while let Some(length) = pipeline
            .input
            .first_chunk()
            .map(|length| u32::from_be_bytes(*length) as usize)
            && pipeline.input.len() >= length + 4
        {
            let frame = pipeline.input.split_to(length + 4).freeze().slice(4..);
            let sent = pipeline
                .in_flight
                .pop_front()
                .expect("a client received a response without a request");
            let (retry, throttle_ms) = self.messages.on_response(&sent, frame);
            pipeline.retry = pipeline.retry.max(retry);
            pipeline.waiting_since = pipeline.waiting_since.max(now + throttle_ms);
            if pipeline.retry == Retry::None {
                self.backoff_ms = MIN_BACKOFF_MS;
            }
            if let Habit::Prefetch { processing_ms } = self.plan.habit
                && now < FAULTS_END
            {
                self.stop_reading(now, processing_ms);
            }
        }
    }

    /// Returns the time at which the client's request timeout expires. The client's own pauses do
    /// not count towards it.
    fn deadline(&self, pipeline: &Pipeline) -> Time {
        if pipeline.is_empty() {
            return NEVER;
        }
        let timeout_ms = match self.plan.habit {
            Habit::GiveUp { timeout_ms }
                if self.timeouts < 2 && pipeline.waiting_since < FAULTS_END =>
            {
                timeout_ms
            }
            _ => REQUEST_TIMEOUT_MS,
        };
        let (stops_reading_at, reads_again_at) = self.unread_period;
        let lapse_end = if self.world.now() >= stops_reading_at {
            reads_again_at
        } else {
            self.paused_until
        };
        pipeline.waiting_since.max(lapse_end) + timeout_ms
    }

    /// Returns the number of bytes that the client may write before it pauses.
    fn writable_bytes(&self) -> usize {
        match self.plan.habit {
            _ if self.world.now() < self.paused_until => 0,
            Habit::Pause { after_bytes, .. } if self.written_bytes < after_bytes => {
                after_bytes - self.written_bytes
            }
            _ => usize::MAX,
        }
    }

    fn stop_reading(&mut self, at: Time, duration_ms: u64) {
        self.unread_period = (at, at + duration_ms);
        self.record_lapse(at, at + duration_ms);
    }

    const fn vanishes_at(&self) -> Time {
        match self.plan.habit {
            Habit::Vanish { at, .. } => at,
            _ => NEVER,
        }
    }

    fn record_lapse(&self, from: Time, to: Time) {
        self.world.history.lock().clients[self.index]
            .lapses
            .push(from..=to);
    }

    /// Starts a backoff, and returns its end.
    fn back_off(&mut self) -> Time {
        let now = self.world.now();
        let end = now + self.backoff_ms;
        self.backoff_ms = MAX_BACKOFF_MS.min(2 * self.backoff_ms);
        self.world.history.lock().clients[self.index]
            .backoffs
            .push(now..end);
        end
    }
}
