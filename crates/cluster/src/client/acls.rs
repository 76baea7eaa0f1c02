//! Lists the ACLs that name a host.

use std::net::IpAddr;

use ipnet::IpNet;
use kafka_protocol::messages::{DescribeAclsRequest, DescribeAclsResponse};
use sizegate_net::deadline_in;
use sizegate_policy::facts::HostAcl;
use sizegate_protocol::error_code::{CLUSTER_AUTHORIZATION_FAILED, SECURITY_DISABLED};

use super::call_error::CallError;
use super::link::Link;
use super::responses::failure_name;
use crate::timeouts::REQUEST_TIMEOUT;

/// `ANY` in `ResourceType`, `PatternType` and `AclOperation`.
const ANY: i8 = 1;
/// `AclPermissionType.DENY`
pub(crate) const DENY: i8 = 2;
/// `AclPermissionType.ALLOW`
pub(crate) const ALLOW: i8 = 3;

/// The result of asking a broker for its ACLs.
pub(crate) enum Listing {
    Listed(Vec<HostAcl>),
    NoAuthorizer,
    /// sizegate's login lacks Describe on the cluster.
    Forbidden,
    /// The request has failed with this error, for example because the authorizer cannot list ACLs.
    Failed(String),
}

/// Lists the ACLs of this permission type that name a host.
pub(crate) async fn list(link: &mut Link, permission_type: i8) -> Listing {
    let request = DescribeAclsRequest::default()
        .with_resource_type_filter(ANY)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(ANY)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(ANY)
        .with_permission_type(permission_type);
    match link.call(&request, deadline_in(REQUEST_TIMEOUT)).await {
        Ok(response) => match response.error_code {
            CLUSTER_AUTHORIZATION_FAILED => Listing::Forbidden,
            SECURITY_DISABLED => Listing::NoAuthorizer,
            code => failure_name(code)
                .map_or_else(|| Listing::Listed(by_host(&response)), Listing::Failed),
        },
        Err(CallError::Unsupported { .. }) => Listing::NoAuthorizer,
        Err(error) => Listing::Failed(error.to_string()),
    }
}

/// Parses an ACL's host as an address or a network.
pub(crate) fn network(host: &str) -> Option<IpNet> {
    let address = || host.parse::<IpAddr>().map(IpNet::from).ok();
    host.parse().ok().or_else(address)
}

/// Returns the ACLs that name specific hosts. Those for every host (`*`, `0.0.0.0/0` and `::/0`)
/// are omitted, because brokers apply them to sizegate's clients too.
fn by_host(response: &DescribeAclsResponse) -> Vec<HostAcl> {
    let is_every_host =
        |host: &str| host == "*" || network(host).is_some_and(|network| network.prefix_len() == 0);
    let acls = response.resources.iter().flat_map(|resource| {
        let by_host = resource.acls.iter().filter(|acl| !is_every_host(&acl.host));
        by_host.map(|acl| HostAcl {
            principal: acl.principal.to_string(),
            host: acl.host.to_string(),
            resource: resource.resource_name.to_string(),
            denies: acl.permission_type == DENY,
        })
    });
    acls.collect()
}
