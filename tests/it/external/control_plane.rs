//! A control plane for tests, without the rest of the proxy.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use sizegate_cluster::{Cluster, LimitsError, Lookup, Topic, TopicLimit};
use sizegate_test_support::eventually;
use tokio::runtime::Runtime;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::control_plane::{runtime, unpolled};

/// A guard against hanging.
pub const PATIENCE: Duration = Duration::from_secs(60);
const NOW: Duration = Duration::ZERO;

/// The control plane on a thread of its own, as in the product.
pub struct Running {
    pub cluster: Cluster,
    shutdown: CancellationToken,
    thread: Option<JoinHandle<()>>,
    /// Where this test asks from: another runtime, as sessions do.
    runtime: Runtime,
}

impl Running {
    pub fn start(bootstrap: &str, more: &[(&str, &str)]) -> Self {
        let cluster = unpolled(bootstrap, more);
        let shutdown = CancellationToken::new();
        let (running, until) = (cluster.clone(), shutdown.clone());
        let thread = std::thread::spawn(move || runtime().block_on(running.run(until)));
        Self {
            cluster,
            shutdown,
            thread: Some(thread),
            runtime: runtime(),
        }
    }

    /// Waits for the first refresh.
    pub fn up(self) -> Self {
        eventually(PATIENCE, "the control plane is up", || {
            self.cluster.status().is_up.then_some(())
        });
        self
    }

    /// Waits as a session would, on another runtime than the control plane's.
    pub fn wait<T>(&self, what: impl Future<Output = T>) -> T {
        self.runtime.block_on(what)
    }

    /// The first error that is not a cold broker's slow handshake.
    pub fn error(&self) -> String {
        eventually(PATIENCE, "an error", || {
            let error = self.cluster.status().error;
            error.filter(|error| !error.ends_with("timed out"))
        })
    }

    pub fn look_up(&self, name: &str) -> Lookup {
        answered(|| self.wait(self.cluster.find_topic(name)))
    }

    pub fn look_up_id(&self, id: Uuid) -> Lookup {
        answered(|| self.wait(self.cluster.find_topic_by_id(id)))
    }

    pub fn find(&self, name: &str) -> Arc<Topic> {
        match self.look_up(name) {
            Lookup::Found(topic) => topic,
            other => panic!("{name}: {other:?}"),
        }
    }

    /// Reads the limits now, from this broker; again where it did not answer in time.
    pub fn read(&self, topic: &Arc<Topic>, node_id: i32) -> Result<TopicLimit, LimitsError> {
        eventually(PATIENCE, "the broker answers", || {
            let read = self.read_once(topic, node_id);
            (read != Err(LimitsError::Unreachable)).then_some(read)
        })
    }

    pub fn read_once(&self, topic: &Arc<Topic>, node_id: i32) -> Result<TopicLimit, LimitsError> {
        self.runtime
            .block_on(self.cluster.read_limits(topic, Some(node_id), NOW))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.shutdown.cancel();
        if let Some(thread) = self.thread.take() {
            thread.join().unwrap();
        }
    }
}

/// A question has 5 s, and a busy broker may take longer.
fn answered(look_up: impl Fn() -> Lookup) -> Lookup {
    eventually(PATIENCE, "the broker answers", || {
        Some(look_up()).filter(|found| !matches!(found, Lookup::Unreachable))
    })
}
