//! Divides the process's memory limit between the budget, the claim check and everything else.

mod cgroup;
mod pools;

use std::sync::LazyLock;

pub use self::pools::MemoryPools;

use crate::types::sizes::size_text;
use crate::types::{Config, defaults};

const MIB: u64 = 1024 * 1024;

/// The memory that the process needs besides its pools is a fixed part plus a share of the limit,
/// in fortieths. The values leave a budget of 12 MiB in 64 MiB, and the default budget in the
/// 1,280 MiB that a claim check has by default.
const OVERHEAD: (u64, u64) = (40 * MIB, 7);
const CLAIM_CHECK_OVERHEAD: (u64, u64) = (64 * MIB, 6);

/// The part of the overhead for the program, its connections, its metrics and the store's client.
/// It also covers the minimum sizes of the pools for ordinary requests and for decoders.
const PROGRAM_BYTES: u64 = 32 * MIB;
const CLAIM_CHECK_PROGRAM_BYTES: u64 = 40 * MIB;

/// An explicit budget fits if it leaves this much, however large the limit is.
const SUFFICIENT_OVERHEAD_BYTES: u64 = 256 * MIB;

/// The smallest derived budget, which holds several requests of Kafka's default maximum size.
const MIN_BUDGET_BYTES: u64 = 8 * MIB;

/// Below this limit, a few dozen of the kernel's buffers can fill it.
const LOW_LIMIT_BYTES: u64 = 256 * MIB;
/// The default bound, which is the most that Linux grants by default (`net.core.rmem_max`). With
/// 128 KiB, a connection with a round trip of 2 ms stays below 40 MB/s on Linux 6.1.
const SOCKET_BUFFER_BYTES: u64 = 208 * 1024;
/// The lowest bound. With 128 KiB, a full budget, 50 backlogged consumers and as many waiting
/// producers exceed 64 MiB.
const SMALL_SOCKET_BUFFER_BYTES: u64 = 88 * 1024;
/// Up to this limit, the bound grows with the memory that the program leaves, so a higher limit
/// never holds fewer connections.
const SIDECAR_BYTES: u64 = 128 * MIB;
/// The memory of a backlogged connection besides its receive buffer: its send buffer, and the bytes
/// in transit between the two.
const BACKLOGGED_EXTRA_BYTES: u64 = 224 * 1024;

/// The maximum size of the receive buffer of a connection with a wide slot. It is the default
/// maximum of `net.ipv4.tcp_rmem` on Linux 6.1, and carries a default consumer's Fetch response for
/// four partitions in one round trip.
pub const WIDE_SOCKET_BYTES: u64 = 6 * MIB;
/// The amount of the memory limit that provides one wide slot, so that the slots take about a tenth
/// of the limit.
const LIMIT_PER_SLOT_BYTES: u64 = 64 * MIB;
/// The number of wide slots of a sidecar, whose consumer typically reads from three brokers.
const MIN_WIDE_SLOTS: u64 = 3;

/// The usual memory of a backlogged connection whose buffers the kernel sizes, as measured on Linux
/// 6.1. On Linux 7.3, the receive buffer can grow to 32 MiB.
const BACKLOGGED_SYSTEM_BYTES: u64 = 5 * MIB;

/// The container's limit when the process started. The pools are not resized, so this is the one in
/// effect.
static CONTAINER_BYTES: LazyLock<Option<u64>> = LazyLock::new(cgroup::limit_bytes);

/// Describes how many wide slots a memory limit provides, for messages that advise raising it.
pub fn describe_wide_slots() -> String {
    format!(
        "{MIN_WIDE_SLOTS} slots from {} on and one for each {}",
        size_text(SIDECAR_BYTES),
        size_text(LIMIT_PER_SLOT_BYTES)
    )
}

/// The `memory.socket_buffer` setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SocketBuffer {
    /// Bounded if there is a memory limit.
    Auto,
    /// Sized by the kernel.
    System,
    /// This many bytes.
    Bytes(u64),
}

