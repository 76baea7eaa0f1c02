//! Opens a client's connections to the proxy, and records them in the history.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{ApiVersionsRequest, MetadataRequest, ResponseHeader, TopicName};
use kafka_protocol::protocol::{Decodable, HeaderVersion, Request};
use sizegate_net::simulation::Socket as _;
use sizegate_test_support::client::{frame, text};

use crate::simulation::broker::BACKLOG_TOPIC;
use crate::simulation::history::Session;
use crate::simulation::network::{Endpoint, Host, Path};
use crate::simulation::scenario::{Exit, FAULTS_END, MIB};
use crate::simulation::time::NEVER;
use crate::simulation::world::{PROXY_ADDRESS, World};

/// The default `socket.connection.setup.timeout.ms`.
const SETUP_TIMEOUT: Duration = Duration::from_secs(10);
/// The correlation id of the requests that the history does not record as attempts, such as
/// ApiVersions and Metadata.
const SETUP_CORRELATION_ID: i32 = i32::MAX;

/// An open connection. Dropping it closes the socket.
pub(super) struct Link {
    world: Arc<World>,
    client: usize,
    /// The connection's index in the history's sessions.
    pub session: usize,
    pub socket: Endpoint,
    /// The total size of the frames that have been encoded for this connection.
    sent_bytes: usize,
}

impl Link {
    /// Looks up the leader of the client's partitions through the bootstrap address. Then connects
    /// to the address that the proxy advertises for that leader.
    pub(super) async fn to_leader(world: &Arc<World>, client: usize) -> Option<Self> {
        let topic = MetadataRequestTopic::default().with_name(Some(TopicName(text(BACKLOG_TOPIC))));
        let request = MetadataRequest::default().with_topics(Some(vec![topic]));
        let mut bootstrap = Self::open(world, client, None, PROXY_ADDRESS).await?;
        let metadata = bootstrap.call(&request, 12).await?;
        drop(bootstrap);
        let leader = metadata.topics[0].partitions[world.scenario.clients[client].group].leader_id;
        let broker = metadata
            .brokers
            .iter()
            .find(|broker| broker.node_id == leader)
            .unwrap();
        let address = SocketAddr::new(broker.host.parse().unwrap(), broker.port as u16);
        assert_eq!(
            address.ip(),
            PROXY_ADDRESS.ip(),
            "a client was given an address that bypasses the proxy"
        );
        Self::open(world, client, Some(leader.0 as usize), address).await
    }

    async fn open(
        world: &Arc<World>,
        client: usize,
        broker: Option<usize>,
        address: SocketAddr,
    ) -> Option<Self> {
        let path = if world.now() < FAULTS_END {
            world.scenario.clients[client].path
        } else {
            Path::LOCAL
        };
        let socket = world
            .network
            .connect(Host::PEER, address, path)
            .await
            .ok()?;
        socket.connection().set_client(client);
        let session = {
            let sessions = &mut world.history.lock().sessions;
            sessions.push(Session {
                client,
                broker,
                address: socket.local_addr(),
                connection: socket.connection().clone(),
                opened_at: world.now(),
                left_at: NEVER,
                was_disconnected: false,
                closed_at: NEVER,
                close_reason: "",
            });
            sessions.len() - 1
        };
        if let Some(broker) = broker {
            world.note(
                Some(client),
                format!("opens connection {session} for broker {broker}"),
            );
        }
        let mut link = Self {
            world: Arc::clone(world),
            client,
            session,
            socket,
            sent_bytes: 0,
        };
        let request = ApiVersionsRequest::default()
            .with_client_software_name(text("simulation"))
            .with_client_software_version(text("1"));
        link.call(&request, 3).await?;
        Some(link)
    }

    /// Sends a request that the history does not record. Returns `None` if the connection is lost
    /// or times out.
    pub(super) async fn call<R: Request>(
        &mut self,
        request: &R,
        version: i16,
    ) -> Option<R::Response> {
        let (frame, _) = self.encode(request, version, SETUP_CORRELATION_ID);
        let response = self.exchange(&frame, SETUP_TIMEOUT).await?;
        Some(decode(response, version, SETUP_CORRELATION_ID))
    }

    /// Sends a frame and reads the response.
    pub(super) async fn exchange(&self, frame: &[u8], timeout: Duration) -> Option<Bytes> {
        let exchange = async {
            self.socket.send_all(frame).await?;
            self.socket.receive_frame(100 * MIB).await
        };
        let response = tokio::time::timeout(timeout, exchange).await.ok()?;
        response
            .inspect_err(|error| self.on_disconnected(error))
            .ok()
    }

    /// Encodes a request as the connection's next frame. Returns the frame and its byte offset in
    /// the stream.
    pub(super) fn encode<R: Request>(
        &mut self,
        request: &R,
        version: i16,
        correlation_id: i32,
    ) -> (Bytes, usize) {
        let frame = frame(
            request,
            version,
            correlation_id,
            Some(&format!("client-{}", self.client)),
        );
        let position = self.sent_bytes;
        self.sent_bytes += frame.len();
        (frame.into(), position)
    }

    pub(super) fn on_disconnected(&self, error: &io::Error) {
        self.world.note(
            Some(self.client),
            format!("loses connection {}: {error}", self.session),
        );
        self.world.history.lock().sessions[self.session].was_disconnected = true;
    }

    /// Sets whether dropping the link sends a FIN, a reset or nothing.
    pub(super) fn prepare_exit(&self, exit: Exit) {
        match exit {
            Exit::Close => {}
            Exit::Reset => self.socket.set_zero_linger(),
            Exit::Silence => self.socket.connection().cut(),
        }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.world.history.lock().sessions[self.session].left_at = self.world.now();
    }
}

/// Decodes a frame that must be the response to the request with this correlation id.
pub(super) fn decode<T: Decodable + HeaderVersion>(
    mut frame: Bytes,
    version: i16,
    correlation_id: i32,
) -> T {
    let header = ResponseHeader::decode(&mut frame, T::header_version(version)).unwrap();
    assert_eq!(
        header.correlation_id, correlation_id,
        "a client received the response to another request"
    );
    let response = T::decode(&mut frame, version).expect("a client received a malformed response");
    assert!(
        frame.is_empty(),
        "a client received bytes after the end of a response"
    );
    response
}
