//! Shares one token among all connections of the process, and renews it before it expires.
//!
//! Invariants:
//! * One task per source requests tokens, so logins cause no requests of their own, and a login
//!   that times out does not cancel a request.
//! * A failure never discards a token that is still valid.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use sizegate_config::TokenSource;
use sizegate_net::deadline_in;
use sizegate_protocol::backoff::{Backoff, Jitter};
use tokio::sync::{Notify, OwnedMutexGuard, watch};
use tokio::time::{Instant, timeout_at};

use super::token::{Token, TokenError};
use super::{client_credentials, files, msk_iam};

/// The delays after transient failures (Kafka's `sasl.login.retry.backoff.ms` and
/// `sasl.login.retry.backoff.max.ms`).
const TRANSIENT_BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(100), Duration::from_secs(10));
/// The delays after other failures. They are longer, because servers lock out clients that keep
/// sending a wrong secret.
const PERMANENT_BACKOFF: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_mins(1));
/// The time for which transient failures are retried before they are reported.
const QUIET_RETRY_TIME: Duration = Duration::from_secs(2);
/// The age below which a token that a broker refused is not replaced. Its successor would probably
/// be refused too.
const MIN_REFUSED_TOKEN_AGE: Duration = Duration::from_secs(30);

/// The caches of this process. A reload changes only a source's secret, so there is one for each
/// configuration.
static CACHES: Mutex<Vec<Arc<TokenCache>>> = Mutex::new(Vec::new());

/// The current token of one source.
pub(super) struct TokenCache {
    source: ArcSwap<TokenSource>,
    state: watch::Sender<State>,
    renew_now: Notify,
    /// Held by the renewal task. The task ends with its runtime, and the next login then starts
    /// another.
    renewal: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Default)]
struct State {
    token: Option<Arc<Token>>,
    obtained_at: Option<Instant>,
    /// The failure of the last attempt.
    failure: Option<TokenError>,
}

impl State {
    fn valid_token(&self) -> Option<&Arc<Token>> {
        self.token.as_ref().filter(|token| !token.is_expired())
    }

    /// Returns the result for a login, or `None` if it must wait for the request in progress.
    fn outcome(&self) -> Option<Result<Arc<Token>, TokenError>> {
        let token = self.valid_token().cloned().map(Ok);
        token.or_else(|| self.failure.clone().map(Err))
    }
}

impl TokenCache {
    /// Returns the process's cache for `source`.
    pub(super) fn of(source: &TokenSource) -> Arc<Self> {
        let mut caches = CACHES.lock();
        if let Some(cache) = caches.iter().find(|cache| cache.serves(source)) {
            return Arc::clone(cache);
        }
        let cache = Arc::new(Self {
            source: ArcSwap::from_pointee(source.clone()),
            state: watch::Sender::default(),
            renew_now: Notify::new(),
            renewal: Arc::default(),
        });
        caches.push(Arc::clone(&cache));
        cache
    }

    /// Applies a reloaded source. A changed secret is tried at once, so that a mistake is reported
    /// while the current token is still valid.
    pub(super) fn reload(source: &TokenSource) {
        let cache = Self::of(source);
        if *cache.source.swap(Arc::new(source.clone())) != *source {
            cache.renew_now.notify_one();
        }
    }

    /// Returns a valid token. Waits only if there is none and the last request has not failed.
    pub(super) async fn token(
        self: &Arc<Self>,
        deadline: Instant,
    ) -> Result<Arc<Token>, TokenError> {
        let source = self.source.load_full();
        let outcome = async {
            if let TokenSource::File(_) = *source {
                self.record(obtain(&source).await);
            } else if let Ok(running) = Arc::clone(&self.renewal).try_lock_owned() {
                tokio::spawn(Arc::clone(self).keep_renewed(running));
            }
            let mut states = self.state.subscribe();
            loop {
                if let Some(outcome) = states.borrow_and_update().outcome() {
                    return outcome;
                }
                // The sender is part of `self`, so it is never dropped here.
                let _ = states.changed().await;
            }
        };
        timeout_at(deadline, outcome).await.unwrap_or_else(|_| {
            Err(TokenError::transient(format!(
                "timed out waiting for the token of {}",
                config_key(&source)
            )))
        })
    }

