//! Finds the other records and objects that hold the value that `claim erase` deletes.

use std::collections::BTreeSet;

use memchr::memmem::Finder;
use serde::Serialize;
use sizegate_advice::findings::Comparison;
use sizegate_cluster::{Cluster, ReadError, TopicSelection};
use sizegate_config::Mirror;
use sizegate_policy::commands::Commands;
use sizegate_protocol::count::Count as _;
use sizegate_protocol::text::{counted, first_chars};
use sizegate_store::Failure;
use sizegate_ticket::{Digest, Namespace, VerifiedTicket};

use crate::cli::claim::holders::{ClusterView, Issuers};
use crate::cli::claim::mirrors::OpenMirror;
use crate::cli::claim::progress::ProgressLine;
use crate::cli::claim::tickets::Record;
use crate::cli::claim::topic_scan::{ScannedRecord, scan_topics};
use crate::cli::claim::{ClaimContext, read_error, store_error};

/// The maximum number of entries of each list. The rest are only counted.
const MAX_KEPT: usize = 1_000;
/// The maximum length of an address that is taken from a record.
const MAX_URI_CHARS: usize = 1_024;

/// A list that counts the entries that it has no room for.
#[derive(Debug, Serialize)]
pub(super) struct Listed<T> {
    pub count: u64,
    pub first: Vec<T>,
}

impl<T> Default for Listed<T> {
    fn default() -> Self {
        Self {
            count: 0,
            first: Vec::new(),
        }
    }
}

impl<T> Listed<T> {
    fn push(&mut self, entry: T) {
        self.count = self.count.saturating_add(1);
        if self.first.len() < MAX_KEPT {
            self.first.push(entry);
        }
    }
}

/// Another record with the same value. The field names appear in the JSON output.
#[derive(Debug, Serialize)]
pub(super) struct OtherRecord {
    /// The id of the mirror that has the record; `None` for this cluster.
    pub mirror: Option<String>,
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
    /// The address in its ticket; `None` if the value is stored in Kafka or the ticket is wrapped
    /// in another value.
    pub uri: Option<String>,
    /// Its ticket, if that is valid and the record is in this cluster.
    #[serde(skip)]
    pub verified: Option<VerifiedTicket>,
}

/// The result of the search.
#[derive(Debug, Default)]
pub(super) struct Copies {
    /// The other records that reference the object.
    pub sharing: Listed<OtherRecord>,
    /// The number of records in the ticket's own topic that reference the object, including the
    /// named one. The records of other topics are copies of these.
    pub originals: u64,
    /// Whether the ticket's own topic is in this cluster and was not read completely, so that
    /// `originals` may be too low.
    pub is_origin_unread: bool,
    /// The records that have the same value in another object or in Kafka, unless that object is
    /// erased.
    pub same_value: Listed<OtherRecord>,
    /// The addresses of the family's other objects that are named after the same digest.
    pub same_digest: Listed<String>,
    /// The object's addresses in the stores of mirrors that use another store.
    pub in_mirror_stores: BTreeSet<String>,
    /// The topics that were read. Those of a mirror are preceded by its id and a slash.
    pub searched: Vec<String>,
    /// The topics, clusters and stores that could not be read, each with the reason.
    pub unread: Vec<String>,
    /// The time of the newest valid ticket in `sharing`.
    pub newest_ticket_ms: Option<u64>,
}

impl Copies {
    /// Returns whether another record or object has the value after the erasure.
    pub(super) const fn has_value_elsewhere(&self) -> bool {
        self.same_value.count > 0 || self.same_digest.count > 0
    }

