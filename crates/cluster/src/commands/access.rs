//! Collects the facts that `check --cluster` needs to tell whether clients reach the right brokers
//! with the right permissions.

use std::sync::Arc;

use futures_util::future::join_all;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{ApiKey, MetadataRequest, TopicName};
use sizegate_config::HostPort;
use sizegate_net::{Connector, deadline_in, race};
use sizegate_policy::facts::ClusterFacts;
use sizegate_protocol::error_code::TOPIC_AUTHORIZATION_FAILED;

use crate::client::acls::{self, ALLOW, DENY, Listing};
use crate::client::call_error::CallError;
use crate::client::link::Link;
use crate::client::responses::METADATA_WITH_PERMISSIONS;
use crate::handle::Cluster;
use crate::timeouts::{OPEN_TIMEOUT, REQUEST_TIMEOUT};
use crate::topology::Source;

impl Cluster {
    /// Asks each bootstrap server for its cluster id, and any broker for its ACLs. Leaves out
    /// servers that do not answer, and notes in `facts.omitted` which ACLs could not be listed.
    /// Works without [`Cluster::run`].
    pub async fn survey_access(&self, facts: &mut ClusterFacts) {
        let servers = self.0.control_plane.bootstrap_servers(Source::ControlPlane);
        let servers = servers.iter();
        let ids = servers.map(async |server| Some((server.clone(), self.id_at(server).await?)));
        // The proxy reads only the Deny ACLs, so they are listed separately, in case the Allow ACLs
        // exceed the response limit.
        let (ids, denying, allowing) =
            tokio::join!(join_all(ids), self.list_acls(DENY), self.list_acls(ALLOW));
        facts.cluster_ids = ids.into_iter().flatten().collect();
        match denying {
            Listing::Listed(acls) => facts.host_acls = acls,
            Listing::NoAuthorizer => return,
            Listing::Forbidden => {
                facts.omitted.push(
                    "whether an ACL names a client's host, which needs the Describe permission on the cluster. Without it, \
                     sizegate also serves the clients that such an ACL denies"
                        .to_owned(),
                );
                return;
            }
            Listing::Failed(error) => facts.omitted.push(format!(
                "whether an ACL denies a client's host, because the ACLs cannot be listed ({error}). While that lasts, \
                 sizegate also serves the clients that such an ACL denies"
            )),
        }
        let error = match allowing {
            Listing::Listed(acls) => {
                facts.host_acls.extend(acls);
                return;
            }
            Listing::NoAuthorizer => return,
            Listing::Forbidden => "CLUSTER_AUTHORIZATION_FAILED".to_owned(),
            Listing::Failed(error) => error,
        };
        facts.omitted.push(format!(
            "whether an ACL allows only a client's host, because the Allow ACLs cannot be listed ({error})"
        ));
    }

    /// Returns those of `topics` to which the broker says that sizegate's principal may not write.
    ///
    /// # Errors
    /// No broker answered.
    pub async fn unwritable(&self, topics: &[String]) -> Result<Vec<String>, CallError> {
        let mut denied = Vec::new();
        if topics.is_empty() {
            return Ok(denied);
        }
        let mut link = self
            .0
            .control_plane
            .open_any(deadline_in(OPEN_TIMEOUT))
            .await?;
        let named = |topic: &String| {
            MetadataRequestTopic::default().with_name(Some(TopicName(topic.clone().into())))
        };
        let request = MetadataRequest::default()
            .with_topics(Some(topics.iter().map(named).collect()))
            .with_allow_auto_topic_creation(false)
            .with_include_topic_authorized_operations(
                link.supports(ApiKey::Metadata, METADATA_WITH_PERMISSIONS),
            );
        let metadata = link
            .metadata(&request, deadline_in(REQUEST_TIMEOUT))
            .await?;
        metadata.for_each_topic(|entry| {
            if entry.is_write_denied || entry.error_code == TOPIC_AUTHORIZATION_FAILED {
                denied.extend(entry.name.map(str::to_owned));
            }
        });
        Ok(denied)
    }

    /// Sends ApiVersions through `connector`, the one that sessions use. Returns the error if no
    /// broker answers.
    pub async fn client_connection_error(&self, connector: Connector) -> Option<String> {
        let control_plane = &self.0.control_plane;
        let connector = connector.with_own(Arc::clone(control_plane.connector.own()));
        let answered = race(control_plane.candidates(Source::Session), |to| {
            Link::open_anonymously(&connector, to)
        })
        .await;
        Some(CallError::combine(answered.err()?).to_string())
    }

    /// Asks each bootstrap server of the clients' listener for its cluster id through `connector`,
    /// the one that sessions use, if the control plane uses another listener. Leaves out servers
    /// that require a login.
    pub async fn client_cluster_ids(&self, connector: &Connector) -> Vec<(HostPort, String)> {
        let control_plane = &self.0.control_plane;
        if !control_plane.topology.has_own_listener {
            return Vec::new();
        }
        let servers = control_plane.bootstrap_servers(Source::Session);
        let ids = servers.iter().map(async |server| {
            let mut link = Link::open_anonymously(connector, server.clone())
                .await
                .ok()?;
            let metadata = link.brokers(deadline_in(OPEN_TIMEOUT)).await.ok()?;
            Some((server.clone(), metadata.cluster_id()?.to_owned()))
        });
        join_all(ids).await.into_iter().flatten().collect()
    }

    async fn id_at(&self, server: &HostPort) -> Option<String> {
        let deadline = deadline_in(OPEN_TIMEOUT);
        let mut link = self.0.control_plane.open(server, deadline).await.ok()?;
        let metadata = link.brokers(deadline).await.ok()?;
        metadata.cluster_id().map(str::to_owned)
    }

    async fn list_acls(&self, permission_type: i8) -> Listing {
        match self
            .0
            .control_plane
            .open_any(deadline_in(OPEN_TIMEOUT))
            .await
        {
            Ok(mut link) => acls::list(&mut link, permission_type).await,
            Err(error) => Listing::Failed(error.to_string()),
        }
    }
}
