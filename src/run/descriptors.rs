//! Raises the limit on open files, and divides it so that clients cannot take the descriptors of
//! the admin server.

/// The descriptors reserved for the admin server (64 connections), the control plane, the object
/// store, reloads and the runtimes.
const RESERVED: usize = 192;
/// Each worker's runtime has an epoll instance, a copy of it, a waker and a signal pipe.
const PER_WORKER: usize = 4;
/// One for the client and one for its broker.
const PER_CONNECTION: usize = 2;
/// The two ends of a pipe.
const PER_PIPE: usize = 2;
/// Pipes get one in this many of the descriptors that are not reserved. Without a pipe, bytes are
/// copied.
const PIPE_SHARE: usize = 8;

/// The number of connections and pipes that fit within a limit.
#[derive(Debug, PartialEq, Eq)]
struct Allowance {
    connections: usize,
    pipes: usize,
}

impl Allowance {
    fn within(limit: usize, listeners: usize, workers: usize) -> Self {
        // A very low limit still serves some clients.
        let reserved = RESERVED.min(limit / 2).saturating_add(listeners);
        let reserved = reserved.saturating_add(workers.saturating_mul(PER_WORKER));
        let free = limit.saturating_sub(reserved);
        let for_pipes = free / PIPE_SHARE;
        Self {
            connections: (free.saturating_sub(for_pipes) / PER_CONNECTION).max(1),
            pipes: for_pipes / PER_PIPE,
        }
    }
}

/// Returns how many of `max_connections` fit within `limit`, and limits pipes to their share. A
/// shortfall is a warning only if `max_connections` was configured, because the default exceeds the
/// limit of many machines.
pub(super) fn fit_connections(
    limit: Option<usize>,
    max_connections: usize,
    is_configured: bool,
    listeners: usize,
    workers: usize,
) -> usize {
    let Some(limit) = limit else {
        return max_connections;
    };
    let allowance = Allowance::within(limit, listeners, workers);
    sizegate_net::limit_pipes(allowance.pipes);
    if allowance.connections < max_connections && is_configured {
        tracing::warn!(
            open_files = limit,
            max_connections,
            effective_max_connections = allowance.connections,
            "the limit on open files is too low for listener.max_connections, so fewer connections are accepted; \
             raise the hard limit (ulimit -Hn, or LimitNOFILE in systemd)"
        );
    } else if allowance.connections < max_connections {
        tracing::info!(
            open_files = limit,
            max_connections,
            effective_max_connections = allowance.connections,
            "the limit on open files determines the maximum number of connections"
        );
    }
    allowance.connections.min(max_connections)
}

/// Raises the soft limit on open files to the hard limit. Returns the resulting limit, or `None` if
/// it is unlimited.
pub(crate) fn raise_limit() -> Option<usize> {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

    let before = getrlimit(Resource::Nofile);
    let target = highest_soft_limit(before.current, before.maximum);
    if before.current != target {
        let raised = Rlimit {
            current: target,
            ..before
        };
        match setrlimit(Resource::Nofile, raised) {
            Ok(()) => tracing::info!(
                from = before.current,
                to = raised.current,
                "raised the limit on open files"
            ),
            Err(error) => {
                tracing::warn!(%error, "the limit on open files could not be raised")
            }
        }
    }
    usize::try_from(getrlimit(Resource::Nofile).current?).ok()
}

/// Returns the highest soft limit that can be requested. `None` means unlimited.
fn highest_soft_limit(soft: Option<u64>, hard: Option<u64>) -> Option<u64> {
    /// `OPEN_MAX` in `<sys/syslimits.h>`. macOS usually has no hard limit, but may reject a soft
    /// limit above this value.
    const MACOS_OPEN_MAX: u64 = 10_240;

    if cfg!(target_os = "macos") {
        let allowed = hard.unwrap_or(u64::MAX).min(MACOS_OPEN_MAX);
        soft.map(|soft| soft.max(allowed))
    } else {
        hard
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_and_pipes_leave_the_reserved_file_descriptors_free() {
        for limit in [512, 1024, 4096, 65_536, 1 << 30] {
            let Allowance { connections, pipes } = Allowance::within(limit, 11, 2);
            let used = 2 * connections + 2 * pipes + 11 + 8;
            assert!((192..196).contains(&(limit - used)), "{limit}: {used}");
        }
    }

    #[test]
    fn a_tiny_limit_still_allows_a_connection() {
        assert_eq!(
            Allowance::within(16, 11, 2),
            Allowance {
                connections: 1,
                pipes: 0
            }
        );
    }
}
