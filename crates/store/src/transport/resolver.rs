//! Makes the store's HTTP clients use sizegate's name resolution.

use std::net::SocketAddr;

use object_store::client::{DnsFuture, DnsResolver};
use object_store::{ClientConfigKey, ClientOptions};
use reqwest::dns::{Addrs, Name, Resolve, Resolving};

#[derive(Debug, Clone, Copy)]
pub(super) struct Resolver {
    /// Spread the connections over all addresses of a host.
    shuffles: bool,
}

impl Resolver {
    pub(super) fn new(options: &ClientOptions) -> Self {
        Self {
            shuffles: super::is_on(options, ClientConfigKey::RandomizeAddresses),
        }
    }

    async fn lookup(self, host: &str) -> std::io::Result<Vec<SocketAddr>> {
        let mut addresses = sizegate_dns::lookup_host(host, 0).await?;
        if self.shuffles {
            addresses.sort_by_cached_key(|_| uuid::Uuid::new_v4());
        }
        Ok(addresses)
    }
}

impl Resolve for Resolver {
    fn resolve(&self, name: Name) -> Resolving {
        let resolver = *self;
        Box::pin(
            async move { Ok(Box::new(resolver.lookup(name.as_str()).await?.into_iter()) as Addrs) },
        )
    }
}

impl DnsResolver for Resolver {
    fn resolve(&self, host: &str) -> DnsFuture {
        let resolver = *self;
        let host = host.to_owned();
        Box::pin(async move {
            Ok(resolver
                .lookup(&host)
                .await?
                .iter()
                .map(SocketAddr::ip)
                .collect())
        })
    }
}
