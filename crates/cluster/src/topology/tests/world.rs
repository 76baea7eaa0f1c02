//! Two clusters, the name that leads to one of them, and the changes that happen to them.

use sizegate_config::HostPort;
use sizegate_test_support::Random;

use crate::topology::Source;

/// The host of the load balancer.
pub(super) const NAME: &str = "name";

/// An address is a host on a port: 9092 for the clients' listener, and 9093 for the admin listener.
pub(super) fn address(host: &str, port: u16) -> HostPort {
    let host = host.to_owned();
    HostPort { host, port }
}

#[derive(Debug)]
pub(super) struct Site {
    pub id: String,
    pub is_up: bool,
    /// The hosts of the brokers 0, 1 and so on.
    pub hosts: Vec<String>,
    /// The earlier hosts that the last broker still lists, while it has lost its controller.
    stale_hosts: Option<Vec<String>>,
    /// The number of brokers that have started.
    started: usize,
}

#[derive(Debug)]
pub(super) struct World {
    pub sites: [Site; 2],
    /// The site that the name leads to on each listener.
    targets: [usize; 2],
    pub has_admin_listener: bool,
    changes: u64,
}

impl World {
    pub(super) fn new(random: &mut Random) -> Self {
        let sites = ["a", "b"].map(|id| {
            let hosts = Vec::from_iter((0..random.between(1, 3)).map(|node| format!("{id}{node}")));
            Site {
                id: id.to_owned(),
                is_up: true,
                started: hosts.len(),
                hosts,
                stale_hosts: None,
            }
        });
        Self {
            sites,
            targets: [0; 2],
            has_admin_listener: random.one_in(4),
            changes: 0,
        }
    }

    pub(super) fn port(&self, source: Source) -> u16 {
        9092 + u16::from(self.has_admin_listener && source == Source::ControlPlane)
    }

    pub(super) const fn has_changed(&self) -> bool {
        self.changes > 0
    }

    /// Returns the site and the broker that answer at an address. A host may have a prefix, such as
    /// `x.`.
    pub(super) fn resolve(&self, address: &HostPort) -> Option<(&Site, usize)> {
        let host = address.host.rsplit('.').next().unwrap();
        let by_name = (host == NAME).then(|| {
            (
                &self.sites[self.targets[usize::from(address.port - 9092)]],
                0,
            )
        });
        let mut sites = self.sites.iter().rev();
        let by_host =
            || sites.find_map(|site| Some((site, site.hosts.iter().position(|own| own == host)?)));
        by_name
            .or_else(by_host)
            .filter(|(site, node)| site.is_up && *node < site.started)
    }

    /// Returns the id and the brokers that a server reports, with this prefix before each host.
    pub(super) fn metadata(
        &self,
        server: &HostPort,
        prefix: &str,
    ) -> Option<(String, Vec<(i32, HostPort)>)> {
        let (site, node) = self.resolve(server)?;
        let hosts = match &site.stale_hosts {
            Some(stale) if node + 1 == site.hosts.len() => stale,
            _ => &site.hosts,
        };
        let hosts = hosts.iter().take(site.started);
        let addresses = hosts.map(|host| address(&format!("{prefix}{host}"), server.port));
        Some((site.id.clone(), (0..).zip(addresses).collect()))
    }

    /// Makes one random change, and returns its description.
    pub(super) fn change(&mut self, random: &mut Random) -> String {
        self.changes += 1;
        let index = random.index(2);
        let fresh = format!("n{}", self.changes);
        let site = &mut self.sites[index];
        let node = random.index(site.hosts.len());
        match random.below(10) {
            0 => self.targets = [index; 2],
            1 => self.targets[random.index(2)] = index,
            2 => site.id = fresh,
            // The brokers get their own volumes back, or some other ones.
            3 => site.id = format!("{}{}", ["a", "b"][index], random.choose(&["", "'"])),
            4 => (site.id, site.started) = (fresh, 1),
            5 => (site.is_up, site.started) = (!random.one_in(3), site.hosts.len()),
            6 => site.hosts[node] = fresh,
            7 => site.hosts[node] = format!("{}{node}", ["a", "b"][index]),
            8 => site.stale_hosts = random.one_in(2).then(|| site.hosts.clone()),
            _ => self.sites[1].hosts[0] = self.sites[0].hosts.last().unwrap().clone(),
        }
        format!("{self:?}")
    }
}
