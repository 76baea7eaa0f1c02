//! Finds problems that keep clients from reaching the right brokers with the right permissions.

use std::collections::BTreeSet;
use std::num::NonZeroU16;

use sizegate_config::{Advertise, Config, HostPort};
use sizegate_protocol::text::{counted, printable};

use super::{ClusterFacts, ComparedValue, Comparison, Finding, FindingRule, HostAcl, Severity};
use sizegate_policy::BrokerPorts;

/// The maximum number of Allow ACLs that a finding lists. The rest are only counted.
const MAX_LISTED_ACLS: usize = 10;

pub(super) fn find(comparison: &Comparison<'_>, found: &mut Vec<Finding>) {
    let facts = comparison.facts;
    let has_admin_listener = !comparison.config.admin_listener.servers.is_empty();
    found.extend(clusters_differ(facts, has_admin_listener));
    found.extend(match BrokerPorts::count_of(&comparison.config.listener) {
        Some(count) => port_conflict(comparison, count),
        None => outside_node_ids(comparison),
    });
    found.extend(host_acls(facts));
    found.extend(shared_certificate(comparison.config, facts));
    found.extend(unreachable_brokers(comparison));
    found.extend(clients_cannot_connect(facts, has_admin_listener));
}

fn unreachable_brokers(comparison: &Comparison<'_>) -> Option<Finding> {
    let unreachable = &comparison.facts.unreachable;
    let address = |address: &HostPort| printable(address.to_string().as_bytes());
    let values = unreachable.iter().map(|(id, at)| {
        ComparedValue::new(
            format!("broker {id}"),
            "advertised.listeners",
            address(at),
            "Metadata",
        )
    });
    let entries: Vec<String> = unreachable
        .iter()
        .map(|(_, at)| {
            format!(
                "{{advertised: \"{}\", connect: \"HOST:PORT\"}}",
                address(at)
            )
        })
        .collect();
    (!unreachable.is_empty()).then(|| Finding {
        severity: Severity::Error,
        rule: FindingRule::BrokerUnreachable,
        topics: Vec::new(),
        values: values.collect(),
        why: "The bootstrap address works, but no broker answers at these advertised addresses, so clients cannot reach \
              their partitions."
            .to_owned(),
        fix: format!(
            "If the brokers are behind a tunnel or a private endpoint, name the addresses that work from here: \
             cluster.broker_addresses: [{}]",
            entries.join(", ")
        ),
        also: Some("Otherwise, check that the brokers are running, and check their advertised.listeners".to_owned()),
    })
}

