//! Merges the questions that readers ask at the same time into few requests.
//!
//! A reader asks about its own topic and retries on its own, so it does not know which other
//! readers share its request.
//!
//! Invariants:
//! * An answer comes from a request that was sent after its question was asked. Nothing is cached.
//! * A failure is conclusive only if it cannot have been caused by other questions or other
//!   requests, or if nothing has progressed for minutes. For a service without a deadline, a stale
//!   connection must not be its cause either.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use sizegate_net::Permit;
use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinSet, yield_now};
use tokio::time::Instant;

use super::links::{Links, TakenLink};
use crate::client::call_error::CallError;
use crate::client::link::Link;

/// If an attempt to connect fails after at least this time, the questions that waited behind it
/// fail too. A quicker failure does not affect them: a broker that limits its connections refuses
/// one at once, and may accept the next.
const SLOW_CONNECT: Duration = Duration::from_secs(1);

/// One kind of request, which can carry the questions of several readers.
pub(super) trait Service: Send + Sync + 'static {
    type Question: Send + Sync;
    type Answer: Send;
    /// The totals of the questions that a request has so far.
    type Group: Default + Send + Sync;

    /// The maximum number of requests in flight, each of which has a connection.
    const MAX_IN_FLIGHT: usize;
    /// Whether readers retry even a conclusive failure until a deadline. Such retries cover a stale
    /// connection. They could not wait for a failure on a new one, because other requests keep
    /// leaving idle connections.
    const HAS_DEADLINE: bool = true;

    /// Adds a question to a group if it fits. Any question fits into an empty group.
    fn join(&self, group: &mut Self::Group, question: &Self::Question) -> bool;

    /// Returns the size of the records that a group asks for.
    fn fetch_bytes(_group: &Self::Group) -> u32 {
        0
    }

    /// Takes a link for a group's request.
    fn link(
        &self,
        group: &Self::Group,
    ) -> impl Future<Output = Result<TakenLink, CallError>> + Send;

    /// Sends a group's request.
    fn send(
        &self,
        link: &mut Link,
        group: &Self::Group,
        questions: &[Self::Question],
    ) -> impl Future<Output = Result<Answers<Self::Answer>, CallError>> + Send;
}

/// The content of a response.
pub(super) struct Answers<A> {
    /// The answers, in the order of the questions.
    pub(super) each: Vec<A>,
    /// The size of the response, if it is a Fetch response.
    pub(super) fetched_bytes: usize,
    /// The time for which a quota delays the next request.
    pub(super) throttle_time: Duration,
}

impl<A> Answers<A> {
    pub(super) const fn without_records(each: Vec<A>) -> Self {
        Self {
            each,
            fetched_bytes: 0,
            throttle_time: Duration::ZERO,
        }
    }
}

/// The failure of a whole request.
#[derive(Clone)]
pub(super) struct Failure {
    pub(super) error: Arc<CallError>,
    /// Whether the question would also have failed alone. Otherwise it must be asked again.
    pub(super) is_conclusive: bool,
}

type Reply<S> = oneshot::Sender<Result<<S as Service>::Answer, Failure>>;

struct Entry<S: Service> {
    question: S::Question,
    reply: Reply<S>,
    asked_at: Instant,
    waiting_since: Instant,
}

/// The questions for one service. A task sends them until the queue is dropped.
pub(super) struct Queue<S: Service> {
    entries: mpsc::UnboundedSender<Entry<S>>,
    _task: JoinSet<()>,
}

impl<S: Service> Queue<S> {
    pub(super) fn start(service: S, links: Arc<Links>) -> Self {
        let (entries, asked) = mpsc::unbounded_channel();
        let sender = Sender {
            service,
            links,
            state: Mutex::new(State::Answering {
                max_questions: usize::MAX,
            }),
            unreachable: Mutex::new(None),
        };
        let mut task = JoinSet::new();
        task.spawn(sender.run(asked));
        Self {
            entries,
            _task: task,
        }
    }

    /// Waits for the answer to a question. Dropping the future withdraws a question that has not
    /// been sent. `waiting_since` is the time of the reader's first attempt.
    pub(super) async fn ask(
        &self,
        question: S::Question,
        waiting_since: Instant,
    ) -> Result<S::Answer, Failure> {
        let (reply, answer) = oneshot::channel();
        // If the task has ended, this drops `reply`.
        let _ = self.entries.send(Entry {
            question,
            reply,
            asked_at: Instant::now(),
            waiting_since,
        });
        answer.await.unwrap_or_else(|_| {
            let error = std::io::Error::other("the request was not sent");
            Err(Failure {
                error: Arc::new(CallError::Connect(error)),
                is_conclusive: true,
            })
        })
    }
}

