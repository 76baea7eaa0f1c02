//! Records whose ticket cannot be redeemed, on their way to the fallback topic.
//!
//! Invariants: who is told that a record is there has an acknowledgement by all replicas in sync, or was shown it in the
//! topic; the same record of the same life of a topic is written once by this process, however many consumers come upon it,
//! while it is remembered, and not if the process before it wrote it lately (`written`); none of a compacted topic is
//! (`compacted`); what has begun goes on when the response that came upon it has left.

mod compacted;
mod written;

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use sizegate_cluster::{Cluster, NewRecord, Producer};
use sizegate_store::{Failure, Handle, WantedValue};
use sizegate_telemetry::log::RedeemLog;
use sizegate_ticket::Digest;
use tokio::sync::{OnceCell, watch};
use uuid::Uuid;

use self::compacted::Compacted;

/// For records that wait to be written: tickets, a kilobyte each.
const ROOM_BYTES: u32 = 16 * 1024 * 1024;
/// Records that are remembered as written.
const REMEMBERED: usize = 100_000;
/// After a first failure; twice as much after each further one.
const FIRST_PAUSE: Duration = Duration::from_millis(200);
/// The longest pause.
const LONGEST_PAUSE: Duration = Duration::from_secs(15);
/// A value counts as lost for so long; then it is looked for again, as somebody may have put it back.
const LOST: Duration = Duration::from_secs(600);
/// Nobody waits longer for what lies in a fallback topic already.
const LONGEST_READING: Duration = Duration::from_secs(30);
/// A record that nobody has waited for this long is no longer written.
const FORGOTTEN: Duration = Duration::from_secs(60);

/// Which record it is: Fetch names no group, so whoever comes upon it, it is the same.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct LostAt {
    /// Its topic.
    pub topic: Arc<str>,
    /// Its topic's id: one made again under the name begins at offset 0 again. Nil: not known.
    pub topic_id: Uuid,
    /// Its partition.
    pub partition: i32,
    /// Its offset.
    pub offset: i64,
    /// Its value's, as the ticket says.
    pub sha256: Digest,
}

/// A record to be written.
pub struct Falling {
    /// Which it is.
    pub at: LostAt,
    /// Its value.
    pub wanted: WantedValue,
    /// Why that is lost.
    pub failure: Failure,
    /// What is written: key, ticket and headers as they are, and ours behind them.
    pub record: NewRecord,
}

/// How far a record has come.
#[derive(Debug, Clone)]
enum Progress {
    Begun,
    /// That failed, and it is written again.
    Again(String),
    Acknowledged,
    /// It must not be left out, and is not written.
    Held(Failure),
}

#[derive(Debug)]
struct Work {
    progress: watch::Sender<Progress>,
    asked_at: Mutex<Instant>,
    /// When it was acknowledged.
    written_at: OnceLock<Instant>,
}

impl Work {
    fn touch(&self) {
        *self.asked_at.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
    }

    fn is_forgotten(&self) -> bool {
        let asked_at = *self.asked_at.lock().unwrap_or_else(PoisonError::into_inner);
        asked_at.elapsed() >= FORGOTTEN
    }
}

#[derive(Debug, Default)]
struct State {
    records: HashMap<LostAt, Arc<Work>>,
    /// Those that are written, the oldest first.
    written: VecDeque<LostAt>,
    /// What lay in each fallback topic before this process first wrote to it.
    before: HashMap<Arc<str>, Before>,
}

/// Read once; whoever comes meanwhile waits for it.
type Before = Arc<OnceCell<HashSet<LostAt>>>;

/// All of them.
pub struct Fallbacks {
    /// Where writing goes on when a session has ended.
    background: Handle,
    cluster: Cluster,
    producer: Producer,
    compacted: Compacted,
    log: Arc<RedeemLog>,
    state: Mutex<State>,
}

impl Fallbacks {
    /// Nothing is written yet.
    pub(crate) fn new(background: Handle, cluster: &Cluster, log: Arc<RedeemLog>) -> Self {
        Self {
            background,
            cluster: cluster.clone(),
            producer: cluster.producer(ROOM_BYTES),
            compacted: Compacted::default(),
            log,
            state: Mutex::default(),
        }
    }

    /// Waits until a record is acknowledged, however long that takes.
    ///
    /// # Errors
    /// Why it must not be left out whatever the rule says.
    pub async fn write(self: &Arc<Self>, falling: Falling) -> Result<(), Failure> {
        ended(self.begin(falling)).await
    }

    /// Waits for a record that is on its way, and was not written in vain: its value was found lost a moment ago, and need
    /// not be looked for meanwhile.
    pub fn under_way(
        &self,
        at: &LostAt,
    ) -> Option<impl Future<Output = Result<(), Failure>> + Send + use<>> {
        let state = lock(&self.state);
        let work = state.records.get(at)?;
        let is_begun = matches!(*work.progress.borrow(), Progress::Begun);
        is_begun.then(|| {
            work.touch();
            ended(work.progress.subscribe())
        })
    }

