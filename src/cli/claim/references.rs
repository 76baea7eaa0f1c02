//! Collects the objects that tickets reference, for `orphans` and `gc`.
//!
//! Invariant: any value that contains an object's key protects that object, whatever store address precedes the key,
//! whoever signed it and whether or not its transaction was committed. Only the digests of keys are held.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use memchr::memmem::Finder;
use sizegate_cluster::{Cluster, ReadError, TopicSelection};
use sizegate_policy::findings::{Commands, Comparison};
use sizegate_protocol::batch::RecordParts;
use sizegate_protocol::codec::Decoders;
use sizegate_protocol::text::{counted, grouped};
use sizegate_store::ObjectInfo;
use sizegate_ticket::{Digest, Namespace, OpenBatch, OpenBatchError, Ticket, prefix_of};

use super::doubt::Doubt;
use super::progress::ProgressLine;
use super::sources::{Selection, Sources};
use super::tickets::{MAX_DECODED_BATCH_BYTES, mark_of};
use super::{ClaimContext, cluster_namespace, read_error};

/// An upper bound on the length of an object key, which consists of a cluster id, a topic name, a date and a digest.
const MAX_KEY_BYTES: usize = 1024;

/// The references read from a cluster, before its objects are listed.
pub(super) struct References {
    /// The topics whose tickets were read.
    pub topics: BTreeSet<String>,
    /// The topics that the cluster lists.
    pub known: Vec<Arc<str>>,
    /// The cluster's namespace in the store.
    pub namespace: Namespace,
    /// The referenced object keys.
    pub tickets: ReferencedKeys,
    /// The prefixes of the topics for whose objects every possible holder was read.
    covered: BTreeSet<String>,
    /// Offloaded topics that show large values and no ticket, by prefix.
    without_tickets: BTreeMap<String, String>,
    doubts: Vec<Doubt>,
}

impl References {
    /// Reads the tickets of every topic that may hold some.
    pub(super) async fn read(
        selection: Selection<'_>,
        context: &ClaimContext<'_>,
        cluster: &Cluster,
        commands: &Commands,
        progress: &mut ProgressLine,
    ) -> Result<Self, String> {
        let facts = cluster.survey(TopicSelection::All(&[]), commands).await;
        let facts = facts.map_err(|error| format!("the cluster could not be read: {error}"))?;
        let comparison = Comparison::new(context.config, &facts)?;
        let namespace = cluster_namespace(&context.claim.store.to_string(), cluster).await?;
        let sources = Sources::find(selection, &comparison, &namespace, context, cluster).await?;
        let mut read = Self {
            topics: BTreeSet::new(),
            known: facts
                .topics
                .iter()
                .map(|topic| Arc::clone(&topic.name))
                .collect(),
            covered: sources
                .owners
                .union(&sources.deleted)
                .map(|topic| namespace.prefix(topic))
                .collect(),
            namespace,
            tickets: ReferencedKeys::default(),
            without_tickets: BTreeMap::new(),
            doubts: sources.doubts,
        };
        if read.covered.is_empty() && read.doubts.is_empty() {
            return Err(
                "no topic to read tickets from; pass a topic as an argument, or configure an offload rule"
                    .to_owned(),
            );
        }
        for topic in sources.read {
            let mut scan = TopicScan::new(&topic, &read.namespace, context);
            let scanned = scan.read(cluster, &mut read.tickets, progress).await;
            scanned.map_err(|error| read_error(&error, commands))?;
            let offload = comparison.policy.may_offload(&topic);
            if !scan.has_references
                && offload.is_some_and(|offload| scan.largest_value_bytes > offload.above_bytes)
            {
                read.without_tickets
                    .insert(read.namespace.prefix(&topic), topic.clone());
            }
            read.doubts.extend(scan.foreign_store);
            read.topics.insert(topic);
        }
        Ok(read)
    }

    /// Returns whether every topic that may reference the object with this key was read.
    pub(super) fn covers(&self, key: &str) -> bool {
        self.covered.contains(prefix_of(key))
    }

