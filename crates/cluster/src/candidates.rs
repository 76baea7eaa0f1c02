//! Ranks the addresses at which a broker may be found, and finds one that serves Metadata.
//!
//! An answer to ApiVersions proves little: a controller, a listener that requires a login, and a broker whose request
//! handlers hang all send one.

use std::collections::HashSet;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{MutexGuard, PoisonError};

use kafka_protocol::messages::ApiKey;
use sizegate_config::HostPort;
use sizegate_net::race;

use crate::call_error::CallError;
use crate::control_plane::ControlPlane;

/// The results of earlier connections to the addresses.
#[derive(Debug, Default)]
pub(crate) struct Ranking {
    last_good: Option<HostPort>,
    /// Whether `last_good` has answered Metadata, and not only ApiVersions.
    is_confirmed: bool,
    /// Addresses that failed and have not answered Metadata since, the oldest failure first.
    demoted: Vec<HostPort>,
}

impl ControlPlane {
    /// Lists where a broker may be found: the last good address, the bootstrap servers in order, then the known brokers.
    /// Demoted addresses come last.
    pub(crate) fn candidates(&self) -> Vec<HostPort> {
        let known = self.registry.addresses();
        let mut ranking = self.lock_ranking();
        let listed = self.bootstrap_servers.iter().chain(&known);
        let mut seen = HashSet::new();
        let mut all: Vec<HostPort> = (ranking.last_good.iter().chain(listed))
            .filter(|to| seen.insert(*to))
            .cloned()
            .collect();
        ranking.demoted.retain(|to| all.contains(to));
        all.sort_by_cached_key(|to| ranking.demoted.iter().position(|demoted| demoted == to));
        all
    }

    /// Races `attempt`, which must end with a Metadata request, over the candidates. The winner becomes the last good
    /// address, and the candidates before it are demoted.
    pub(crate) async fn find_serving<T, F>(
        &self,
        attempt: impl Fn(HostPort) -> F,
    ) -> Result<T, Vec<CallError>>
    where
        F: Future<Output = Result<T, CallError>>,
    {
        let candidates = self.candidates();
        let needs_login = &AtomicBool::new(false);
        let attempts = race(candidates.clone(), |to| {
            // A cluster that requires a login would otherwise count a failed one on every broker, every few seconds.
            let is_skipped = needs_login.load(Relaxed) && !self.bootstrap_servers.contains(&to);
            let started = (!is_skipped).then(|| attempt(to.clone()));
            async move {
                let found = started.ok_or(None)?.await.inspect_err(|error| {
                    needs_login.fetch_or(error.closed_at_metadata().is_some(), Relaxed);
                });
                found.map(|found| (to, found)).map_err(Some)
            }
        });
        match attempts.await {
            Ok((winner, found)) => {
                for loser in candidates.iter().take_while(|to| **to != winner) {
                    self.demote(loser);
                }
                self.confirm(&winner);
                Ok(found)
            }
            Err(errors) => Err(errors.into_iter().flatten().collect()),
        }
    }

    /// Makes an address that has answered Metadata the first candidate.
    pub(crate) fn confirm(&self, address: &HostPort) {
        self.put_first(address, true);
    }

    /// Makes an address that has answered only ApiVersions the first candidate, unless it is demoted.
    pub(crate) fn prefer(&self, address: &HostPort) {
        let mut ranking = self.lock_ranking();
        if ranking.last_good.as_ref() != Some(address) && !ranking.demoted.contains(address) {
            ranking.last_good = Some(address.clone());
            ranking.is_confirmed = false;
        }
    }

    /// Makes an address the first candidate although it has answered only ApiVersions, because none did better.
    pub(crate) fn fall_back_to(&self, address: &HostPort) {
        self.put_first(address, false);
    }

    fn put_first(&self, address: &HostPort, is_confirmed: bool) {
        let mut ranking = self.lock_ranking();
        ranking.demoted.retain(|to| to != address);
        ranking.last_good = Some(address.clone());
        ranking.is_confirmed = is_confirmed;
    }

    /// Makes an address the last candidate.
    pub(crate) fn demote(&self, address: &HostPort) {
        let mut ranking = self.lock_ranking();
        ranking.last_good.take_if(|to| to == address);
        ranking.demoted.retain(|to| to != address);
        ranking.demoted.push(address.clone());
    }

    /// Returns whether this is the last good address and has answered Metadata.
    pub(crate) fn is_confirmed(&self, address: &HostPort) -> bool {
        let ranking = self.lock_ranking();
        ranking.is_confirmed && ranking.last_good.as_ref() == Some(address)
    }

    fn lock_ranking(&self) -> MutexGuard<'_, Ranking> {
        self.ranking.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl CallError {
    /// Returns the server that ended the connection instead of answering Metadata, as a listener does before a login.
    pub(crate) fn closed_at_metadata(&self) -> Option<&HostPort> {
        match self {
            Self::Closed { peer, api, .. } | Self::Io { peer, api, .. } => {
                (*api == ApiKey::Metadata).then_some(peer)
            }
            _ => None,
        }
    }

    /// Returns the server that offered Metadata and then answered it late, or with an error.
    pub(crate) fn failed_at_metadata(&self) -> Option<&HostPort> {
        match self {
            Self::Timeout { peer, api, .. }
            | Self::Malformed { peer, api, .. }
            | Self::Refused { peer, api, .. } => (*api == ApiKey::Metadata).then_some(peer),
            _ => None,
        }
    }
}
