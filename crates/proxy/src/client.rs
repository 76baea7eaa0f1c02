//! The identity of a connection's client, as far as its requests have shown it.

use std::net::SocketAddr;
use std::sync::Arc;

use sizegate_policy::{Client, ClientRules, Framework, Library, Policy};
use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::count::Count as _;
use sizegate_protocol::error_code::{MESSAGE_TOO_LARGE, is_retriable};
use sizegate_protocol::text::printable;
use sizegate_protocol::wire::api::OWN_CLIENT_ID;
use sizegate_protocol::wire::api_versions::ClientSoftware;
use sizegate_protocol::wire::produce_response::PartitionResult;
use sizegate_telemetry::Peer;

/// The identity of a connection's client.
#[derive(Debug, Clone)]
pub(crate) struct ClientInfo {
    /// The client's socket address.
    pub address: SocketAddr,
    /// The most recent `client_id`, with control characters replaced.
    pub client_id: Option<String>,
    /// The software that the client named in ApiVersions.
    pub software: Option<ClientSoftware>,
    /// The name in the SASL login that the broker accepted, or else the subject of the verified
    /// client certificate. A certificate is verified by sizegate alone, so a principal does not
    /// show that the broker has accepted the client.
    pub principal: Option<Arc<str>>,
    /// A counter that increases whenever one of the other fields changes.
    pub revision: u64,
}

impl ClientInfo {
    /// Returns whether the client is a Java client whose `flush()` can miss the failure of a batch
    /// that it has split.
    pub(crate) fn flushes_early(&self) -> bool {
        let software = self.software.as_ref();
        software.is_some_and(|software| {
            sizegate_policy::java::flushes_early(&software.name, &software.version)
        })
    }
    /// Returns the client id, or an empty string if the client sent none.
    pub(crate) fn client_id_text(&self) -> &str {
        self.client_id.as_deref().unwrap_or_default()
    }

    /// Returns the identity under which observations about this client are kept.
    pub(crate) fn peer(&self) -> Peer {
        Peer::new(
            self.client_id_text(),
            &self.software_text(),
            &self.address.to_string(),
        )
    }

    /// Returns the client library, if it is recognised.
    pub(crate) fn library(&self) -> Option<Library> {
        let software = self.software.as_ref();
        let software = software.map(|software| (&*software.name, &*software.version));
        Library::of(software, self.client_id.as_deref())
    }

    /// Returns whether the client is known to resend the other records of a batch that is refused
    /// as too large.
    pub(crate) fn splits_refused_batches(&self, is_idempotent: bool) -> bool {
        let version = self
            .software
            .as_ref()
            .map_or("", |software| &software.version);
        self.library()
            .is_some_and(|library| library.splits_refused_batches(version, is_idempotent))
    }

    /// Returns whether the client sends this batch again in parts after `MESSAGE_TOO_LARGE (10)`.
    pub(crate) fn splits(&self, batch: &BatchHeader) -> bool {
        batch.records_count > 1 && self.splits_refused_batches(false)
    }

    /// Returns whether the client sends a batch of this many records again after an error, whole or
    /// in parts.
    pub(crate) fn resends(&self, error_code: i16, records: i32) -> bool {
        let may_split = error_code == MESSAGE_TOO_LARGE && records > 1;
        is_retriable(error_code) || may_split && self.splits_refused_batches(false)
    }

    /// Returns whether the records that the client sends to this topic are retries or dead letters.
    /// Those of `probe` and sizegate's other commands are not.
    pub(crate) fn sends_dead_letters(&self, policy: &Policy, topic: &str) -> bool {
        self.client_id_text() != OWN_CLIENT_ID && policy.receives_dead_letters(topic)
    }

    /// Returns the framework that configures the producer, if the client id shows it.
    pub(crate) fn framework(&self) -> Option<Framework> {
        Framework::of(self.client_id_text())
    }

    /// Returns the base offset that tells the client that no record's offset is known. Most
    /// libraries add each record's index even to −1, so they get a number that stays negative.
    pub(crate) fn unknown_offset(&self) -> i64 {
        match self.library() {
            Some(Library::Java | Library::KafkaPython) => -1,
            _ => i32::MIN.into(),
        }
    }

    /// Removes the error message for client libraries that mishandle one.
    pub(crate) fn fit(&self, result: &mut PartitionResult) {
        if !self.library().is_none_or(Library::tolerates_error_message) {
            result.error_message = None;
        }
    }

    /// Returns `name/version`, or an empty string if the client did not name its software.
    pub(crate) fn software_text(&self) -> String {
        let software = self.software.as_ref();
        software
            .map(|s| format!("{}/{}", s.name, s.version))
            .unwrap_or_default()
    }

    /// Records the client id of the current request.
    pub(crate) fn learn_client_id(&mut self, client_id: Option<&[u8]>) {
        let known = self.client_id.as_deref().map(str::as_bytes);
        if known != client_id {
            let client_id = client_id.map(printable);
            // An id with unprintable characters always differs from the stored one, so compare
            // again after escaping.
            if self.client_id != client_id {
                self.client_id = client_id;
                self.revision.increment();
            }
        }
    }

    /// Returns the rules whose `clients` condition matches this client.
    pub(crate) fn rules(&self, policy: &Policy) -> ClientRules {
        let software = self
            .software
            .as_ref()
            .map(|software| format!("{}/{}", software.name, software.version));
        policy.client_rules(Client {
            client_id: self.client_id.as_deref(),
            principal: self.principal.as_deref(),
            software: software.as_deref(),
        })
    }

    /// Records the software that the client names in ApiVersions.
    pub(crate) fn learn_software(&mut self, software: ClientSoftware) {
        self.software = Some(software);
        self.revision.increment();
    }

    /// Records the principal that the broker has authenticated.
    pub(crate) fn learn_principal(&mut self, principal: Arc<str>) {
        self.principal = Some(principal);
        self.revision.increment();
    }
}
