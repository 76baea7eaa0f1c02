//! The names that methods had in earlier releases. See `src/compat.rs` in the root package.

use std::time::Duration;

use crate::{Cluster, Lookup, TopicName, TopicReader};

#[doc(hidden)]
impl Cluster {
    #[deprecated(note = "renamed to `recheck_topic`")]
    pub async fn look_again(
        &self,
        topic: TopicName<'_>,
        node_id: Option<i32>,
        max_age: Duration,
    ) -> Lookup {
        self.recheck_topic(topic, node_id, max_age).await
    }

    #[deprecated(note = "renamed to `min_frame_limit`")]
    pub fn least_frame_limit(&self) -> u64 {
        self.min_frame_limit()
    }
}

#[doc(hidden)]
impl TopicReader {
    #[deprecated(note = "renamed to `stall_timeout`")]
    pub fn patience(self, patience: Duration) -> Self {
        self.stall_timeout(patience)
    }
}