    /// Lists the objects of these topics, or of all topics if none is given, leaving out markers and trial objects.
    /// Returns every reason why an object without a known ticket may still be needed.
    pub(super) async fn list(
        &self,
        topics: &[String],
        context: &ClaimContext<'_>,
        mut note: impl FnMut(ObjectInfo),
    ) -> Result<Vec<Doubt>, String> {
        let store_error = |failure| format!("object store error: {failure}");
        let prefixes: BTreeSet<String> = match topics {
            [] => BTreeSet::from([self.namespace.root()]),
            topics => topics
                .iter()
                .map(|topic| self.namespace.prefix(topic))
                .collect(),
        };
        let mut doubts = self.doubts.clone();
        let mut without_tickets = self.without_tickets.clone();
        let mut is_empty = true;
        for prefix in prefixes {
            let listed = context.store.list(&prefix, |object| {
                if Namespace::is_trial(&object.key) {
                    return;
                }
                is_empty = false;
                if !Namespace::is_marker(&object.key) {
                    doubts.extend(
                        without_tickets
                            .remove(prefix_of(&object.key))
                            .map(Doubt::NoTickets),
                    );
                    note(object);
                }
            });
            listed.await.map_err(store_error)?;
        }
        if is_empty && !topics.is_empty() {
            let others = context.store.ticket_topics(&self.namespace).await;
            is_empty = others.map_err(store_error)?.is_empty();
        }
        if is_empty {
            doubts.push(Doubt::EmptyStore {
                store: context.claim.store.to_string(),
                cluster: self.namespace.cluster().to_owned(),
            });
        }
        Ok(doubts)
    }
}

/// A map from key prefixes to topic names.
pub(super) struct TopicNames(BTreeMap<String, String>);

impl TopicNames {
    pub(super) fn new<'a>(namespace: &Namespace, topics: impl Iterator<Item = &'a str>) -> Self {
        Self(
            topics
                .map(|topic| (namespace.prefix(topic), topic.to_owned()))
                .collect(),
        )
    }

    /// Returns the topic of an object key, if the topic exists.
    fn known(&self, key: &str) -> Option<&str> {
        self.0.get(prefix_of(key)).map(String::as_str)
    }

    /// Returns the topic of an object key for display. For a deleted topic, uses the topic's segment of the key.
    pub(super) fn topic_of(&self, key: &str) -> String {
        self.known(key).map_or_else(
            || {
                let part = prefix_of(key).split('/').nth(1).unwrap_or_default();
                format!("{part} (no such topic)")
            },
            str::to_owned,
        )
    }
}

/// The first half of a key's digest, which is enough to tell keys apart. Nothing else of a ticket is kept.
type KeyHash = [u8; 16];

fn hash(key: &[u8]) -> KeyHash {
    let Digest(digest) = Digest::of(key);
    let mut half = KeyHash::default();
    half.iter_mut()
        .zip(digest)
        .for_each(|(to, from)| *to = from);
    half
}

/// The set of referenced object keys.
#[derive(Default)]
pub(super) struct ReferencedKeys {
    hashes: HashSet<KeyHash>,
    /// The number of batches that could not be opened, and whose references are therefore unknown.
    pub unreadable_batches: u64,
}

impl ReferencedKeys {
    /// Returns whether a ticket references the object with this key.
    pub(super) fn contains(&self, key: &str) -> bool {
        self.hashes.contains(&hash(key.as_bytes()))
    }
}

/// The search of one topic for object keys.
struct TopicScan<'a> {
    topic: &'a str,
    namespace: &'a Namespace,
    context: &'a ClaimContext<'a>,
    /// Finds the start of every key of this cluster.
    root: Finder<'static>,
    has_references: bool,
    largest_value_bytes: u64,
    foreign_store: Option<Doubt>,
}

impl<'a> TopicScan<'a> {
    fn new(topic: &'a str, namespace: &'a Namespace, context: &'a ClaimContext<'a>) -> Self {
        Self {
            topic,
            namespace,
            context,
            root: Finder::new(&namespace.root()).into_owned(),
            has_references: false,
            largest_value_bytes: 0,
            foreign_store: None,
        }
    }

