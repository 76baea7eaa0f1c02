//! An authenticated connection to a broker, which logs in again before its SASL session expires.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use kafka_protocol::messages::{
    ApiKey, FetchRequest, MetadataRequest, ProduceRequest, ProduceResponse,
};
use kafka_protocol::protocol::Request;
use sizegate_config::{HostPort, Sasl};
use sizegate_net::{Connector, deadline_in};
use sizegate_protocol::wire::Malformed;
use tokio::time::Instant;

use crate::client::call_error::CallError;
use crate::client::connection::{Announced, Connection};
use crate::client::rejections::Rejections;
use crate::client::responses::{self, Metadata};
use crate::client::sasl;
use crate::clock;
use crate::generation::Generation;
use crate::timeouts::CHECK_TIMEOUT;

/// The maximum size of a Metadata response. A million partitions take about 45 MB. It is read in
/// place, not decoded.
const MAX_METADATA_BYTES: u32 = 256 << 20;

/// The fraction of a SASL session's lifetime after which the link re-authenticates. Java clients
/// use 85 to 95 %.
const REAUTHENTICATE_AFTER: f64 = 0.85;

/// The minimum interval between logins with a token. Sessions shrink as a token that cannot be
/// renewed nears its expiry, and Kafka refuses more than one re-authentication per second.
const MIN_TOKEN_LOGIN_INTERVAL: Duration = Duration::from_secs(1);

/// An authenticated connection to one broker, with one request in flight at a time.
#[derive(Debug)]
pub struct Link {
    connector: Connector,
    connection: Connection,
    reauthenticate_at: Option<Instant>,
    /// The record of closes at Metadata, if the control plane has opened this link without a login.
    rejections: Option<Arc<Rejections>>,
    /// The generation in which the control plane began to open this link.
    pub(crate) generation: Generation,
    /// The cluster id in the latest Metadata response, once there has been one.
    cluster_id: Option<Option<Arc<str>>>,
}

impl Link {
    /// Connects, negotiates versions and authenticates, all before `deadline`.
    pub async fn open(
        connector: &Connector,
        to: &HostPort,
        sasl: Option<&Sasl>,
        deadline: Instant,
    ) -> Result<Self, CallError> {
        let mut link = Self {
            connector: connector.clone(),
            connection: Connection::open(connector, to, sasl, deadline).await?,
            reauthenticate_at: None,
            rejections: None,
            generation: Generation::default(),
            cluster_id: None,
        };
        link.authenticate(deadline).await?;
        Ok(link)
    }

    /// Connects without a login, and checks that the server answers ApiVersions as a broker does. A
    /// KRaft controller does not offer Metadata.
    pub(crate) async fn open_anonymously(
        connector: &Connector,
        to: HostPort,
    ) -> Result<Self, CallError> {
        let link = Self::open(connector, &to, None, deadline_in(CHECK_TIMEOUT)).await?;
        link.connection
            .version(ApiKey::Metadata, responses::METADATA_VERSIONS)?;
        Ok(link)
    }

    /// Makes later logins on this connection use whatever `credentials` holds by then.
    pub(crate) fn with_credentials(mut self, credentials: &Arc<ArcSwapOption<Sasl>>) -> Self {
        self.connection.sasl = Arc::clone(credentials);
        self
    }

    /// Records the results of Metadata requests in `rejections`, and sends none while the address
    /// is paused.
    pub(crate) fn with_rejections(mut self, rejections: &Arc<Rejections>) -> Self {
        self.rejections = Some(Arc::clone(rejections));
        self
    }

    /// Records the generation in which the link was opened.
    pub(crate) const fn with_generation(mut self, generation: Generation) -> Self {
        self.generation = generation;
        self
    }

    /// Returns the address that this link connected to.
    pub(crate) const fn peer(&self) -> &HostPort {
        &self.connection.peer
    }

    /// Returns the versions that the broker offers.
    pub(crate) const fn versions(&self) -> &crate::client::responses::Versions {
        self.connection.versions()
    }

    /// Returns whether the broker supports this version of an API.
    pub(crate) fn supports(&self, api: ApiKey, version: i16) -> bool {
        self.connection.supports(api, version)
    }

    /// Sends a request and waits for its response until `deadline`. The caller must check the error
    /// codes in the response.
    ///
    /// Only the APIs whose responses [`shape`](super::shape) can validate are supported.
    pub(crate) async fn call<R: Request>(
        &mut self,
        request: &R,
        deadline: Instant,
    ) -> Result<R::Response, CallError> {
        self.reauthenticate_when_due(deadline).await?;
        self.connection.call_decoded(request, deadline).await
    }

    /// Sends a Produce request for one partition, with `records` in place of its empty ones. They
    /// are not copied.
    pub(crate) async fn produce(
        &mut self,
        request: &ProduceRequest,
        records: &[Bytes],
        deadline: Instant,
    ) -> Result<ProduceResponse, CallError> {
        self.reauthenticate_when_due(deadline).await?;
        self.connection
            .call_with_records(request, records, deadline)
            .await
    }

