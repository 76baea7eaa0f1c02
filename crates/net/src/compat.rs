//! The names that methods had in earlier releases. See `src/compat.rs` in the root package.

use std::io;

use sizegate_config::HostPort;

use crate::loop_detection::LoopProbe;
use crate::{Connector, SelfConnectionGuard, Stream};

#[doc(hidden)]
impl SelfConnectionGuard {
    #[deprecated(note = "renamed to `next_probe`")]
    pub fn next_call(&self) -> LoopProbe {
        self.next_probe()
    }

    #[deprecated(note = "renamed to `is_own_probe`")]
    pub fn is_own_call(&self, client_id: &str) -> bool {
        self.is_own_probe(client_id)
    }

    #[deprecated(note = "renamed to `has_looped_back`")]
    pub fn came_back(&self, probe: LoopProbe) -> bool {
        self.has_looped_back(probe)
    }
}

#[doc(hidden)]
impl Connector {
    #[deprecated(note = "renamed to `connect_ignoring_loops`")]
    pub async fn connect_even_in_a_loop(&self, to: &HostPort) -> io::Result<Stream> {
        self.connect_ignoring_loops(to).await
    }
}

#[doc(hidden)]
impl Stream {
    #[deprecated(
        note = "set the size before the handshake, with `listen` or `Connector::with_socket_buffer`"
    )]
    pub fn limit_buffers(&self, bytes: u64) {
        if let Some(tcp) = crate::tcp::kernel(self.tcp()) {
            crate::socket_buffers::limit(&tcp.into(), bytes);
        }
    }
}
