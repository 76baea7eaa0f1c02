//! A resolver that behaves like `hosts: files dns` without calling the C library.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use hickory_resolver::config::{
    LookupIpStrategy, ResolveHosts, ResolverConfig, ServerOrderingStrategy,
};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::op::Query;
use hickory_resolver::proto::rr::{Name, RecordType};
use hickory_resolver::system_conf::parse_resolv_conf;
use hickory_resolver::{Hosts, Resolver, TokioResolver};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

/// The time that a name server has before the next one is also asked. The C library waits 5 s for
/// each search domain, which would exceed the 8 s allowed for connecting to a broker.
const HEAD_START: Duration = Duration::from_secs(1);
/// The `options` of `resolv.conf` that apply.
const SUPPORTED_OPTIONS: [&str; 4] = ["ndots:", "timeout:", "attempts:", "edns0"];

/// Resolves `host` with these files. They are read on a blocking thread, because the caller serves
/// clients and a container mounts them from a disk that can hang.
pub(super) async fn lookup_in_files(
    host: &str,
    hosts_file: &str,
    resolv_conf_file: &str,
) -> io::Result<Vec<IpAddr>> {
    let files = [hosts_file, resolv_conf_file].map(str::to_owned);
    let read = move || files.map(|file| std::fs::read(file).unwrap_or_default());
    let [hosts, resolv_conf] = crate::run_blocking(read).await?;
    lookup(host, &hosts, &resolv_conf, 53).await
}

/// Resolves `host` with the given contents of `/etc/hosts` and `/etc/resolv.conf`. IPv4 addresses
/// come first.
async fn lookup(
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
    let resolv_conf = supported_settings(&String::from_utf8_lossy(resolv_conf));
    // Without a `nameserver` line, the name server is the local machine.
    let parsed = parse_resolv_conf(&resolv_conf)
        .or_else(|_| parse_resolv_conf(resolv_conf + "\nnameserver 127.0.0.1"));
    let (config, mut options) = parsed.map_err(failure)?;
    let mut servers = config.name_servers().to_vec();
    for connection in servers
        .iter_mut()
        .flat_map(|server| &mut server.connections)
    {
        connection.port = dns_port;
    }
    // The domain of the host's own name applies only if there is no search list.
    let domain = if config.search().is_empty() {
        config.domain()
    } else {
        None
    };
    let names = search_names(
        &name,
        domain.into_iter().chain(config.search()),
        options.ndots,
    );
    options.timeout = options.timeout.max(HEAD_START);
    options.ip_strategy = LookupIpStrategy::Ipv4AndIpv6;
    options.use_hosts_file = ResolveHosts::Never;
    // The servers may know different names, so a later one is asked only if the earlier ones fail.
    options.server_ordering_strategy = ServerOrderingStrategy::UserProvidedOrder;
    options.num_concurrent_reqs = 1;
    // Hickory moves on after SERVFAIL, but not after REFUSED or a timeout. Each server therefore
    // heads its own resolver.
    let resolvers = (0..servers.len()).map(|first| {
        let servers = servers.iter().skip(first).cloned().collect();
        let config = ResolverConfig::from_parts(None, Vec::new(), servers);
        let builder = Resolver::builder_with_config(config, TokioRuntimeProvider::default());
        builder
            .with_options(options.clone())
            .build()
            .map_err(failure)
    });
    first_answer(&names, resolvers, options.timeout).await
}

/// Returns the absolute names to try, in the order of `resolv.conf(5)`.
fn search_names<'a>(
    name: &Name,
    domains: impl Iterator<Item = &'a Name>,
    ndots: usize,
) -> Vec<Name> {
    if name.is_fqdn() {
        return vec![name.clone()];
    }
    let mut names: Vec<Name> = domains
        .filter_map(|domain| name.clone().append_domain(domain).ok())
        .collect();
    let is_first = usize::from(name.num_labels()) > ndots || name.is_localhost();
    let mut absolute = name.clone();
    absolute.set_fqdn(true);
    names.insert(if is_first { 0 } else { names.len() }, absolute);
    names
}

/// Returns the addresses of the first name that has any, or `None` if the server says of every name
/// that it has none.
async fn search(resolver: TokioResolver, names: Vec<Name>) -> io::Result<Option<Vec<IpAddr>>> {
    let mut result = Ok(None);
    for name in names {
        match resolver.lookup_ip(name).await {
            Ok(found) => return Ok(Some(found.iter().collect())),
            Err(error) if error.is_no_records_found() => {}
            Err(error) => result = Err(failure(error)),
        }
    }
    result
}

