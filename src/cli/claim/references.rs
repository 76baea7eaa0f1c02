//! Collects the objects that tickets reference, in this cluster and its mirrors, for `orphans` and
//! `gc`.
//!
//! Invariants:
//! * Any value that contains an object's key protects that object in both stores, whatever store
//!   address precedes the key, whoever signed it and whether or not its transaction was committed.
//!   Only the digests of keys are held.
//! * Mirrors are listed and read after this cluster. A ticket that a lagging mirror has yet to copy
//!   is still in this cluster, and one that was copied and then deleted here is already there. In
//!   the opposite order, both reads could miss it. A ticket that is in transit during both reads is
//!   found by the next run, while its object is in the trash.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use memchr::memmem::Finder;
use sizegate_advice::findings::Comparison;
use sizegate_cluster::{Cluster, ReadError, TopicSelection};
use sizegate_config::Mirror;
use sizegate_policy::commands::Commands;
use sizegate_protocol::count::Count as _;
use sizegate_store::ObjectInfo;
use sizegate_ticket::{Digest, Namespace, RejectionCause, StoreKind, prefix_of};

use super::doubt::Doubt;
use super::holders::{ClusterView, Issuers};
use super::mirrors::OpenMirror;
use super::progress::ProgressLine;
use super::sources::{Selection, Sources};
use super::topic_scan::{ScannedRecord, scan_topics};
use super::{ClaimContext, cluster_namespace, read_error, store_error};

/// The references read from a cluster and its mirrors, before its objects are listed.
pub(super) struct References {
    /// The topics of this cluster whose tickets were read.
    pub topics: BTreeSet<String>,
    /// The topics of mirrors whose tickets were read, by cluster id.
    pub mirror_topics: BTreeMap<String, BTreeSet<String>>,
    /// The topics that the cluster lists, and the hidden ones that may hold tickets.
    pub known: Vec<Arc<str>>,
    /// The cluster's keys, which are the same in both stores.
    pub namespace: Namespace,
    /// The referenced object keys.
    pub tickets: ReferencedKeys,
    /// The prefixes of the topics for whose objects every possible holder was read.
    covered: BTreeSet<String>,
    /// Offloaded topics that show large values and no ticket, by prefix.
    without_tickets: BTreeMap<String, String>,
    /// Whether a valid ticket names the reference store.
    uses_reference_store: bool,
    doubts: Vec<Doubt>,
}

/// The facts that one topic's records show.
#[derive(Default)]
struct Content {
    has_references: bool,
    largest_value_bytes: u64,
    /// The address in a valid ticket whose store is not configured.
    unknown_store: Option<String>,
}

impl References {
    /// Reads the tickets of every topic that may hold some, in this cluster and in `mirrors`.
    pub(super) async fn read(
        selection: Selection<'_>,
        mirrors: &[Mirror],
        context: &ClaimContext<'_>,
        cluster: &Cluster,
        commands: &Commands,
        progress: &mut ProgressLine,
    ) -> Result<Self, String> {
        let facts = cluster.survey(TopicSelection::All(&[]), commands).await;
        let facts = facts.map_err(|error| format!("the cluster could not be read: {error}"))?;
        let comparison = Comparison::new(context.config, &facts)?;
        let namespace = cluster_namespace(&context.claim.store.to_string(), cluster).await?;
        let id = namespace.cluster().to_owned();
        let view = context.view(&id, cluster, &comparison);
        let sources = Sources::find(selection, &view, &namespace, context).await?;
        let owners: BTreeSet<String> = sources.owners.union(&sources.deleted).cloned().collect();
        if owners.is_empty() && sources.doubts.is_empty() {
            return Err(
                "no topic to read tickets from; pass a topic as an argument, or configure an offload rule"
                    .to_owned(),
            );
        }
        let mut read = Self {
            topics: BTreeSet::new(),
            mirror_topics: BTreeMap::new(),
            known: facts
                .topics
                .iter()
                .map(|topic| Arc::clone(&topic.name))
                .chain(sources.unread.iter().map(|topic| topic.as_str().into()))
                .collect(),
            covered: BTreeSet::new(),
            namespace,
            tickets: ReferencedKeys::default(),
            without_tickets: BTreeMap::new(),
            uses_reference_store: false,
            doubts: sources.doubts,
        };
        let mut unread = sources.unread;
        unread.extend(read.read_own(&sources.read, context, &view, progress).await);
        let issuers = Issuers {
            cluster_id: &id,
            topics: &owners,
        };
        // A topic in `--also` may hold anyone's tickets.
        let mut is_any_complete = !selection.also.iter().any(|topic| unread.contains(topic));
        for mirror in mirrors {
            if let Err(why) = read.read_mirror(mirror, progress).await {
                read.doubts.push(Doubt::in_mirror(&mirror.cluster_id, why));
                is_any_complete = false;
            }
        }
        if is_any_complete {
            let doubted = view.issuers_in(issuers, &unread);
            let complete = owners.difference(&doubted);
            read.covered = complete.map(|topic| read.namespace.prefix(topic)).collect();
        }
        Ok(read)
    }