    /// Returns whether an earlier erasure covers each listed record that shares the object, as
    /// after a restore has brought it back.
    pub(super) async fn are_all_erased(&self, context: &ClaimContext<'_>) -> Result<bool, Failure> {
        for verified in self.sharing.first.iter().flat_map(|it| &it.verified) {
            if !context.is_erased(verified).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Searches this cluster, its mirrors and the stores.
    pub(super) async fn find(
        record: &Record,
        verified: &VerifiedTicket,
        context: &ClaimContext<'_>,
        cluster: &Cluster,
        own_id: &str,
        commands: &Commands,
    ) -> Self {
        let origin = &verified.location.origin;
        let namespace = Namespace::new("", &origin.cluster);
        let mut search = Search {
            record,
            verified,
            context,
            root: Finder::new(&namespace.root()).into_owned(),
            origins: BTreeSet::from([(origin.cluster.clone(), origin.topic.clone())]),
            found: Self {
                originals: (origin.cluster == own_id && origin.topic == record.topic).into(),
                ..Self::default()
            },
        };
        if let Err(why) = search.own_cluster(cluster, own_id, commands).await {
            search.found.unread.push(why);
        }
        search.found.is_origin_unread = origin.cluster == own_id
            && !search.found.searched.contains(&origin.topic)
            && !matches!(
                cluster.reader(&origin.topic).await,
                Err(ReadError::NoTopic(_))
            );
        let mirrors = &context.claim.mirrors;
        for mirror in mirrors {
            if let Err(why) = search.mirror(mirror).await {
                let id = &mirror.cluster_id;
                search.found.unread.push(format!("mirror {id}: {why}"));
            }
        }
        let is_declared = |mirror: &Mirror| mirror.cluster_id == origin.cluster;
        if origin.cluster != own_id && !mirrors.iter().any(is_declared) {
            search.found.unread.push(format!(
                "cluster {}, which issued the ticket, because it is not in claim_check.mirrors",
                origin.cluster
            ));
        }
        search.omit_erased_records().await;
        for (cluster_id, topic) in std::mem::take(&mut search.origins) {
            search
                .stores(&Namespace::new("", &cluster_id), &topic)
                .await;
        }
        search.found
    }
}

struct Search<'a> {
    record: &'a Record,
    verified: &'a VerifiedTicket,
    context: &'a ClaimContext<'a>,
    /// Finds the start of every key of the object's cluster.
    root: Finder<'static>,
    /// The cluster ids and topics whose objects may have the value. Each topic of a family has
    /// objects of its own.
    origins: BTreeSet<(String, String)>,
    found: Copies,
}

impl Search<'_> {
    async fn own_cluster(
        &mut self,
        cluster: &Cluster,
        id: &str,
        commands: &Commands,
    ) -> Result<(), String> {
        let facts = cluster.survey(TopicSelection::All(&[]), commands).await;
        let facts = facts.map_err(|error| format!("the cluster could not be read: {error}"))?;
        let comparison = Comparison::new(self.context.config, &facts)?;
        let view = self.context.view(id, cluster, &comparison);
        // The record may be in a fallback topic, which belongs to no family.
        let origin = &self.verified.location.origin;
        let mut topics = vec![self.record.topic.as_str()];
        topics.extend((origin.cluster == id).then_some(origin.topic.as_str()));
        let family = Vec::from_iter(view.families_of(&topics));
        self.origins
            .extend(family.iter().map(|topic| (id.to_owned(), topic.clone())));
        self.topics(&view, None, &family).await
    }

    async fn mirror(&mut self, mirror: &Mirror) -> Result<(), String> {
        let location = &self.verified.location;
        let mirror = OpenMirror::connect(mirror, &location.origin.cluster).await;
        let mirror = mirror.map_err(|error| error.to_string())?;
        let verifier = &mirror.rules.verifier;
        let theirs = address_in(&self.verified.ticket.uri, location.key.key())
            .and_then(|address| verifier.address(verifier.store_at(address)?));
        if let Some(theirs) = theirs.filter(|at| *at != self.context.address(location.store)) {
            let copy = format!("{theirs}/{}", location.key.key());
            self.found.in_mirror_stores.insert(copy);
        }
        let comparison = mirror.comparison()?;
        self.topics(&mirror.view(&comparison), Some(&mirror.id), &[])
            .await
    }

    /// Reads the topics of one cluster that may hold the ticket, and those in `also`.
    async fn topics(
        &mut self,
        view: &ClusterView<'_>,
        mirror: Option<&str>,
        also: &[String],
    ) -> Result<(), String> {
        let origin = &self.verified.location.origin;
        let issuers = Issuers {
            cluster_id: &origin.cluster,
            topics: &BTreeSet::from([origin.topic.clone()]),
        };
        let holders = view.holders(issuers, also).await?;
        let place = mirror.map_or_default(|id| format!("mirror {id}: "));
        let doubts = holders.doubts.iter();
        let doubts = doubts.map(|doubt| format!("{place}{doubt}"));
        self.found.unread.extend(doubts);
        let mut progress = ProgressLine::new();
        let topics = holders.read.iter().map(String::as_str);
        let scanned = scan_topics(view.cluster, view.id, topics, &mut progress, |record| {
            self.note(view, mirror, record);
        });
        for (topic, scanned) in scanned.await {
            let why = match scanned {
                Ok(0) => {
                    let name =
                        mirror.map_or_else(|| topic.to_owned(), |id| format!("{id}/{topic}"));
                    self.found.searched.push(name);
                    continue;
                }
                Ok(batches) => format!("{} of {topic}", counted(batches, "batch")),
                Err(error) => read_error(&error, view.comparison.commands()),
            };
            self.found.unread.push(format!("{place}{why}"));
        }
        // The records of different topics have arrived in no particular order.
        for list in [&mut self.found.sharing, &mut self.found.same_value] {
            list.first
                .sort_by(|a, b| (&a.mirror, &a.topic).cmp(&(&b.mirror, &b.topic)));
        }
        Ok(())
    }