/// The `memory.limit` setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemoryLimit {
    /// The limit of the process's cgroup, if it has one.
    Container,
    /// No limit.
    None,
    /// This many bytes.
    Bytes(u64),
}

/// The memory limits of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryPlan {
    /// The total for the process, if there is one.
    pub limit_bytes: Option<u64>,
    /// The memory for buffered requests and responses. A claim check uses as much again.
    pub budget_bytes: u64,
    /// The memory for decoders, idle buffers and admin responses. `None` if there is no limit.
    pub working_bytes: Option<u64>,
    /// The part of the limit that an explicit budget leaves unused.
    pub unused_bytes: u64,
    /// The sizes of the pools.
    pub pools: MemoryPools,
    /// The size of each socket's receive buffer. `None` leaves it to the kernel.
    pub socket_buffer_bytes: Option<u64>,
    /// The number of connections to brokers that may have a wide buffer. `None` unless `auto` has
    /// bounded the buffers.
    pub wide_slots: Option<u64>,
    /// The amount by which the limit is too low for the budget.
    missing_bytes: u64,
    is_container_limit: bool,
    is_derived: bool,
    has_claim_check: bool,
}

impl Config {
    /// Returns the memory limits for this configuration in the current process's container.
    pub fn memory_plan(&self) -> MemoryPlan {
        MemoryPlan::new(self, || *CONTAINER_BYTES)
    }

    /// Returns whether `memory_budget_bytes` applies whatever the limit is.
    pub(crate) const fn has_explicit_budget(&self) -> bool {
        self.is_memory_budget_set || self.memory_budget_bytes != defaults::MEMORY_BUDGET_BYTES
    }
}

impl MemoryPlan {
    fn new(config: &Config, container_bytes: impl FnOnce() -> Option<u64>) -> Self {
        let limit_bytes = match config.memory_limit {
            MemoryLimit::Container => container_bytes(),
            MemoryLimit::None => None,
            MemoryLimit::Bytes(bytes) => Some(bytes),
        };
        let frame_bytes = config.listener.frame_bytes.into();
        let mut plan = Self {
            pools: MemoryPools::without_limit(config.memory_budget_bytes, frame_bytes),
            socket_buffer_bytes: match config.socket_buffer {
                SocketBuffer::Auto => limit_bytes.map(|bytes| {
                    const SIDECAR_FREE_BYTES: u64 = SIDECAR_BYTES - PROGRAM_BYTES;
                    let free_bytes = bytes.saturating_sub(PROGRAM_BYTES);
                    let share_bytes =
                        free_bytes.saturating_mul(SOCKET_BUFFER_BYTES) / SIDECAR_FREE_BYTES;
                    share_bytes.clamp(SMALL_SOCKET_BUFFER_BYTES, SOCKET_BUFFER_BYTES)
                }),
                SocketBuffer::System => None,
                SocketBuffer::Bytes(bytes) => Some(bytes),
            },
            wide_slots: match config.socket_buffer {
                SocketBuffer::Auto => limit_bytes.map(|bytes| match bytes {
                    ..SIDECAR_BYTES => 0,
                    _ => (bytes / LIMIT_PER_SLOT_BYTES).max(MIN_WIDE_SLOTS),
                }),
                SocketBuffer::System | SocketBuffer::Bytes(_) => None,
            },
            limit_bytes,
            budget_bytes: config.memory_budget_bytes,
            working_bytes: None,
            unused_bytes: 0,
            missing_bytes: 0,
            is_container_limit: config.memory_limit == MemoryLimit::Container,
            is_derived: !config.has_explicit_budget(),
            has_claim_check: config.claim_check.is_some(),
        };
        let Some(limit_bytes) = limit_bytes else {
            return plan;
        };
        let ((fixed_bytes, fortieths), program_bytes, pools) = match config.claim_check {
            Some(_) => (CLAIM_CHECK_OVERHEAD, CLAIM_CHECK_PROGRAM_BYTES, 2),
            None => (OVERHEAD, PROGRAM_BYTES, 1),
        };
        let mut overhead_bytes =
            fixed_bytes.saturating_add((limit_bytes / 40).saturating_mul(fortieths));
        if plan.is_derived {
            let pool_bytes = limit_bytes
                .saturating_sub(overhead_bytes)
                .checked_div(pools);
            let whole_mib = pool_bytes.unwrap_or(0) / MIB;
            plan.budget_bytes = whole_mib.saturating_mul(MIB).max(MIN_BUDGET_BYTES);
        } else {
            overhead_bytes = overhead_bytes.min(SUFFICIENT_OVERHEAD_BYTES);
        }
        let needed_bytes = overhead_bytes.saturating_add(plan.budget_bytes.saturating_mul(pools));
        plan.working_bytes = Some(overhead_bytes.saturating_sub(program_bytes));
        plan.unused_bytes = limit_bytes.saturating_sub(needed_bytes);
        plan.missing_bytes = needed_bytes.saturating_sub(limit_bytes);
        // Of the working memory, two eighths go to the pools and three to the decoder threads,
        // which leave one to the idle buffers of a claim check. The workers' decoders, their read
        // buffers and admin responses get an eighth each.
        let eighth = plan.working_bytes.unwrap_or(0) / 8;
        let decoder_eighths = if config.claim_check.is_some() { 2 } else { 3 };
        plan.pools = MemoryPools::new(plan.budget_bytes, frame_bytes, eighth.saturating_mul(2))
            .limited(
                eighth.saturating_mul(decoder_eighths),
                plan.unused_bytes,
                config.claim_check.is_some(),
            );
        plan
    }

