//! Default values of configuration keys.
//!
//! Invariant: every constant default is defined here and nowhere else. Defaults that are derived or
//! are lists are set in `validate`: node ports start one above the port of `listener.bind`, and
//! node ids default to 0 to 9.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::time::Duration;

use sizegate_protocol::vocabulary::{
    Action, ErrorCode, Histograms, LogFormat, LogLevel, RecordKey,
};
use sizegate_ticket::KeyLayout;

use crate::types::claim::{StoreFailureAction, UnredeemedAction};
use crate::types::{Decode, Mode};

const KIB: u64 = 1024;
const MIB: u64 = 1024 * KIB;
const DAY_SECONDS: u64 = 86_400;

const fn loopback(port: u16) -> SocketAddr {
    SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, port))
}

pub(crate) const MODE: Mode = Mode::Enforce;
pub(crate) const NEAR_LIMIT: f64 = 0.8;
pub(crate) const MEMORY_BUDGET_BYTES: u64 = 512 * MIB;
pub(crate) const DECODE: Decode = Decode::WhenNeeded;
pub(crate) const ADMIN_BIND: SocketAddr = loopback(9644);

// The `cluster` section.
pub(crate) const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

// The `listener` section.
pub(crate) const BIND: SocketAddr = loopback(19_092);
pub(crate) const ADVERTISED_HOST: &str = "localhost";
/// The broker's default `socket.request.max.bytes`.
pub(crate) const FRAME_BYTES: u64 = 100 * MIB;
pub(crate) const MAX_CONNECTIONS: u64 = 10_000;
/// The broker's default `connections.max.idle.ms`.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_mins(10);

// The `telemetry` section.
pub(crate) const TOPICS: u64 = 1_000;
pub(crate) const HISTOGRAMS: Histograms = Histograms::Few;
pub(crate) const LOG: LogFormat = LogFormat::Text;
pub(crate) const LOG_LEVEL: LogLevel = LogLevel::Info;

// The `refusals` section.
pub(crate) const RECORD_KEY: RecordKey = RecordKey::None;

// The `families` section.
pub(crate) const DETECT: bool = true;
/// The default of `families.headroom`.
pub const HEADROOM_BYTES: u64 = 64 * KIB;
pub(crate) const ALIGNMENT_ENFORCE: bool = true;

// The `rules` section.
pub(crate) const ACTION: Action = Action::Reject;
pub(crate) const ERROR_CODE: ErrorCode = ErrorCode::Auto;
/// The default of a rule's `divert.topic`.
pub const SIDE_TOPIC: &str = "{topic}.oversized";
/// The header by which consumers recognise a placeholder. Its value is the side topic's name.
pub const PLACEHOLDER_HEADER: &str = "sizegate.diverted_to";
/// Batches of up to this many uncompressed bytes may use any codec.
pub(crate) const CODECS_ABOVE_BYTES: u64 = 64 * KIB;
pub(crate) const UNLESS_INCOMPRESSIBLE: bool = true;
pub(crate) const TOPIC_CONFIG_BROKERS: bool = false;
/// The default of `offload.above`.
pub const OFFLOAD_ABOVE_BYTES: u64 = 64 * KIB;
pub(crate) const ON_STORE_FAILURE: StoreFailureAction = StoreFailureAction::Refuse;

// The `claim_check` section.
pub(crate) const LAYOUT: KeyLayout = KeyLayout::Day;
pub(crate) const RETENTION: Duration = Duration::from_secs(16 * DAY_SECONDS);
pub(crate) const GRACE: Duration = Duration::from_mins(10);
pub(crate) const FALLBACK_TOPIC: &str = "{topic}.claim.missing";
pub(crate) const ON_MISSING: UnredeemedAction = UnredeemedAction::Fallback;
pub(crate) const ON_CORRUPT: UnredeemedAction = UnredeemedAction::Fallback;

/// `admin.metrics_require_token`: scrapers keep working when a token is added.
pub(crate) const METRICS_REQUIRE_TOKEN: bool = false;
pub(crate) const LIFETIME: crate::types::claim::Lifetime = crate::types::claim::Lifetime::Age;
pub(crate) const TRUST_TICKETS: bool = false;