    /// Why a record is not written yet, if that was tried in vain.
    pub fn failing(&self, at: &LostAt) -> Option<String> {
        let state = lock(&self.state);
        match &*state.records.get(at)?.progress.borrow() {
            Progress::Again(why) => Some(why.clone()),
            Progress::Begun | Progress::Acknowledged | Progress::Held(_) => None,
        }
    }

    /// A record is in the fallback topic.
    pub fn is_written(&self, at: &LostAt) -> bool {
        let state = lock(&self.state);
        let work = state.records.get(at);
        work.is_some_and(|work| work.written_at.get().is_some())
    }

    /// It was written a short while ago: its value need not be looked for.
    pub fn is_lost(&self, at: &LostAt) -> bool {
        let state = lock(&self.state);
        let written_at = state.records.get(at).and_then(|work| work.written_at.get());
        written_at.is_some_and(|at| at.elapsed() < LOST)
    }

    fn begin(self: &Arc<Self>, falling: Falling) -> watch::Receiver<Progress> {
        let mut state = lock(&self.state);
        if let Some(work) = state.records.get(&falling.at).cloned() {
            drop(state);
            self.forget_lost(&falling);
            work.touch();
            return work.progress.subscribe();
        }
        let work = Arc::new(Work {
            progress: watch::Sender::new(Progress::Begun),
            asked_at: Mutex::new(Instant::now()),
            written_at: OnceLock::new(),
        });
        state.records.insert(falling.at.clone(), Arc::clone(&work));
        drop(state);
        let receiver = work.progress.subscribe();
        let fallbacks = Arc::clone(self);
        self.background
            .spawn(async move { fallbacks.fall(falling, &work).await });
        receiver
    }

    /// Another record may bear the same ticket, and its object may be back by then.
    fn forget_lost(&self, falling: &Falling) {
        self.background.values().forget_lost(&falling.wanted);
    }

    async fn fall(&self, falling: Falling, work: &Work) {
        let Falling { at, failure, .. } = &falling;
        if let Some(held) = self
            .compacted
            .holds(&self.cluster, &at.topic, failure)
            .await
        {
            lock(&self.state).records.remove(at);
            work.progress.send_replace(Progress::Held(held));
            return;
        }
        self.forget_lost(&falling);
        if !self.was_written(&falling).await && !self.write_while_wanted(&falling, work).await {
            lock(&self.state).records.remove(at);
            return;
        }
        self.log
            .log_fallback((&at.topic, at.partition, at.offset), failure.told());
        let _ = work.written_at.set(Instant::now());
        lock(&self.state).remember(falling.at);
        work.progress.send_replace(Progress::Acknowledged);
    }

    /// Writes it until it is acknowledged by all replicas in sync; `false` when nobody waits for that any more.
    async fn write_while_wanted(&self, falling: &Falling, work: &Work) -> bool {
        let counts = &falling.wanted.counts;
        let mut pause = FIRST_PAUSE;
        loop {
            let Err(why) = self.producer.write(falling.record.clone()).await else {
                counts.fell_back(falling.failure.class.label());
                return true;
            };
            counts.fallback_failures.inc();
            work.progress.send_replace(Progress::Again(why.to_string()));
            tokio::time::sleep(pause).await;
            pause = pause.saturating_mul(2).min(LONGEST_PAUSE);
            if work.is_forgotten() {
                return false;
            }
        }
    }

    /// A process before this one wrote it. What cannot be read has nothing in it: a second record harms less than none.
    async fn was_written(&self, falling: &Falling) -> bool {
        let topic = &falling.record.topic;
        let before = Arc::clone(
            lock(&self.state)
                .before
                .entry(Arc::clone(topic))
                .or_default(),
        );
        let read = before.get_or_init(|| async {
            self.read_written(topic).await.unwrap_or_else(|why| {
                tracing::warn!(target: "sizegate::redeem", topic = &**topic, "the fallback topic cannot be read: records that a process before this one wrote there may be written again: {why}");
                HashSet::new()
            })
        });
        read.await.contains(&falling.at)
    }

    /// What was written to a fallback topic lately.
    async fn read_written(&self, topic: &str) -> Result<HashSet<LostAt>, String> {
        let (cluster, topic) = (self.cluster.clone(), topic.to_owned());
        // Reading asks whoever leads a partition, by borrowed links: it stays on one thread, and has one of its own.
        let read = move || written::read_now(&cluster, &topic, REMEMBERED, LONGEST_READING);
        let read = tokio::task::spawn_blocking(read).await;
        read.map_err(|_| "the process ends".to_owned())?
    }
}

async fn ended(mut progress: watch::Receiver<Progress>) -> Result<(), Failure> {
    let is_over = |progress: &_| matches!(progress, Progress::Acknowledged | Progress::Held(_));
    let over = progress.wait_for(is_over).await.map(|over| over.clone());
    match over {
        Ok(Progress::Held(failure)) => Err(failure),
        Ok(_) => Ok(()),
        // Nobody writes it any more: whoever comes upon it next begins again.
        Err(_) => std::future::pending().await,
    }
}

impl State {
    fn remember(&mut self, at: LostAt) {
        self.written.push_back(at);
        if self.written.len() > REMEMBERED
            && let Some(oldest) = self.written.pop_front()
        {
            self.records.remove(&oldest);
        }
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}