    /// Returns the number of consumer connections whose sockets fit into the limit, if there is
    /// one. It is only an estimate if the kernel sizes the buffers.
    pub fn max_consumers(&self) -> Option<u64> {
        self.max_consumers_with(0)
    }

    /// Like [`MemoryPlan::max_consumers`], if this many of the connections have a wide slot.
    pub fn max_consumers_with(&self, wide: u64) -> Option<u64> {
        self.limit_bytes?;
        // Linux doubles the size of a receive buffer.
        let backlogged_bytes = self
            .socket_buffer_bytes
            .map_or(BACKLOGGED_SYSTEM_BYTES, |bytes| {
                bytes
                    .saturating_mul(2)
                    .saturating_add(BACKLOGGED_EXTRA_BYTES)
            });
        let wide_bytes = wide.saturating_mul(WIDE_SOCKET_BYTES + BACKLOGGED_EXTRA_BYTES);
        let narrow = self
            .pools
            .total_bytes()
            .saturating_sub(wide_bytes)
            .checked_div(backlogged_bytes)?;
        Some(narrow.saturating_add(wide))
    }

    /// Describes the limit and the budget in one line.
    pub fn summary(&self) -> String {
        let budget = size_text(self.budget_bytes);
        match self.limit_text() {
            Some(limit) => format!("{limit}, with a budget of {budget}"),
            None => format!("no limit, with a budget of {budget}"),
        }
    }

    /// Returns a warning if the process can exceed its limit.
    pub fn warning(&self) -> Option<String> {
        if self.missing_bytes == 0 {
            return None;
        }
        let limit = self.limit_text()?;
        Some(if self.is_derived {
            let advised = if self.has_claim_check {
                "128MiB with a claim check"
            } else {
                "64MiB"
            };
            format!(
                "the memory limit of {limit} is too low, so the process can be killed under load: allow at least {advised}"
            )
        } else {
            format!(
                "memory.budget ({}) does not fit into the memory limit of {limit}, so the process can be killed under \
                 load: remove memory.budget to derive it from the limit",
                size_text(self.budget_bytes)
            )
        })
    }

