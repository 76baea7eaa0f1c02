//! Finds problems that keep clients from reaching the right brokers with the right permissions.

use std::collections::BTreeSet;

use sizegate_config::{Advertise, HostPort};
use sizegate_protocol::text::{counted, printable};

use super::{ComparedValue, Comparison, Finding, FindingRule, Severity};

/// The maximum number of ACLs that a finding lists. The rest are only counted.
const MAX_LISTED_ACLS: usize = 10;

/// Facts about the bootstrap servers and the ACLs.
#[derive(Debug, Default)]
pub struct AccessFacts {
    /// The cluster id of each bootstrap server that answered.
    pub cluster_ids: Vec<(HostPort, String)>,
    /// The ACLs that apply to one client address.
    pub host_acls: Vec<HostAcl>,
    /// The error with which every broker rejects the TLS settings used for client connections.
    pub client_connection_error: Option<String>,
}

/// An ACL that applies to one client address.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostAcl {
    /// The principal that the ACL applies to.
    pub principal: String,
    /// The client address.
    pub host: String,
    /// The name of the topic, group or other resource.
    pub resource: String,
    /// Whether the ACL denies access instead of allowing it.
    pub denies: bool,
}

pub(super) fn find(comparison: &Comparison<'_>, facts: &AccessFacts, found: &mut Vec<Finding>) {
    found.extend(clusters_differ(facts));
    found.extend(outside_node_ids(comparison));
    found.extend(host_acls(facts));
    found.extend(clients_cannot_connect(facts));
}

fn clients_cannot_connect(facts: &AccessFacts) -> Option<Finding> {
    let error = facts.client_connection_error.as_ref()?;
    Some(Finding {
        severity: Severity::Error,
        rule: FindingRule::ClientsCannotConnect,
        topics: Vec::new(),
        values: Vec::new(),
        why: format!(
            "The brokers accept the certificate in cluster.admin.tls, but not the settings in cluster.tls, which are \
             used for client connections. No client can be served: {error}"
        ),
        fix: "Set cluster.tls.cert_file and cluster.tls.key_file to a certificate that the brokers accept, or use a \
              broker listener that does not require one (ssl.client.auth=requested)."
            .to_owned(),
        also: Some(
            "Clients act with the permissions of that certificate, so authenticate them with \
             listener.tls.client_ca_file or SASL."
                .to_owned(),
        ),
    })
}

fn clusters_differ(facts: &AccessFacts) -> Option<Finding> {
    let distinct: BTreeSet<&String> = facts.cluster_ids.iter().map(|(_, id)| id).collect();
    let values = facts.cluster_ids.iter().map(|(server, id)| {
        let id = printable(id.as_bytes());
        ComparedValue::new(server.to_string(), "cluster.id", id, "Metadata")
    });
    (distinct.len() > 1).then(|| Finding {
        severity: Severity::Error,
        rule: FindingRule::BootstrapClustersDiffer,
        topics: Vec::new(),
        values: values.collect(),
        why: format!(
            "cluster.bootstrap_servers lists brokers of {} different clusters. When one of them does not answer, \
             clients are sent to another cluster and write their records there.",
            distinct.len()
        ),
        fix: "List brokers of only one cluster in cluster.bootstrap_servers, and restart sizegate.".to_owned(),
        also: None,
    })
}

fn outside_node_ids(comparison: &Comparison<'_>) -> Option<Finding> {
    let Advertise::NodePorts { node_ids, .. } = &comparison.config.listener.advertise else {
        return None;
    };
    let brokers = comparison.facts.brokers.iter().map(|broker| broker.node_id);
    let (inside, outside): (Vec<i32>, Vec<i32>) = brokers.partition(|id| node_ids.contains(id));
    if outside.is_empty() {
        return None;
    }
    // Ids are appended so that the other brokers keep their ports.
    let (effect, kept): (_, &[i32]) = if inside.is_empty() {
        (
            "No broker has a port, so no client can produce or consume",
            &[],
        )
    } else {
        ("Partitions and groups on them are unreachable", node_ids)
    };
    let needed: Vec<String> = kept.iter().chain(&outside).map(i32::to_string).collect();
    let value = |id: &i32| {
        ComparedValue::new(
            format!("broker {id}"),
            "node.id",
            id.to_string(),
            "Metadata",
        )
    };
    Some(Finding {
        severity: Severity::Error,
        rule: FindingRule::BrokerOutsideNodeIds,
        topics: Vec::new(),
        values: outside.iter().map(value).collect(),
        why: format!(
            "These brokers are not in listener.node_ports.node_ids, so sizegate has no port for them. {effect}."
        ),
        fix: format!(
            "Set listener.node_ports.node_ids: [{}] in the configuration, and restart sizegate",
            needed.join(", ")
        ),
        also: None,
    })
}

fn host_acls(facts: &AccessFacts) -> Option<Finding> {
    // ACLs that differ only in their operation are listed once.
    let acls: BTreeSet<&HostAcl> = facts.host_acls.iter().collect();
    let values = acls.iter().take(MAX_LISTED_ACLS).map(|acl| {
        let permission = if acl.denies { "deny" } else { "allow" };
        ComparedValue::new(
            printable(acl.principal.as_bytes()),
            "host",
            printable(acl.host.as_bytes()),
            &format!("{permission} on {}", printable(acl.resource.as_bytes())),
        )
    });
    (!acls.is_empty()).then(|| Finding {
        severity: Severity::Warning,
        rule: FindingRule::AclByHost,
        topics: Vec::new(),
        values: values.collect(),
        why: format!(
            "The cluster has {} for a specific host. Brokers see sizegate's address for every client that connects \
             through it: an ACL for a client's host no longer applies, even one that denies, and an ACL for sizegate's \
             host applies to clients from any address.",
            counted(acls.len() as u64, "ACL")
        ),
        fix: "Replace these ACLs with ACLs for all hosts (*), and restrict addresses with a firewall or network policy \
              in front of sizegate."
            .to_owned(),
        also: Some(
            "Per-IP quotas (max.connections.per.ip, connection_creation_rate) also count all clients of a replica as \
             one address."
                .to_owned(),
        ),
    })
}
