//! Names what holds where a key is left out.
//!
//! Invariant: every default that is one value is here and nowhere else. What follows from another key is said in
//! `valid`, where both are known: node ports begin one above `listener.bind`'s, brokers are 0 to 9 where none are named.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::time::Duration;

use sizegate_protocol::vocabulary::{Action, ErrorCode};
use sizegate_ticket::Layout;

use crate::claim::{StoreFailure, Unredeemed};
use crate::{Decode, Histograms, LogFormat, LogLevel, Mode, RecordKey};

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

/// `cluster`.
pub(crate) const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

/// `listener`.
pub(crate) const BIND: SocketAddr = loopback(19_092);
pub(crate) const ADVERTISED_HOST: &str = "localhost";
/// A broker's own `socket.request.max.bytes`.
pub(crate) const FRAME_BYTES: u64 = 100 * MIB;
pub(crate) const MAX_CONNECTIONS: u64 = 10_000;
/// A broker's own `connections.max.idle.ms`.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// `telemetry`.
pub(crate) const TOPICS: u64 = 1_000;
pub(crate) const HISTOGRAMS: Histograms = Histograms::Few;
pub(crate) const LOG: LogFormat = LogFormat::Text;
pub(crate) const LOG_LEVEL: LogLevel = LogLevel::Info;

/// `refusals`.
pub(crate) const RECORD_KEY: RecordKey = RecordKey::None;

/// `families`.
pub(crate) const DETECT: bool = true;
pub(crate) const HEADROOM_BYTES: u64 = 64 * KIB;
pub(crate) const ALIGNMENT_ENFORCE: bool = true;

/// `rules`.
pub(crate) const ACTION: Action = Action::Reject;
pub(crate) const ERROR_CODE: ErrorCode = ErrorCode::Auto;
/// Batches up to this many uncompressed bytes may come as they like.
pub(crate) const CODECS_ABOVE_BYTES: u64 = 64 * KIB;
pub(crate) const UNLESS_INCOMPRESSIBLE: bool = true;
pub(crate) const TOPIC_CONFIG_BROKERS: bool = false;
pub const OFFLOAD_ABOVE_BYTES: u64 = 64 * KIB;
pub(crate) const ON_STORE_FAILURE: StoreFailure = StoreFailure::Refuse;

/// `claim_check`.
pub(crate) const LAYOUT: Layout = Layout::Day;
pub(crate) const RETENTION: Duration = Duration::from_secs(16 * DAY_SECONDS);
pub(crate) const GRACE: Duration = Duration::from_secs(600);
pub(crate) const FALLBACK_TOPIC: &str = "{topic}.claim.missing";
pub(crate) const ON_MISSING: Unredeemed = Unredeemed::Fallback;
pub(crate) const ON_CORRUPT: Unredeemed = Unredeemed::Fallback;

/// `admin.metrics_require_token`: scrapers keep working when a token is added.
pub(crate) const METRICS_REQUIRE_TOKEN: bool = false;