    /// Returns a warning if a few sockets can fill the limit.
    pub(crate) fn socket_warning(&self) -> Option<String> {
        let is_low = self.limit_bytes? < LOW_LIMIT_BYTES;
        if !is_low || self.socket_buffer_bytes.is_some() {
            return None;
        }
        let limit = self.limit_text()?;
        Some(format!(
            "memory.socket_buffer is `system`, so each consumer that stops reading can hold 5 to 32 MiB of the memory \
             limit of {limit}, depending on the kernel, and the process can be killed: remove the setting, or set a \
             size such as 1MiB for a distant broker"
        ))
    }

    /// Returns a warning if the container's limit is no longer the one that the pools were sized
    /// for.
    pub fn resize_warning(&self) -> Option<String> {
        self.warning_for(self.is_container_limit.then(cgroup::limit_bytes)?)
    }

    fn warning_for(&self, container_bytes: Option<u64>) -> Option<String> {
        let text = |bytes: Option<u64>| bytes.map_or_else(|| "none".to_owned(), size_text);
        (container_bytes != self.limit_bytes).then(|| {
            format!(
                "the container's memory limit has changed from {} to {}: restart sizegate to \
                 apply it",
                text(self.limit_bytes),
                text(container_bytes)
            )
        })
    }

    fn limit_text(&self) -> Option<String> {
        let origin = if self.is_container_limit {
            "the container's limit"
        } else {
            "memory.limit"
        };
        Some(format!("{} ({origin})", size_text(self.limit_bytes?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLAIM_CHECK: &str = "claim_check: {store: 'file:///claims', retention: 30d, \
                               keys: [{id: k, secret: '0123456789abcdef0123456789abcdef'}]}\n";

    fn plan(yaml: &str, container_mib: Option<u64>) -> MemoryPlan {
        let yaml = format!("cluster: {{bootstrap_servers: ['localhost:9092']}}\n{yaml}");
        let file = tempfile::NamedTempFile::with_suffix(".yaml").unwrap();
        std::fs::write(&file, yaml).unwrap();
        let (overrides, env) = Default::default();
        let config = crate::load(Some(file.path()), &overrides, &env, |_, key| {
            Some(key.to_owned())
        })
        .unwrap();
        MemoryPlan::new(&config, || container_mib.map(|mib| mib * MIB))
    }

    #[test]
    fn the_budget_keeps_its_default_without_a_limit() {
        for plan in [plan("", None), plan("memory: {limit: none}", Some(64))] {
            assert_eq!((plan.limit_bytes, plan.budget_bytes), (None, 512 * MIB));
            assert_eq!(plan.warning(), None);
        }
    }

    #[test]
    fn socket_buffers_are_bounded_under_every_limit_unless_the_setting_overrides_that() {
        for (setting, limit_mib, expected) in [
            ("auto", Some(64), Some(90_112)),
            ("auto", Some(104), Some(159_744)),
            ("auto", Some(128), Some(212_992)),
            ("auto", Some(768), Some(212_992)),
            ("auto", Some(65_536), Some(212_992)),
            ("auto", None, None),
            ("system", Some(64), None),
            ("200KiB", None, Some(204_800)),
        ] {
            let plan = plan(&format!("memory: {{socket_buffer: {setting}}}"), limit_mib);
            assert_eq!(
                plan.socket_buffer_bytes, expected,
                "{setting} {limit_mib:?}"
            );
        }
    }

    #[test]
    fn only_auto_under_a_limit_has_wide_slots() {
        for (setting, limit_mib, expected) in [
            ("auto", Some(127), Some(0)),
            ("auto", Some(128), Some(3)),
            ("auto", Some(255), Some(3)),
            ("auto", Some(256), Some(4)),
            ("auto", Some(768), Some(12)),
            ("auto", None, None),
            ("system", Some(768), None),
            ("208KiB", Some(768), None),
        ] {
            let plan = plan(&format!("memory: {{socket_buffer: {setting}}}"), limit_mib);
            assert_eq!(plan.wide_slots, expected, "{setting} {limit_mib:?}");
        }
    }

    #[test]
    fn the_description_of_wide_slots_names_both_sizes() {
        assert_eq!(
            describe_wide_slots(),
            "3 slots from 128MiB on and one for each 64MiB"
        );
    }

    #[test]
    fn more_memory_never_serves_fewer_consumers() {
        for yaml in ["", CLAIM_CHECK] {
            let limits_mib = (64..1300)
                .step_by(4)
                .filter(|mib| yaml.is_empty() || *mib >= 128);
            let consumers = Vec::from_iter(
                limits_mib.map(|mib| plan(yaml, Some(mib)).max_consumers().unwrap()),
            );
            assert!(consumers.is_sorted(), "{consumers:?}");
        }
    }

    #[test]
    fn unbounded_socket_buffers_cause_a_warning_below_256_mib() {
        let warning = |setting: &str, limit_mib| {
            plan(&format!("memory: {{socket_buffer: {setting}}}"), limit_mib).socket_warning()
        };
        let text = warning("system", Some(255)).unwrap();
        assert!(text.contains("255MiB (the container's limit)"), "{text}");
        assert!(text.contains("such as 1MiB"), "{text}");
        assert_eq!(warning("1MiB", Some(255)), None);
        assert_eq!(warning("auto", Some(255)), None);
        assert_eq!(warning("system", Some(256)), None);
        assert_eq!(warning("system", None), None);
    }

    #[test]
    fn the_pools_leave_room_for_the_program_within_every_limit() {
        for limit_mib in [64, 65, 96, 128, 256, 768, 1280, 16_384] {
            let pools = plan("", Some(limit_mib)).pools;
            let sum = pools.ordinary_bytes
                + pools.max_buffered_bytes
                + pools.backlog_bytes
                + pools.decoder_bytes;
            assert!(sum + 32 * MIB <= limit_mib * MIB, "{pools:?}");
        }
    }

    #[test]
    fn a_resized_container_causes_a_warning() {
        let plan = plan("", Some(256));
        assert_eq!(plan.warning_for(Some(256 * MIB)), None);
        let warning = plan.warning_for(Some(64 * MIB)).unwrap();
        assert!(warning.contains("from 256MiB to 64MiB"), "{warning}");
    }

    #[test]
    fn the_setting_overrides_the_container_limit() {
        let plan = plan("memory: {limit: 64MiB}", Some(4096));
        assert_eq!(
            plan.summary(),
            "64MiB (memory.limit), with a budget of 12MiB"
        );
    }

    #[test]
    fn the_container_sizes_of_release_0_2_0_keep_their_budgets() {
        for (claim_check, limit_mib, budget_mib) in [
            ("", 256, 128),
            ("", 768, 512),
            ("", 4352, 4096),
            (CLAIM_CHECK, 1280, 512),
            (CLAIM_CHECK, 512, 128),
        ] {
            let explicit = format!("{claim_check}memory: {{budget: {budget_mib}MiB}}");
            let explicit = plan(&explicit, Some(limit_mib));
            assert_eq!(explicit.budget_bytes, budget_mib * MIB);
            assert_eq!(explicit.warning(), None, "{limit_mib}");
            let derived = plan(claim_check, Some(limit_mib));
            assert!(
                derived.budget_bytes >= budget_mib.min(512) * MIB,
                "{derived:?}"
            );
        }
    }

    #[test]
    fn removing_a_budget_that_cannot_fit_ends_the_warning() {
        let warning = plan("memory: {budget: 512MiB}", Some(256))
            .warning()
            .unwrap();
        assert!(
            warning.contains("256MiB (the container's limit)"),
            "{warning}"
        );
        assert!(warning.contains("remove memory.budget"), "{warning}");
        assert_eq!(plan("", Some(256)).warning(), None);
    }

    #[test]
    fn the_advised_minimum_ends_the_warning_about_a_low_limit() {
        for (yaml, advised_mib) in [("", 64), (CLAIM_CHECK, 128)] {
            let warning = plan(yaml, Some(advised_mib / 2)).warning().unwrap();
            assert!(warning.contains(&format!(" {advised_mib}MiB")), "{warning}");
            assert_eq!(plan(yaml, Some(advised_mib)).warning(), None);
        }
    }
}