/// The state of a service after its latest requests, which limits the size of the next group.
#[derive(Clone, Copy)]
enum State {
    /// The broker responds. After a group has failed, `max_questions` restarts at one, and doubles
    /// with each answer.
    Answering { max_questions: usize },
    /// A single question has timed out. Groups are not split, because each part would time out in
    /// turn.
    Silent,
}

struct Sender<S> {
    service: S,
    links: Arc<Links>,
    state: Mutex<State>,
    /// The latest slow failure to connect, and the time of its end.
    unreachable: Mutex<Option<(Failure, Instant)>>,
}

/// The questions that have not been sent.
struct Waiting<S: Service> {
    asked: mpsc::UnboundedReceiver<Entry<S>>,
    entries: VecDeque<Entry<S>>,
}

impl<S: Service> Waiting<S> {
    /// Waits for a question, and then until no more readers are about to ask.
    async fn gather(&mut self) -> Option<()> {
        loop {
            if self.entries.is_empty() {
                self.entries.push_back(self.asked.recv().await?);
            }
            yield_now().await;
            let before = self.entries.len();
            while let Ok(entry) = self.asked.try_recv() {
                self.entries.push_back(entry);
            }
            if self.entries.len() == before {
                self.entries.retain(|entry| !entry.reply.is_closed());
                if !self.entries.is_empty() {
                    return Some(());
                }
            }
        }
    }
}

impl<S: Service> Sender<S> {
    async fn run(self, asked: mpsc::UnboundedReceiver<Entry<S>>) {
        let sender = &self;
        let waiting = Waiting::<S> {
            asked,
            entries: VecDeque::new(),
        };
        let groups = stream::unfold(waiting, |mut waiting| async move {
            waiting.gather().await?;
            Some((sender.take_group(&mut waiting.entries), waiting))
        });
        let send = |(group, entries)| sender.send(group, entries);
        groups.for_each_concurrent(S::MAX_IN_FLIGHT, send).await;
    }

    /// Takes the oldest question, and the others that fit into its request.
    fn take_group(&self, waiting: &mut VecDeque<Entry<S>>) -> (S::Group, Vec<Entry<S>>) {
        let max_questions = match *self.state.lock() {
            State::Answering { max_questions } => max_questions,
            State::Silent => usize::MAX,
        };
        let mut group = S::Group::default();
        let mut entries = Vec::new();
        for entry in std::mem::take(waiting) {
            if entries.len() < max_questions && self.service.join(&mut group, &entry.question) {
                entries.push(entry);
            } else {
                waiting.push_back(entry);
            }
        }
        (group, entries)
    }

    async fn send(&self, group: S::Group, entries: Vec<Entry<S>>) {
        let last_asked_at = entries.iter().map(|entry| entry.asked_at).max();
        let waiting_since = entries.iter().map(|entry| entry.waiting_since).max();
        let parts = entries.into_iter().map(|it| (it.question, it.reply));
        let (questions, replies): (Vec<_>, Vec<_>) = parts.unzip();
        let concurrency = &self.links.concurrency;
        let permit = concurrency.acquire(S::fetch_bytes(&group).into()).await;
        if replies.iter().all(oneshot::Sender::is_closed) {
            return;
        }
        if let Some(error) = waiting_since.and_then(|since| self.links.progress.stall(since)) {
            let failure = Failure {
                error: Arc::new(error),
                is_conclusive: true,
            };
            return fail_all(replies, &failure);
        }
        // Otherwise, each waiting group would wait for a dead broker in turn.
        let unreachable = self.unreachable.lock().clone();
        if let Some((failure, failed_at)) = unreachable
            && last_asked_at.is_none_or(|at| at <= failed_at)
        {
            return fail_all(replies, &failure);
        }
        let started = Instant::now();
        let failure = match self.service.link(&group).await {
            Err(error) => {
                let failure = report_failure(permit, error, true);
                if started.elapsed() >= SLOW_CONNECT {
                    *self.unreachable.lock() = Some((failure.clone(), Instant::now()));
                }
                failure
            }
            Ok(mut taken) => match self.service.send(&mut taken.link, &group, &questions).await {
                Ok(answers) => {
                    self.links.release(taken.link);
                    self.report_answer(permit, &answers);
                    for (reply, answer) in replies.into_iter().zip(answers.each) {
                        // The reader may have been cancelled.
                        let _ = reply.send(Ok(answer));
                    }
                    return;
                }
                Err(error) => {
                    let would_fail_alone = self.isolate_failure(&taken, &error, questions.len());
                    report_failure(permit, error, would_fail_alone)
                }
            },
        };
        self.links.progress.note_failure(&failure.error);
        fail_all(replies, &failure);
    }