    /// Reads topics of this cluster. Returns those whose references are not all known.
    async fn read_own(
        &mut self,
        topics: &BTreeSet<String>,
        context: &ClaimContext<'_>,
        view: &ClusterView<'_>,
        progress: &mut ProgressLine,
    ) -> Vec<String> {
        let root = Finder::new(&self.namespace.root()).into_owned();
        let names = topics.iter().map(String::as_str);
        let contents = names.clone().map(|topic| (topic, Content::default()));
        let mut contents: HashMap<_, _> = contents.collect();
        let scanned = scan_topics(view.cluster, view.id, names, progress, |record| {
            let has_keys = self.tickets.add(record, &root);
            let Some(content) = contents.get_mut(record.topic) else {
                return;
            };
            content.has_references |= has_keys;
            content.largest_value_bytes =
                content.largest_value_bytes.max(record.value.len() as u64);
            if !has_keys || record.ticket.is_none() {
                return;
            }
            // Forged tickets do not count here, or any producer could stop `gc`.
            match context.verify(view.id, record.topic, record.batch, record.parts) {
                Some(Ok(verified)) => {
                    self.uses_reference_store |= verified.location.store == StoreKind::Reference;
                }
                Some(Err(rejection)) => {
                    if let RejectionCause::UnknownStore(address) = rejection.cause {
                        content.unknown_store.get_or_insert(address);
                    }
                }
                None => {}
            }
        });
        let mut incomplete = Vec::new();
        for (topic, scanned) in scanned.await {
            let content = contents.remove(topic).unwrap_or_default();
            if !self.conclude(topic, scanned, content, context, view.comparison) {
                incomplete.push(topic.to_owned());
            }
        }
        incomplete
    }

    /// Records the result of reading a topic of this cluster. Returns whether all of its references
    /// are known.
    fn conclude(
        &mut self,
        topic: &str,
        scanned: Result<u64, ReadError>,
        Content {
            has_references,
            largest_value_bytes,
            unknown_store,
        }: Content,
        context: &ClaimContext<'_>,
        comparison: &Comparison<'_>,
    ) -> bool {
        let unreadable = match scanned {
            Ok(unreadable) => unreadable,
            Err(error) => {
                self.doubts
                    .push(Doubt::Unreadable(read_error(&error, comparison.commands())));
                return false;
            }
        };
        self.tickets.unreadable_batches.increase_by(unreadable);
        let offload = comparison.policy.may_offload(topic);
        if !has_references
            && offload.is_some_and(|offload| largest_value_bytes > offload.above_bytes)
        {
            self.without_tickets
                .insert(self.namespace.prefix(topic), topic.to_owned());
        }
        let is_complete = unreadable == 0 && unknown_store.is_none();
        self.doubts
            .extend(unknown_store.map(|theirs| Doubt::ForeignStore {
                topic: topic.to_owned(),
                theirs,
                ours: context.claim.store.to_string(),
            }));
        self.topics.insert(topic.to_owned());
        is_complete
    }

    /// Reads every topic of a mirror, because its trust settings do not show where a mirroring tool
    /// has put tickets.
    async fn read_mirror(
        &mut self,
        mirror: &Mirror,
        progress: &mut ProgressLine,
    ) -> Result<(), String> {
        let mirror = OpenMirror::connect(mirror, self.namespace.cluster()).await;
        let mirror = mirror.map_err(|error| error.to_string())?;
        let root = Finder::new(&self.namespace.root()).into_owned();
        let topics = self.mirror_topics.entry(mirror.id.clone()).or_default();
        let all = mirror.all_topics()?;
        let scanned = scan_topics(&mirror.cluster, &mirror.id, all, progress, |record| {
            self.tickets.add(record, &root);
        });
        for (topic, scanned) in scanned.await {
            match scanned {
                Ok(0) => topics.insert(topic.to_owned()),
                Err(ReadError::NoTopic(_)) => continue,
                Ok(_) => return Err(format!("topic {topic} has batches that cannot be read")),
                Err(error) => return Err(read_error(&error, &mirror.commands)),
            };
        }
        Ok(())
    }