    /// Replaces the token early, because a broker refused it. It may have been revoked.
    pub(super) fn note_refusal(&self) {
        let state = self.state.borrow();
        let is_old = |at: Instant| at.elapsed() >= MIN_REFUSED_TOKEN_AGE;
        if state.failure.is_none() && state.obtained_at.is_some_and(is_old) {
            // Unlike `notify_one`, this does not queue a second request while one is in progress.
            self.renew_now.notify_waiters();
        }
    }

    /// Returns whether `source` differs from this cache's at most in its secret.
    fn serves(&self, source: &TokenSource) -> bool {
        match (&**self.source.load(), source) {
            (TokenSource::ClientCredentials(own), TokenSource::ClientCredentials(other)) => {
                (&own.token_endpoint, &own.client_id, &own.scope)
                    == (&other.token_endpoint, &other.client_id, &other.scope)
            }
            (own, other) => own == other,
        }
    }

    async fn keep_renewed(self: Arc<Self>, _running: OwnedMutexGuard<()>) {
        let mut backoff = PERMANENT_BACKOFF;
        let mut transient_backoff = TRANSIENT_BACKOFF;
        let mut failing_since = None;
        let renew_at = self.state.borrow().token.as_ref().map(|old| old.renew_at);
        let mut next = renew_at.unwrap_or_else(Instant::now);
        loop {
            let _ = timeout_at(next, self.renew_now.notified()).await;
            let started = Instant::now();
            let result = obtain(&self.source.load_full()).await;
            match &result {
                Ok(token) => {
                    backoff.reset();
                    transient_backoff.reset();
                    failing_since = None;
                    next = token.renew_at;
                }
                Err(error) if error.is_transient => {
                    next = deadline_in(transient_backoff.next_jittered(Jitter::Fifth));
                    if failing_since.get_or_insert(started).elapsed() < QUIET_RETRY_TIME {
                        continue;
                    }
                }
                Err(_) => next = deadline_in(backoff.next_jittered(Jitter::Fifth)),
            }
            self.record(result);
        }
    }

    /// Stores the result of an attempt. A failure is logged here only if a valid token hides it
    /// from logins, which otherwise report it.
    fn record(&self, result: Result<Token, TokenError>) {
        self.state.send_modify(|state| match result {
            Ok(token) => {
                if state.failure.take().is_some() && state.valid_token().is_some() {
                    tracing::info!("the control plane's token was renewed");
                }
                state.token = Some(Arc::new(token));
                state.obtained_at = Some(Instant::now());
            }
            Err(error) => {
                if let (None, Some(token)) = (&state.failure, state.valid_token()) {
                    tracing::warn!(
                        %error,
                        expires_in_seconds = token.remaining().map(|left| left.as_secs()),
                        "cannot renew the control plane's token; using the current one until it expires, and retrying"
                    );
                }
                state.failure = Some(error);
            }
        });
    }
}

async fn obtain(source: &TokenSource) -> Result<Token, TokenError> {
    match source {
        TokenSource::ClientCredentials(client) => client_credentials::request_token(client).await,
        TokenSource::File(path) => files::read_token(path).await,
        TokenSource::MskIam { region } => msk_iam::create_token(region).await,
    }
}

/// Returns the configuration key of a source, for messages.
pub(super) const fn config_key(source: &TokenSource) -> &'static str {
    match source {
        TokenSource::ClientCredentials(_) => "cluster.admin.sasl.oauth",
        TokenSource::File(_) => "cluster.admin.sasl.token_file",
        TokenSource::MskIam { .. } => "cluster.admin.sasl.aws_msk_iam",
    }
}