    fn report_answer(&self, permit: Permit<'_>, answers: &Answers<S::Answer>) {
        let mut state = self.state.lock();
        let max_questions = match *state {
            State::Answering { max_questions } => max_questions.saturating_mul(2),
            State::Silent => 1,
        };
        *state = State::Answering { max_questions };
        if answers.throttle_time.is_zero() {
            permit.answered_with(answers.fetched_bytes as u64);
        } else {
            permit.throttled(answers.throttle_time);
        }
    }

    /// Rules out the possible causes of a failed request before its retry: a stale connection, and
    /// the other questions in its group. Returns whether each question would also have failed
    /// alone.
    fn isolate_failure(&self, taken: &TakenLink, error: &CallError, questions: usize) -> bool {
        if taken.is_reused && error.is_transient() {
            self.links.close_idle(taken.link.peer());
            if !S::HAS_DEADLINE {
                return false;
            }
        }
        let mut state = self.state.lock();
        let is_timeout = matches!(error, CallError::Timeout { .. });
        if is_timeout && (questions == 1 || matches!(*state, State::Silent)) {
            *state = State::Silent;
            return true;
        }
        if questions > 1 {
            *state = State::Answering { max_questions: 1 };
        }
        questions == 1
    }
}

fn fail_all<A>(replies: Vec<oneshot::Sender<Result<A, Failure>>>, failure: &Failure) {
    for reply in replies {
        // The reader may have been cancelled.
        let _ = reply.send(Err(failure.clone()));
    }
}

/// Reports a failure to the concurrency limit. A lost connection counts as a timeout, because a
/// broker can limit the number of connections.
fn report_failure(permit: Permit<'_>, error: CallError, would_fail_alone: bool) -> Failure {
    let mut is_conclusive = would_fail_alone;
    if error.is_transient() {
        permit.timed_out();
        is_conclusive &= permit.is_conclusive();
        if is_conclusive {
            permit.gave_up();
        }
    }
    Failure {
        error: Arc::new(error),
        is_conclusive,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::future::join_all;

    use super::*;
    use crate::testing::control_plane;

    /// A broker that fails each connection after a delay, and whose questions are never merged.
    struct Unreachable {
        delay: Duration,
        attempts: Arc<AtomicUsize>,
    }

    impl Service for Unreachable {
        type Question = ();
        type Answer = ();
        type Group = bool;

        const MAX_IN_FLIGHT: usize = 1;

        fn join(&self, has_question: &mut bool, (): &()) -> bool {
            !std::mem::replace(has_question, true)
        }

        async fn link(&self, _: &bool) -> Result<TakenLink, CallError> {
            self.attempts.fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(self.delay).await;
            Err(CallError::Connect(std::io::ErrorKind::TimedOut.into()))
        }

        async fn send(&self, _: &mut Link, _: &bool, _: &[()]) -> Result<Answers<()>, CallError> {
            unreachable!("no link is opened")
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_failure_to_connect_counts_for_every_waiting_question_but_not_for_a_later_one() {
        for (delay, expected) in [(SLOW_CONNECT, 1), (SLOW_CONNECT / 2, 40)] {
            let attempts = Arc::default();
            let service = Unreachable {
                delay,
                attempts: Arc::clone(&attempts),
            };
            let links = Links::new(control_plane());
            let queue = Queue::start(service, Arc::new(links));
            let answers = join_all((0..40).map(|_| queue.ask((), Instant::now()))).await;
            assert!(answers.iter().all(Result::is_err));
            assert_eq!(attempts.load(Ordering::Relaxed), expected);

            tokio::time::sleep(Duration::from_millis(1)).await;
            assert!(queue.ask((), Instant::now()).await.is_err());
            assert_eq!(attempts.load(Ordering::Relaxed), expected + 1);
        }
    }
}
