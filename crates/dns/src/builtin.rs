//! A resolver that behaves like `hosts: files dns` without calling the C library.

use std::io;
use std::net::IpAddr;

use hickory_resolver::config::{
    LookupIpStrategy, ResolveHosts, ResolverConfig, ServerOrderingStrategy,
};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::op::Query;
use hickory_resolver::proto::rr::{Name, RecordType};
use hickory_resolver::system_conf::parse_resolv_conf;
use hickory_resolver::{Hosts, Resolver};

/// Resolves `host` with the given contents of `/etc/hosts` and `/etc/resolv.conf`. IPv4 addresses come first.
pub(super) async fn lookup(
    host: &str,
    hosts: &[u8],
    resolv_conf: &[u8],
    dns_port: u16,
) -> io::Result<Vec<IpAddr>> {
    // Container names may contain underscores.
    let name = Name::from_str_relaxed(host).map_err(failure)?;
    // Hickory would try the search domains before the hosts file.
    let listed = listed_addresses(&name, hosts);
    if !listed.is_empty() {
        return Ok(listed);
    }
    // Without a `nameserver` line, the name server is the local machine.
    let parsed = parse_resolv_conf(resolv_conf)
        .or_else(|_| parse_resolv_conf([resolv_conf, b"\nnameserver 127.0.0.1"].concat()));
    let (config, mut options) = parsed.map_err(failure)?;
    let mut servers = config.name_servers().to_vec();
    for connection in servers
        .iter_mut()
        .flat_map(|server| &mut server.connections)
    {
        connection.port = dns_port;
    }
    // The domain of the host's own name applies only if there is no search list.
    let domain = config.domain().filter(|_| config.search().is_empty());
    let config = ResolverConfig::from_parts(domain.cloned(), config.search().to_vec(), servers);
    options.ip_strategy = LookupIpStrategy::Ipv4AndIpv6;
    options.use_hosts_file = ResolveHosts::Never;
    // The servers may know different names, so a later one is asked only if the earlier ones fail.
    options.server_ordering_strategy = ServerOrderingStrategy::UserProvidedOrder;
    options.num_concurrent_reqs = 1;
    let builder = Resolver::builder_with_config(config, TokioRuntimeProvider::default());
    let resolver = builder.with_options(options).build().map_err(failure)?;
    match resolver.lookup_ip(name).await {
        Ok(found) => Ok(found.iter().collect()),
        Err(error) if error.is_no_records_found() => Err(failure("Name or service not known")),
        Err(error) => Err(failure(error)),
    }
}

fn listed_addresses(name: &Name, file: &[u8]) -> Vec<IpAddr> {
    let mut hosts = Hosts::default();
    // Valid text in memory cannot fail to be read.
    let _ = hosts.read_hosts_conf(String::from_utf8_lossy(file).as_bytes());
    let mut addresses = Vec::new();
    for kind in [RecordType::A, RecordType::AAAA] {
        if let Some(found) = hosts.lookup_static_host(&Query::query(name.clone(), kind)) {
            addresses.extend(
                found
                    .answers()
                    .iter()
                    .filter_map(|record| record.data.ip_addr()),
            );
        }
    }
    addresses
}

/// Words an error as the standard library does.
fn failure(cause: impl std::fmt::Display) -> io::Error {
    io::Error::other(format!("failed to lookup address information: {cause}"))
}

#[cfg(test)]
mod tests {
    use hickory_resolver::proto::op::{Message, ResponseCode};
    use hickory_resolver::proto::rr::{RData, Record};
    use tokio::net::UdpSocket;

    use super::*;

    const POD: &str = "search apps.svc.cluster.local svc.cluster.local cluster.local\nnameserver 127.0.0.1\noptions ndots:5\n";

    /// Starts a name server for which the n-th name has the address 10.0.0.n.
    async fn name_server(names: &'static [&str]) -> u16 {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let port = socket.local_addr().unwrap().port();
        tokio::spawn(async move {
            let mut packet = [0; 1500];
            while let Ok((bytes, peer)) = socket.recv_from(&mut packet).await {
                let mut message = Message::from_vec(&packet[..bytes]).unwrap().into_response();
                let query = message.queries[0].clone();
                match names
                    .iter()
                    .position(|name| *name == query.name().to_ascii())
                {
                    None => message.metadata.response_code = ResponseCode::NXDomain,
                    Some(index) if query.query_type() == RecordType::A => {
                        let address = RData::from(IpAddr::from([10, 0, 0, index as u8 + 1]));
                        message.add_answer(Record::from_rdata(query.name().clone(), 5, address));
                    }
                    Some(_) => {}
                }
                socket
                    .send_to(&message.to_vec().unwrap(), peer)
                    .await
                    .unwrap();
            }
        });
        port
    }

    async fn first(host: &str, hosts: &str, resolv_conf: &str, port: u16) -> String {
        let found = lookup(host, hosts.as_bytes(), resolv_conf.as_bytes(), port).await;
        found.map_or_else(|error| error.to_string(), |found| found[0].to_string())
    }

    #[tokio::test]
    async fn search_domains_and_ndots_apply_as_in_resolv_conf() {
        let port = name_server(&[
            "kafka.prod.svc.cluster.local.",
            "kafka.prod.",
            "my_kafka.apps.svc.cluster.local.",
        ])
        .await;
        for (host, resolv_conf, expected) in [
            ("kafka.prod", POD, "10.0.0.1"),
            ("kafka.prod.svc", POD, "10.0.0.1"),
            ("kafka.prod.", POD, "10.0.0.2"),
            ("kafka.prod", &POD.replace("ndots:5", "ndots:1"), "10.0.0.2"),
            ("my_kafka", POD, "10.0.0.3"),
            ("kafka.prod", "", "10.0.0.2"),
            ("localhost", POD, "127.0.0.1"),
            (
                "other",
                POD,
                "failed to lookup address information: Name or service not known",
            ),
        ] {
            assert_eq!(first(host, "", resolv_conf, port).await, expected, "{host}");
        }
    }

    #[tokio::test]
    async fn the_hosts_file_precedes_the_search_domains() {
        let port = name_server(&["kafka.apps.svc.cluster.local."]).await;
        let hosts = "# Added by the kubelet.\n10.9.9.9\tbroker Kafka my_kafka # an alias\n";
        for host in ["kafka", "my_kafka"] {
            assert_eq!(first(host, hosts, POD, port).await, "10.9.9.9", "{host}");
        }
    }
}