    /// Returns whether every topic that may reference the object with this key was read.
    pub(super) fn covers(&self, store: StoreKind, key: &str) -> bool {
        let prefix = prefix_of(key);
        self.covered.contains(prefix)
            && !(store == StoreKind::Age && self.without_tickets.contains_key(prefix))
    }

    /// Lists this cluster's objects of these topics, or of all topics if none is given, leaving out
    /// markers and trial objects. Returns every reason why an object without a known ticket may
    /// still be needed.
    pub(super) async fn list(
        &self,
        topics: &[String],
        context: &ClaimContext<'_>,
        mut note: impl FnMut(StoreKind, ObjectInfo),
    ) -> Result<Vec<Doubt>, String> {
        let prefixes: BTreeSet<String> = match topics {
            [] => BTreeSet::from([self.namespace.root()]),
            topics => topics
                .iter()
                .map(|topic| self.namespace.prefix(topic))
                .collect(),
        };
        let mut doubts = self.doubts.clone();
        let mut without_tickets = self.without_tickets.clone();
        let mut used = BTreeSet::new();
        for (kind, store) in context.stores.iter() {
            for prefix in &prefixes {
                let listed = store.list(prefix, |object| {
                    if Namespace::is_trial(&object.key) {
                        return;
                    }
                    used.insert(kind);
                    if !Namespace::is_marker(&object.key) {
                        // The releases that redeem tickets for `gc` cannot read the reference
                        // store. Its objects never expire, so a doubt about them would be
                        // permanent.
                        if kind == StoreKind::Age {
                            let topic = without_tickets.remove(prefix_of(&object.key));
                            doubts.extend(topic.map(Doubt::NoTickets));
                        }
                        note(kind, object);
                    }
                });
                listed.await.map_err(store_error(kind))?;
            }
            if !used.contains(&kind) && !topics.is_empty() {
                let others = store.ticket_topics(&self.namespace).await;
                if !others.map_err(store_error(kind))?.is_empty() {
                    used.insert(kind);
                }
            }
        }
        // One of two stores may be unused.
        let empty = if self.uses_reference_store && !used.contains(&StoreKind::Reference) {
            Some(StoreKind::Reference)
        } else {
            (used.is_empty() && !self.tickets.hashes.is_empty()).then_some(StoreKind::Age)
        };
        doubts.extend(empty.map(|kind| Doubt::EmptyStore {
            key: kind.config_key(),
            store: context.address(kind).to_owned(),
            cluster: self.namespace.cluster().to_owned(),
        }));
        Ok(doubts)
    }

    /// Names the topics that were read, in one line for each cluster.
    pub(super) fn describe(&self) -> String {
        let names = |topics: &BTreeSet<String>| {
            if topics.is_empty() {
                "no topic".to_owned()
            } else {
                Vec::from_iter(topics.iter().map(String::as_str)).join(" ")
            }
        };
        let mirrors = self.mirror_topics.iter();
        let mirrors = mirrors.map(|(id, topics)| format!("In mirror {id}: {}.\n", names(topics)));
        format!(
            "Tickets were read from: {}.\n{}",
            names(&self.topics),
            mirrors.collect::<String>()
        )
    }

    /// Lists the topics that were read in each mirror.
    pub(super) fn mirrors_json(&self) -> serde_json::Value {
        let mirrors = self.mirror_topics.iter();
        mirrors
            .map(|(id, topics)| serde_json::json!({"cluster_id": id, "tickets_read_from": topics}))
            .collect()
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

    /// Returns the topic of an object key for display. For a deleted topic, uses the topic's
    /// segment of the key.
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

/// Returns the name of a table row, which counts one topic's objects in one store.
pub(super) fn row_name(topic: &str, store: StoreKind) -> String {
    match store {
        StoreKind::Age => topic.to_owned(),
        StoreKind::Reference => format!("{topic} (reference store)"),
    }
}

/// The first half of a key's digest, which is enough to tell keys apart. Nothing else of a ticket
/// is kept.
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

    /// Adds the keys in a record's value, and returns whether it has any.
    fn add(&mut self, record: &ScannedRecord<'_>, root: &Finder<'_>) -> bool {
        let mut has_keys = false;
        for key in record.keys(root) {
            has_keys = true;
            self.hashes.insert(hash(key));
        }
        has_keys
    }
}