    fn note(&mut self, view: &ClusterView<'_>, mirror: Option<&str>, record: &ScannedRecord<'_>) {
        let topic = record.topic;
        let offset = record.batch.offset(record.parts).unwrap_or(-1);
        let own = self.record;
        if mirror.is_none()
            && (topic, record.partition, offset) == (own.topic.as_str(), own.partition, own.offset)
        {
            return;
        }
        let VerifiedTicket { ticket, location } = self.verified;
        let key = location.key.key();
        // The two stores may each have an object with this key.
        let store = record.ticket.as_ref().and_then(|other| {
            let address = address_in(&other.uri, key)?;
            self.context.rules.verifier.store_at(address)
        });
        let is_shared = store.is_none_or(|store| store == location.store)
            && record.keys(&self.root).any(|other| other == key.as_bytes());
        let is_same_value = || match &record.ticket {
            Some(other) => other.sha256 == ticket.sha256,
            None => {
                record.value.len() as u64 == ticket.size
                    && Digest::of(record.value) == ticket.sha256
            }
        };
        let list = if is_shared {
            let verifier = &view.rules.verifier;
            if let Some(Ok(other)) = verifier.verify(view.id, topic, record.batch, record.parts) {
                self.found.newest_ticket_ms = self.found.newest_ticket_ms.max(other.ticket.at_ms);
                if location.origin.cluster == view.id && location.origin.topic == topic {
                    self.found.originals.increment();
                }
            }
            &mut self.found.sharing
        } else if is_same_value() {
            &mut self.found.same_value
        } else {
            return;
        };
        let uri = record.ticket.as_ref().map(|other| &other.uri);
        let verdict = self
            .context
            .verify(view.id, topic, record.batch, record.parts);
        let verified = if mirror.is_none() {
            verdict.and_then(Result::ok)
        } else {
            None
        };
        list.push(OtherRecord {
            mirror: mirror.map(str::to_owned),
            topic: topic.to_owned(),
            partition: record.partition,
            offset,
            uri: uri.map(|uri| first_chars(uri, MAX_URI_CHARS).to_owned()),
            verified,
        });
    }

    /// Removes the records whose own object is erased, because their tickets keep only the value's
    /// digest.
    async fn omit_erased_records(&mut self) {
        let list = &mut self.found.same_value;
        for record in std::mem::take(&mut list.first) {
            if let Some(verified) = &record.verified
                && self
                    .context
                    .locate(verified)
                    .await
                    .is_err_and(|failure| failure.is_erased())
            {
                list.count = list.count.saturating_sub(1);
            } else {
                list.first.push(record);
            }
        }
    }

    /// Lists a topic's objects, because an object with the value may have no ticket left.
    async fn stores(&mut self, namespace: &Namespace, topic: &str) {
        let VerifiedTicket { ticket, location } = self.verified;
        let digest = ticket.sha256.hex();
        let prefix = namespace.prefix(topic);
        for (kind, store) in self.context.stores.iter() {
            let address = self.context.address(kind);
            let listed = store.list(&prefix, |object| {
                let is_other = namespace
                    .own_key(&object.key)
                    .is_some_and(|own| kind != location.store || own.place != location.key);
                if is_other && object.key.contains(&digest) {
                    let uri = format!("{address}/{}", object.key);
                    self.found.same_digest.push(uri);
                }
            });
            if let Err(failure) = listed.await {
                self.found.unread.push(store_error(kind)(failure));
            }
        }
    }
}

/// Returns the store address in the URI of the object with this key.
fn address_in<'a>(uri: &'a str, key: &str) -> Option<&'a str> {
    uri.strip_suffix(key)?.strip_suffix('/')
}