/// Starts each resolver when the previous one has failed or used its head start, and returns the
/// first addresses.
///
/// Once a server reports that the name does not exist, no further one is asked. Those already asked
/// may still know the name, so they get the rest of `server_timeout`.
async fn first_answer(
    names: &[Name],
    mut resolvers: impl Iterator<Item = io::Result<TokioResolver>>,
    server_timeout: Duration,
) -> io::Result<Vec<IpAddr>> {
    let started = Instant::now();
    let mut running = JoinSet::new();
    let mut is_unknown = false;
    let mut last_error = None;
    while !is_unknown || started.elapsed() < server_timeout {
        if !is_unknown && let Some(resolver) = resolvers.next().transpose()? {
            running.spawn(search(resolver, names.to_vec()));
        }
        let Ok(finished) = timeout(HEAD_START, running.join_next()).await else {
            continue;
        };
        match finished.transpose()? {
            Some(Ok(Some(found))) => return Ok(found),
            Some(Ok(None)) => is_unknown = true,
            Some(Err(error)) => last_error = Some(error),
            None => break,
        }
    }
    Err(match last_error {
        Some(error) if !is_unknown => error,
        _ => failure("Name or service not known"),
    })
}

/// Removes the settings that Hickory would reject or warn about on every lookup, such as a
/// malformed search domain.
fn supported_settings(resolv_conf: &str) -> String {
    let lines = resolv_conf.lines().filter_map(|line| {
        let mut words = line.split(['#', ';']).next()?.split_whitespace();
        let key = words.next()?;
        let is_supported = |word: &&str| match key {
            "nameserver" => word
                .split('%')
                .next()
                .is_some_and(|ip| ip.parse::<IpAddr>().is_ok()),
            "search" | "domain" => Name::from_str_relaxed(word).is_ok(),
            "options" => SUPPORTED_OPTIONS
                .iter()
                .any(|option| word.starts_with(option)),
            _ => false,
        };
        // The C library ignores the further words of a line that takes one value.
        let max_values = if matches!(key, "nameserver" | "domain") {
            1
        } else {
            usize::MAX
        };
        let values: Vec<&str> = words.take(max_values).filter(is_supported).collect();
        (!values.is_empty()).then(|| format!("{key} {}\n", values.join(" ")))
    });
    lines.collect()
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

    const UNKNOWN: &str = "failed to lookup address information: Name or service not known";
    const KAFKA: &[&str] = &["kafka.prod."];

    #[derive(Debug, Clone, Copy)]
    enum Server {
        /// A server that resolves the n-th of these names to 10.0.0.n.
        Knows(&'static [&'static str]),
        /// A server that resolves names like `Knows`, but responds only after `HEAD_START` has
        /// elapsed.
        Slow(&'static [&'static str]),
        Fails(ResponseCode),
        /// A server that returns `REFUSED` for these names and `NXDOMAIN` for all others.
        Refuses(&'static [&'static str]),
        Silent,
    }
    use Server::{Fails, Knows, Refuses, Silent, Slow};

    async fn serve(socket: UdpSocket, server: Server) {
        if let Slow(_) = server {
            tokio::time::sleep(2 * HEAD_START).await;
        }
        let mut packet = [0; 1500];
        while let Ok((bytes, peer)) = socket.recv_from(&mut packet).await {
            let mut message = Message::from_vec(&packet[..bytes]).unwrap().into_response();
            let query = message.queries[0].clone();
            match server {
                Silent => continue,
                Fails(code) => message.metadata.response_code = code,
                Refuses(names) if names.contains(&&*query.name().to_ascii()) => {
                    message.metadata.response_code = ResponseCode::Refused;
                }
                Refuses(_) => message.metadata.response_code = ResponseCode::NXDomain,
                Knows(names) | Slow(names) => match names
                    .iter()
                    .position(|name| *name == query.name().to_ascii())
                {
                    None => message.metadata.response_code = ResponseCode::NXDomain,
                    Some(index) if query.query_type() == RecordType::A => {
                        let address = RData::from(IpAddr::from([10, 0, 0, index as u8 + 1]));
                        message.add_answer(Record::from_rdata(query.name().clone(), 5, address));
                    }
                    Some(_) => {}
                },
            }
            socket
                .send_to(&message.to_vec().unwrap(), peer)
                .await
                .unwrap();
        }
    }

    /// Starts the servers at 127.0.0.1, 127.0.0.2 and so on. Returns the port, which is the same
    /// for all of them.
    async fn name_servers(servers: &[Server]) -> u16 {
        let mut port = 0;
        for (n, server) in (1..).zip(servers) {
            let socket = UdpSocket::bind((IpAddr::from([127, 0, 0, n]), port))
                .await
                .unwrap();
            port = socket.local_addr().unwrap().port();
            tokio::spawn(serve(socket, *server));
        }
        port
    }

    async fn name_server(names: &'static [&str]) -> u16 {
        name_servers(&[Knows(names)]).await
    }

    /// Resolves `kafka.prod` with three search domains configured. Panics if that takes longer than
    /// the connect timeout.
    async fn resolved_by(servers: &[Server], options: &str) -> String {
        let port = name_servers(servers).await;
        let others = (2..=servers.len()).map(|n| format!("nameserver 127.0.0.{n}\n"));
        let resolv_conf = format!("{POD}{}{options}", others.collect::<String>());
        let found = timeout(
            Duration::from_secs(8),
            first("kafka.prod", "", &resolv_conf, port),
        );
        found
            .await
            .unwrap_or_else(|_| panic!("{servers:?}: timed out"))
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
            ("other", POD, UNKNOWN),
        ] {
            assert_eq!(first(host, "", resolv_conf, port).await, expected, "{host}");
        }
    }

    #[tokio::test]
    async fn a_later_server_answers_if_the_earlier_ones_fail() {
        for failing in [
            &[Silent][..],
            &[Fails(ResponseCode::Refused)],
            &[Fails(ResponseCode::ServFail)],
            &[Fails(ResponseCode::NotImp), Silent],
        ] {
            let servers = [failing, &[Knows(KAFKA)]].concat();
            assert_eq!(resolved_by(&servers, "").await, "10.0.0.1", "{servers:?}");
        }
    }

    #[tokio::test]
    async fn a_refused_name_goes_to_the_next_server_although_its_search_domains_do_not_exist() {
        for options in ["", "options ndots:1"] {
            assert_eq!(
                resolved_by(&[Refuses(KAFKA), Knows(KAFKA)], options).await,
                "10.0.0.1",
                "{options}"
            );
        }
    }

    #[tokio::test]
    async fn only_the_first_word_of_a_nameserver_line_counts() {
        let port = name_servers(&[Knows(&[]), Knows(KAFKA)]).await;
        for resolv_conf in [
            "nameserver 127.0.0.2 primary",
            "nameserver 127.0.0.2 127.0.0.1",
            "nameserver dns\nnameserver 127.0.0.2",
        ] {
            assert_eq!(
                first("kafka.prod", "", resolv_conf, port).await,
                "10.0.0.1",
                "{resolv_conf}"
            );
        }
    }

    #[tokio::test]
    async fn the_first_working_server_decides_whether_a_name_exists() {
        assert_eq!(resolved_by(&[Knows(&[]), Knows(KAFKA)], "").await, UNKNOWN);
        assert_eq!(
            resolved_by(&[Slow(KAFKA), Knows(&[])], "").await,
            "10.0.0.1"
        );
        assert_eq!(
            resolved_by(&[Silent, Knows(&[])], "options timeout:2").await,
            UNKNOWN
        );
    }

    #[tokio::test]
    async fn the_error_names_the_cause_if_every_server_fails() {
        let error = resolved_by(&[Fails(ResponseCode::Refused); 2], "").await;
        assert!(error.contains("Refused"), "{error}");
    }

    #[tokio::test]
    async fn malformed_search_domains_and_unsupported_options_are_skipped() {
        let port = name_server(KAFKA).await;
        let resolv_conf = format!(
            "search a..b {} prod # comment\noptions rotate unheard-of timeout:0",
            "x".repeat(64)
        );
        assert_eq!(first("kafka", "", &resolv_conf, port).await, "10.0.0.1");
        // Connections are opened in spawned tasks, so the future must be `Send`.
        let found = tokio::spawn(first("kafka.prod", "", "domain a..b", port));
        assert_eq!(found.await.unwrap(), "10.0.0.1");
    }

    #[tokio::test]
    async fn the_hosts_file_precedes_the_search_domains() {
        let port = name_server(&["kafka.apps.svc.cluster.local."]).await;
        let hosts = "# Added by the kubelet.\n10.9.9.9\tbroker Kafka my_kafka # an alias\n";
        for host in ["kafka", "my_kafka"] {
            assert_eq!(first(host, hosts, POD, port).await, "10.9.9.9", "{host}");
        }
    }

    #[tokio::test]
    async fn a_hosts_file_that_hangs_does_not_block_the_calling_thread() {
        let dir = tempfile::tempdir().unwrap();
        let fifo = dir.path().join("hosts").display().to_string();
        let made = std::process::Command::new("mkfifo").arg(&fifo).status();
        assert!(made.unwrap().success());
        // The read completes only after the write. Both run on this thread, so a blocking read
        // would deadlock.
        let (found, written) = tokio::join!(
            biased;
            lookup_in_files("kafka", &fifo, "/dev/null"),
            tokio::fs::write(&fifo, "10.0.0.1 kafka\n"),
        );
        written.unwrap();
        assert_eq!(found.unwrap(), [IpAddr::from([10, 0, 0, 1])]);
    }
}
