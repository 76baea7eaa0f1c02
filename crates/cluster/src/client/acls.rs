//! Builds DescribeAcls requests.

use kafka_protocol::messages::DescribeAclsRequest;

/// `ANY` in `ResourceType`, `PatternType`, `AclOperation` and `AclPermissionType`.
pub(crate) const ANY: i8 = 1;
/// `AclPermissionType.DENY`
pub(crate) const DENY: i8 = 2;

/// Builds a request for all ACLs of this permission type.
pub(crate) fn request(permission_type: i8) -> DescribeAclsRequest {
    DescribeAclsRequest::default()
        .with_resource_type_filter(ANY)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(ANY)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(ANY)
        .with_permission_type(permission_type)
}
