//! Runs a broker with Kafka's tiered storage, whose remote store is a folder
//! (`tests/clients/java/host/FolderStorage.java`).

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use super::{Kafka, KafkaOptions};
use crate::process::new_dir;
use crate::{HANG_TIMEOUT, LATEST_KAFKA, Topic, admin, eventually};

/// A single broker and its remote store.
pub struct TieredKafka {
    pub kafka: Kafka,
    folder: PathBuf,
}

impl TieredKafka {
    /// Starts a broker that moves segments within seconds. Its limits on remote reads are Kafka's
    /// defaults, unless `options` changes them.
    pub fn start(mut options: KafkaOptions) -> Self {
        let folder = new_dir("remote-store");
        fs::write(folder.join("reads"), "0").unwrap();
        for (key, value) in [
            ("remote.log.storage.system.enable", "true"),
            ("remote.log.storage.manager.class.name", "FolderStorage"),
            ("rsm.config.folder", folder.to_str().unwrap()),
            ("remote.log.metadata.manager.listener.name", "PLAIN"),
            (
                "rlmm.config.remote.log.metadata.topic.replication.factor",
                "1",
            ),
            ("rlmm.config.remote.log.metadata.topic.min.isr", "1"),
            ("rlmm.config.remote.log.metadata.topic.num.partitions", "1"),
            ("remote.log.manager.task.interval.ms", "1000"),
            ("log.initial.task.delay.ms", "0"),
            ("log.retention.check.interval.ms", "500"),
        ] {
            options = options.property(key, value);
        }
        Self {
            kafka: Kafka::start(LATEST_KAFKA, options),
            folder,
        }
    }

    /// Creates a topic whose segments leave the broker's disk at once. Its records need current
    /// timestamps, or retention deletes them.
    pub fn topic(&self, name: &str, partitions: i32) -> Topic {
        let configs = [
            ("remote.storage.enable", "true"),
            ("local.retention.ms", "1"),
        ];
        self.kafka.create_topic(name, partitions, 1, &configs)
    }

    /// Waits until a topic's records are only in the remote store.
    pub fn wait_until_remote(&self, topic: &Topic, partitions: i32) {
        let address = self.kafka.bootstrap();
        for partition in 0..partitions {
            let end = self.kafka.latest_offset(&topic.name, partition);
            eventually(HANG_TIMEOUT, "no record is local", || {
                (admin::local_start_offset(&address, &topic.name, partition) == end).then_some(())
            });
        }
    }

    /// Makes each remote read succeed after this time.
    pub fn delay_reads(&self, delay: Duration) {
        self.set_reads(&delay.as_millis().to_string());
    }

    /// Makes each remote read fail.
    pub fn fail_reads(&self) {
        self.set_reads("fail");
    }

    /// Returns whether a remote read has failed because of [`Self::fail_reads`].
    pub fn has_failed_a_read(&self) -> bool {
        self.folder.join("failed").exists()
    }

    fn set_reads(&self, behaviour: &str) {
        let new = self.folder.join("reads.new");
        fs::write(&new, behaviour).unwrap();
        fs::rename(new, self.folder.join("reads")).unwrap();
    }
}

impl Drop for TieredKafka {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.folder);
    }
}
