//! Grants and revokes permissions on a real broker, and parses the permissions that the manual
//! lists.

use std::sync::LazyLock;

use kafka_protocol::messages::create_acls_request::{AclCreation, CreateAclsRequest};
use kafka_protocol::messages::delete_acls_request::{DeleteAclsFilter, DeleteAclsRequest};
use regex::Regex;

use crate::admin::wait_for_changes;
use crate::client::text;
use crate::{Connection, Kafka, KafkaOptions};

/// The names of Kafka's `AclOperation`, in the order of their codes.
const OPERATIONS: [&str; 12] = [
    "Unknown",
    "Any",
    "All",
    "Read",
    "Write",
    "Create",
    "Delete",
    "Alter",
    "Describe",
    "ClusterAction",
    "DescribeConfigs",
    "AlterConfigs",
];
/// The codes of `AclPermissionType.ALLOW` and `DENY`.
const ALLOW: i8 = 3;
const DENY: i8 = 2;

/// The resource to which a permission applies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Resource {
    /// One topic, or `*` for all.
    Topic(String),
    TopicPrefix(String),
    Cluster,
}

/// An ACL that applies to all hosts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acl {
    pub user: String,
    pub operation: String,
    pub resource: Resource,
    pub allows: bool,
}

impl KafkaOptions {
    /// Enables ACL enforcement. These users and all clients of the plaintext listener are super
    /// users, so they are exempt.
    pub fn with_acls_except_for(self, users: &[&str]) -> Self {
        let users = users.iter().map(|user| format!(";User:{user}"));
        self.property(
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        )
        .property(
            "super.users",
            &format!("User:ANONYMOUS{}", String::from_iter(users)),
        )
    }
}

impl Acl {
    /// Parses the permissions that `text` lists, such as "Read and Write on `orders`".
    pub fn named_in(text: &str, user: &str) -> Vec<Self> {
        static PERMISSION: LazyLock<Regex> = LazyLock::new(|| {
            let operations = format!("(?:(?:{})(?:, | and )?)+", OPERATIONS[3..].join("|"));
            Regex::new(&format!(
                "({operations}) on (all topics|the cluster|(the topic prefix )?`([^`]+)`)"
            ))
            .unwrap()
        });
        let mut acls = Vec::new();
        for found in PERMISSION.captures_iter(text) {
            let resource = match (&found[2], found.get(3)) {
                ("all topics", _) => Resource::Topic("*".to_owned()),
                ("the cluster", _) => Resource::Cluster,
                (_, Some(_)) => Resource::TopicPrefix(found[4].to_owned()),
                (_, None) => Resource::Topic(found[4].to_owned()),
            };
            let words = found[1].split([',', ' ']);
            acls.extend(
                words
                    .filter(|word| OPERATIONS.contains(word))
                    .map(|operation| Self {
                        user: user.to_owned(),
                        operation: operation.to_owned(),
                        resource: resource.clone(),
                        allows: true,
                    }),
            );
        }
        acls
    }

    /// Creates the ACL on a single-broker cluster, and waits until the broker applies it.
    pub fn create(&self, kafka: &Kafka) {
        create(&kafka.bootstrap(), &self.creation());
    }

    /// Deletes the ACL from a single-broker cluster, and waits until the broker no longer applies
    /// it.
    pub fn delete(&self, kafka: &Kafka) {
        delete(&kafka.bootstrap(), &self.creation());
    }

    fn creation(&self) -> AclCreation {
        // The codes are those of `ResourceType` and `PatternType`.
        let (kind, pattern, name) = match &self.resource {
            Resource::Topic(name) => (2, 3, name.as_str()),
            Resource::TopicPrefix(prefix) => (2, 4, prefix.as_str()),
            Resource::Cluster => (4, 3, "kafka-cluster"),
        };
        let operation = OPERATIONS.iter().position(|name| *name == self.operation);
        AclCreation::default()
            .with_resource_type(kind)
            .with_resource_name(text(name))
            .with_resource_pattern_type(pattern)
            .with_principal(text(&format!("User:{}", self.user)))
            .with_host(text("*"))
            .with_operation(operation.unwrap() as i8)
            .with_permission_type(if self.allows { ALLOW } else { DENY })
    }
}

/// Creates an ACL, and waits until the broker at `address` applies it. The response to CreateAcls
/// may arrive earlier.
pub fn create(address: &str, acl: &AclCreation) {
    let request = CreateAclsRequest::default().with_creations(vec![acl.clone()]);
    let response = Connection::open(address).ask(&request, 3);
    assert_eq!(response.results[0].error_code, 0, "{response:?}");
    wait_for_changes(address);
}

/// Deletes an ACL, and waits until the broker at `address` no longer applies it.
pub fn delete(address: &str, acl: &AclCreation) {
    let filter = DeleteAclsFilter::default()
        .with_resource_type_filter(acl.resource_type)
        .with_resource_name_filter(Some(acl.resource_name.clone()))
        .with_pattern_type_filter(acl.resource_pattern_type)
        .with_principal_filter(Some(acl.principal.clone()))
        .with_host_filter(Some(acl.host.clone()))
        .with_operation(acl.operation)
        .with_permission_type(acl.permission_type);
    let request = DeleteAclsRequest::default().with_filters(vec![filter]);
    let response = Connection::open(address).ask(&request, 3);
    assert_eq!(response.filter_results[0].error_code, 0, "{response:?}");
    wait_for_changes(address);
}