    /// Sends a Metadata request and validates the response, which is then read in place. While the
    /// address is paused, this sends nothing and fails as the last request did.
    pub(crate) async fn metadata(
        &mut self,
        request: &MetadataRequest,
        deadline: Instant,
    ) -> Result<Metadata, CallError> {
        self.reauthenticate_when_due(deadline).await?;
        let api = ApiKey::Metadata;
        let version = self.connection.version(api, responses::METADATA_VERSIONS)?;
        let connection = &mut self.connection;
        let rejections = self.rejections.as_deref();
        if rejections.is_some_and(|known| known.is_paused(&connection.peer, clock::now())) {
            return Err(connection.closed_at(api));
        }
        let body = connection
            .exchange(request, api, version, MAX_METADATA_BYTES, deadline)
            .await;
        match (rejections, &body) {
            (Some(rejections), Ok(_)) => rejections.record_answer(&connection.peer),
            (Some(rejections), Err(error)) if error.closed_at_metadata().is_some() => {
                rejections.record_close(&connection.peer, clock::now());
            }
            _ => {}
        }
        let metadata = Metadata::check(body?, version)
            .map_err(|what| self.connection.malformed(api, what, ""))?;
        match responses::failure_name(metadata.error_code()) {
            None => {
                self.cluster_id = Some(metadata.cluster_id().map(Arc::from));
                Ok(metadata)
            }
            Some(error) => Err(self.connection.refused(api, error)),
        }
    }

    /// Sends a Metadata request without topics, which lists the brokers.
    pub(crate) async fn brokers(&mut self, deadline: Instant) -> Result<Metadata, CallError> {
        let request = MetadataRequest::default()
            .with_topics(Some(Vec::new()))
            .with_allow_auto_topic_creation(false);
        self.metadata(&request, deadline).await
    }

    /// Returns the id of the broker's cluster. Sends a Metadata request only if this link has had
    /// no such response yet.
    pub(crate) async fn cluster_id(
        &mut self,
        deadline: Instant,
    ) -> Result<Option<Arc<str>>, CallError> {
        if self.cluster_id.is_none() {
            self.brokers(deadline).await?;
        }
        Ok(self.cluster_id.clone().flatten())
    }

    /// Sends a Fetch request in exactly `version`, and reads the length of its response.
    /// [`Link::finish_fetch`] must follow.
    pub(crate) async fn start_fetch(
        &mut self,
        request: &FetchRequest,
        version: i16,
        max_bytes: u32,
        deadline: Instant,
    ) -> Result<Announced, CallError> {
        self.reauthenticate_when_due(deadline).await?;
        let api = ApiKey::Fetch;
        let version = self.connection.version(api, (version, version))?;
        self.connection
            .send(request, &[], api, version, max_bytes, deadline)
            .await
    }

    /// Reads the response to a Fetch for as long as it keeps arriving, and parses it in place.
    pub(crate) async fn finish_fetch<T>(
        &mut self,
        announced: Announced,
        expected_bytes: u32,
        parse: impl FnOnce(&Bytes) -> Result<T, Malformed>,
    ) -> Result<T, CallError> {
        let body = self
            .connection
            .receive_steadily(announced, expected_bytes)
            .await?;
        parse(&body).map_err(|what| self.connection.malformed(ApiKey::Fetch, what, ""))
    }

    /// Returns whether the listener requires SASL. The link must not have logged in.
    pub async fn requires_sasl(mut self, deadline: Instant) -> Result<bool, CallError> {
        sasl::is_required(&mut self.connection, deadline).await
    }

    async fn reauthenticate_when_due(&mut self, deadline: Instant) -> Result<(), CallError> {
        if self.reauthenticate_at.is_none_or(|at| at > Instant::now()) {
            return Ok(());
        }
        let result = self.authenticate(deadline).await;
        // A connection cannot change its principal, but a new token may have another subject.
        if !matches!(result, Err(CallError::Authentication { .. })) {
            return result;
        }
        let sasl = Arc::clone(&self.connection.sasl);
        let peer = self.connection.peer.clone();
        let credentials = sasl.load_full();
        let link = Box::pin(Self::open(
            &self.connector,
            &peer,
            credentials.as_deref(),
            deadline,
        ))
        .await?;
        *self = link
            .with_credentials(&sasl)
            .with_generation(self.generation);
        Ok(())
    }

    /// Runs the SASL exchange, which is the same for re-authentication (KIP-368).
    async fn authenticate(&mut self, deadline: Instant) -> Result<(), CallError> {
        let Some(credentials) = self.connection.sasl.load_full() else {
            return Ok(());
        };
        let lifetime_ms = sasl::authenticate(&mut self.connection, &credentials, deadline).await?;
        let min_interval = match credentials.bearer() {
            Some(_) => MIN_TOKEN_LOGIN_INTERVAL,
            None => Duration::ZERO,
        };
        self.reauthenticate_at = match u64::try_from(lifetime_ms) {
            Ok(lifetime_ms) if lifetime_ms > 0 => {
                let interval = Duration::from_millis(lifetime_ms).mul_f64(REAUTHENTICATE_AFTER);
                Instant::now().checked_add(interval.max(min_interval))
            }
            _ => None,
        };
        Ok(())
    }
}