    /// Reads each partition up to the end offset that it has when its scan starts.
    async fn read(
        &mut self,
        cluster: &Cluster,
        tickets: &mut ReferencedKeys,
        progress: &mut ProgressLine,
    ) -> Result<(), ReadError> {
        let topic = self.topic;
        let mut reader = cluster.reader(topic).await?;
        if reader.partitions().is_empty() {
            return Err(ReadError::Stuck {
                place: topic.to_owned(),
                why: "the broker lists no partitions for the topic".to_owned(),
            });
        }
        let mut decoders = Decoders::new();
        for partition in reader.partitions() {
            let (from, end) = reader.start_and_end(partition).await?;
            let mut batches = reader.batches(partition, from, end);
            while let Some(batch) = batches.next().await? {
                match OpenBatch::open(&batch.bytes, MAX_DECODED_BATCH_BYTES, &mut decoders) {
                    Ok(open) => open
                        .parts()
                        .for_each(|(_, parts)| self.note(&open, &parts, tickets)),
                    Err(OpenBatchError::Control | OpenBatchError::NoRecords) => {}
                    Err(_) => {
                        tickets.unreadable_batches = tickets.unreadable_batches.saturating_add(1)
                    }
                }
                let (at, count) = (batch.last_offset, tickets.hashes.len());
                progress.update(|| {
                    format!(
                        "{topic}-{partition}: offset {} of {}, {}",
                        grouped(at.unsigned_abs()),
                        grouped(end.unsigned_abs()),
                        counted(count as u64, "ticket")
                    )
                });
            }
        }
        Ok(())
    }

    fn note(&mut self, batch: &OpenBatch, parts: &RecordParts, tickets: &mut ReferencedKeys) {
        let Some(value) = parts
            .value
            .clone()
            .and_then(|range| batch.records().get(range))
        else {
            return;
        };
        self.largest_value_bytes = self.largest_value_bytes.max(value.len() as u64);
        // Searching the bytes also finds tickets of later versions and tickets inside a dead letter's envelope.
        // Parsing also finds those that were written again with escaped slashes.
        let ticket = Ticket::from_json(value).ok();
        let text = ticket
            .as_ref()
            .map_or(value, |ticket| ticket.uri.as_bytes());
        for key in keys_in(text, &self.root) {
            self.has_references = true;
            tickets.hashes.insert(hash(key));
        }
        if let Some(ticket) = ticket.filter(|_| self.foreign_store.is_none()) {
            self.foreign_store = self.foreign_store(&ticket, mark_of(batch, parts));
        }
    }

    /// Reports a genuine ticket with another store's address. Unsigned ones do not count, or any producer could stop `gc`.
    fn foreign_store(&self, ticket: &Ticket, mark: Option<&[u8]>) -> Option<Doubt> {
        let root = self.namespace.root();
        if self
            .namespace
            .key_of(&ticket.uri)
            .is_some_and(|key| key.starts_with(&root))
        {
            return None;
        }
        let (theirs, _) = ticket
            .uri
            .rsplit_once(&format!("/{}", self.namespace.prefix(self.topic)))?;
        let keys = &self.context.keys;
        keys.verify(self.namespace.cluster(), self.topic, ticket, mark?)
            .ok()?;
        Some(Doubt::ForeignStore {
            topic: self.topic.to_owned(),
            theirs: theirs.to_owned(),
            ours: self.context.claim.store.to_string(),
        })
    }
}

/// Returns every run of key characters that starts with the cluster's root.
fn keys_in<'a>(text: &'a [u8], root: &'a Finder<'_>) -> impl Iterator<Item = &'a [u8]> {
    let is_key_byte = |byte: &u8| byte.is_ascii_alphanumeric() || b"._-=/".contains(byte);
    root.find_iter(text).filter_map(move |start| {
        let rest = text.get(start..)?;
        rest.get(
            ..rest
                .iter()
                .take(MAX_KEY_BYTES)
                .take_while(|byte| is_key_byte(byte))
                .count(),
        )
    })
}