fn clients_cannot_connect(facts: &ClusterFacts, has_admin_listener: bool) -> Option<Finding> {
    let error = facts.client_connection_error.as_ref()?;
    if has_admin_listener {
        return Some(Finding {
            severity: Severity::Error,
            rule: FindingRule::ClientsCannotConnect,
            topics: Vec::new(),
            values: Vec::new(),
            why: format!(
                "The control plane reaches the brokers at cluster.admin.bootstrap_servers, but no broker answers at \
                 cluster.bootstrap_servers with the settings in cluster.tls, which are used for client connections. No \
                 client can be served: {error}"
            ),
            fix: "Check cluster.bootstrap_servers and cluster.tls against the broker listener that clients use.".to_owned(),
            also: None,
        });
    }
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

fn clusters_differ(facts: &ClusterFacts, has_admin_listener: bool) -> Option<Finding> {
    let distinct: BTreeSet<&String> = facts.cluster_ids.iter().map(|(_, id)| id).collect();
    let values = facts.cluster_ids.iter().map(|(server, id)| {
        let id = printable(id.as_bytes());
        ComparedValue::new(server.to_string(), "cluster.id", id, "Metadata")
    });
    let clusters = distinct.len();
    let (why, fix) = if has_admin_listener {
        (
            format!(
                "cluster.bootstrap_servers and cluster.admin.bootstrap_servers list brokers of {clusters} different \
                 clusters. Clients may reach a cluster other than the one whose limits and id sizegate reads."
            ),
            "List brokers of only one cluster in both settings, and restart sizegate.",
        )
    } else {
        (
            format!(
                "cluster.bootstrap_servers lists brokers of {clusters} different clusters. When one of them does not \
                 answer, clients are sent to another cluster and write their records there."
            ),
            "List brokers of only one cluster in cluster.bootstrap_servers, and restart sizegate.",
        )
    };
    (clusters > 1).then(|| Finding {
        severity: Severity::Error,
        rule: FindingRule::BootstrapClustersDiffer,
        topics: Vec::new(),
        values: values.collect(),
        why,
        fix: fix.to_owned(),
        also: None,
    })
}

fn node_id_value(id: i32) -> ComparedValue {
    ComparedValue::new(
        format!("broker {id}"),
        "node.id",
        id.to_string(),
        "Metadata",
    )
}

fn port_conflict(comparison: &Comparison<'_>, count: NonZeroU16) -> Option<Finding> {
    let brokers = comparison.facts.brokers.iter().map(|broker| broker.node_id);
    let ports = BrokerPorts::new(count, &brokers.collect::<Vec<_>>());
    let conflicts = ports.conflicts().iter();
    let involved: BTreeSet<i32> = conflicts
        .clone()
        .flat_map(|conflict| [conflict.holder, conflict.node_id])
        .collect();
    let described: Vec<String> = conflicts.map(ToString::to_string).collect();
    (!involved.is_empty()).then(|| Finding {
        severity: Severity::Error,
        rule: FindingRule::BrokerPortConflict,
        topics: Vec::new(),
        values: involved.into_iter().map(node_id_value).collect(),
        why: format!(
            "With listener.node_ports.count: {count}, {}. While ids conflict, ports change as brokers stop and start, so \
             a client with outdated metadata can reach the wrong broker.",
            described.join("; ")
        ),
        fix: ports.remedy(),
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
    Some(Finding {
        severity: Severity::Error,
        rule: FindingRule::BrokerOutsideNodeIds,
        topics: Vec::new(),
        values: outside.into_iter().map(node_id_value).collect(),
        why: format!(
            "These brokers are not in listener.node_ports.node_ids, so sizegate has no port for them. {effect}."
        ),
        fix: format!(
            "Set listener.node_ports.node_ids: [{}] in the configuration, and restart sizegate",
            needed.join(", ")
        ),
        also: Some(
            "If broker ids keep growing, replace node_ids with listener.node_ports.count, which gives a port to any id."
                .to_owned(),
        ),
    })
}

fn host_acls(facts: &ClusterFacts) -> Option<Finding> {
    // ACLs that differ only in their operation are listed once.
    let acls: BTreeSet<&HostAcl> = facts.host_acls.iter().collect();
    // Each Deny ACL shuts a client out, so all of them are listed.
    let denying = acls.iter().filter(|acl| acl.denies);
    let allowing = acls.iter().filter(|acl| !acl.denies).take(MAX_LISTED_ACLS);
    let values = denying.chain(allowing).map(|acl| {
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
            "The cluster has {} for a specific host, but brokers see sizegate's address for every client. sizegate does not \
             serve a client that a Deny ACL names, for any topic. An ACL that allows a client's host no longer applies, and \
             one for sizegate's host applies to clients from any address.",
            counted(acls.len() as u64, "ACL")
        ),
        fix: "Replace these ACLs with ACLs for all hosts (*), and restrict addresses with a firewall or network policy \
              in front of sizegate. Adding this finding to `ignore` makes sizegate serve the denied clients."
            .to_owned(),
        also: Some(
            "Per-IP quotas (max.connections.per.ip, connection_creation_rate) also count all clients of a replica as \
             one address."
                .to_owned(),
        ),
    })
}

/// Finds a client certificate whose permissions every client would have.
fn shared_certificate(config: &Config, facts: &ClusterFacts) -> Option<Finding> {
    let requires_sasl = facts
        .requires_sasl
        .unwrap_or_else(|| config.implies_client_logins());
    (config.shares_client_certificate() && !requires_sasl).then(|| Finding {
        severity: Severity::Error,
        rule: FindingRule::ClientCertificateShared,
        topics: Vec::new(),
        values: vec![ComparedValue::new("sizegate", "listener.bind", config.listener.bind.to_string(), "config")],
        why: "sizegate presents cluster.tls.cert_file on every client's connection, and the brokers require no SASL. Every \
              client would have that certificate's permissions, so sizegate starts only if `ignore` lists this finding."
            .to_owned(),
        fix: "Use a broker listener with SASL, or run sizegate next to each application with a loopback listener.bind and no \
              listener.proxy_protocol"
            .to_owned(),
        also: Some(
            "If the brokers also accept connections without a certificate (ssl.client.auth=requested), you can move it to \
             cluster.admin.tls. With ssl.client.auth=required, that locks out every client"
                .to_owned(),
        ),
    })
}
