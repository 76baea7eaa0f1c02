//! Validates a response before kafka-protocol decodes it. That decoder only limits an array's count
//! to the remaining bytes, so a false count would make it reserve over a hundred bytes for each of
//! them.
//!
//! Invariant: a response passes only if every array element and byte that it declares is present.
//! Validation allocates nothing. An API without a shape in this module is never decoded.

use kafka_protocol::messages::ApiKey;
use sizegate_protocol::wire::{Malformed, MalformedReason, Reader};

/// One field of a message, with its type and the versions that have it.
struct ShapeField {
    name: &'static str,
    kind: FieldType,
    versions: (i16, i16),
}

enum FieldType {
    Fixed(usize),
    Text,
    Bytes,
    Array(&'static [ShapeField]),
}

/// The layout of one API's response, excluding the header.
struct Shape {
    api: ApiKey,
    versions: (i16, i16),
    first_flexible: i16,
    fields: &'static [ShapeField],
}

const fn field(name: &'static str, kind: FieldType) -> ShapeField {
    since(0, name, kind)
}

const fn since(version: i16, name: &'static str, kind: FieldType) -> ShapeField {
    ShapeField {
        name,
        kind,
        versions: (version, i16::MAX),
    }
}

/// The supported responses. Versions with tagged fields that kafka-protocol knows must not be
/// listed: it decodes those fields regardless of their declared size, so skipping over them proves
/// nothing.
const SHAPES: &[Shape] = &[
    Shape {
        api: ApiKey::SaslHandshake,
        versions: (0, 1),
        first_flexible: i16::MAX,
        fields: &[
            field("error_code", FieldType::Fixed(2)),
            field(
                "mechanisms",
                FieldType::Array(&[field("mechanism", FieldType::Text)]),
            ),
        ],
    },
    Shape {
        api: ApiKey::SaslAuthenticate,
        versions: (0, 2),
        first_flexible: 2,
        fields: &[
            field("error_code", FieldType::Fixed(2)),
            field("error_message", FieldType::Text),
            field("auth_bytes", FieldType::Bytes),
            since(1, "session_lifetime_ms", FieldType::Fixed(8)),
        ],
    },
    Shape {
        api: ApiKey::DescribeConfigs,
        // A response of version 0 is upgraded to version 1 before it is validated.
        versions: (0, 4),
        first_flexible: 4,
        fields: &[
            field("throttle_time_ms", FieldType::Fixed(4)),
            field(
                "results",
                FieldType::Array(&[
                    field("error_code", FieldType::Fixed(2)),
                    field("error_message", FieldType::Text),
                    field("resource_type", FieldType::Fixed(1)),
                    field("resource_name", FieldType::Text),
                    field(
                        "configs",
                        FieldType::Array(&[
                            field("name", FieldType::Text),
                            field("value", FieldType::Text),
                            field("read_only", FieldType::Fixed(1)),
                            field("config_source", FieldType::Fixed(1)),
                            field("is_sensitive", FieldType::Fixed(1)),
                            field(
                                "synonyms",
                                FieldType::Array(&[
                                    field("name", FieldType::Text),
                                    field("value", FieldType::Text),
                                    field("source", FieldType::Fixed(1)),
                                ]),
                            ),
                            since(3, "config_type", FieldType::Fixed(1)),
                            since(3, "documentation", FieldType::Text),
                        ]),
                    ),
                ]),
            ),
        ],
    },
    Shape {
        api: ApiKey::DescribeAcls,
        versions: (1, 3),
        first_flexible: 2,
        fields: &[
            field("throttle_time_ms", FieldType::Fixed(4)),
            field("error_code", FieldType::Fixed(2)),
            field("error_message", FieldType::Text),
            field(
                "resources",
                FieldType::Array(&[
                    field("resource_type", FieldType::Fixed(1)),
                    field("resource_name", FieldType::Text),
                    field("pattern_type", FieldType::Fixed(1)),
                    field(
                        "acls",
                        FieldType::Array(&[
                            field("principal", FieldType::Text),
                            field("host", FieldType::Text),
                            field("operation", FieldType::Fixed(1)),
                            field("permission_type", FieldType::Fixed(1)),
                        ]),
                    ),
                ]),
            ),
        ],
    },
    // From version 5 on there are tagged fields that kafka-protocol knows.
    Shape {
        api: ApiKey::CreateTopics,
        versions: (4, 4),
        first_flexible: 5,
        fields: &[
            field("throttle_time_ms", FieldType::Fixed(4)),
            field(
                "topics",
                FieldType::Array(&[
                    field("name", FieldType::Text),
                    field("error_code", FieldType::Fixed(2)),
                    field("error_message", FieldType::Text),
                ]),
            ),
        ],
    },
    Shape {
        api: ApiKey::DeleteTopics,
        versions: (1, 3),
        first_flexible: 4,
        fields: &[
            field("throttle_time_ms", FieldType::Fixed(4)),
            field(
                "responses",
                FieldType::Array(&[
                    field("name", FieldType::Text),
                    field("error_code", FieldType::Fixed(2)),
                ]),
            ),
        ],
    },
    Shape {
        api: ApiKey::InitProducerId,
        versions: (0, 5),
        first_flexible: 2,
        fields: &[
            field("throttle_time_ms", FieldType::Fixed(4)),
            field("error_code", FieldType::Fixed(2)),
            field("producer_id", FieldType::Fixed(8)),
            field("producer_epoch", FieldType::Fixed(2)),
        ],
    },
    // From version 10 on there are tagged fields that kafka-protocol knows.
    Shape {
        api: ApiKey::Produce,
        versions: (3, 9),
        first_flexible: 9,
        fields: &[
            field(
                "responses",
                FieldType::Array(&[
                    field("name", FieldType::Text),
                    field(
                        "partition_responses",
                        FieldType::Array(&[
                            field("index", FieldType::Fixed(4)),
                            field("error_code", FieldType::Fixed(2)),
                            field("base_offset", FieldType::Fixed(8)),
                            field("log_append_time_ms", FieldType::Fixed(8)),
                            since(5, "log_start_offset", FieldType::Fixed(8)),
                            since(
                                8,
                                "record_errors",
                                FieldType::Array(&[
                                    field("batch_index", FieldType::Fixed(4)),
                                    field("batch_index_error_message", FieldType::Text),
                                ]),
                            ),
                            since(8, "error_message", FieldType::Text),
                        ]),
                    ),
                ]),
            ),
            field("throttle_time_ms", FieldType::Fixed(4)),
        ],
    },
    Shape {
        api: ApiKey::ListOffsets,
        versions: (1, 6),
        first_flexible: 6,
        fields: &[
            since(2, "throttle_time_ms", FieldType::Fixed(4)),
            field(
                "topics",
                FieldType::Array(&[
                    field("name", FieldType::Text),
                    field(
                        "partitions",
                        FieldType::Array(&[
                            field("partition_index", FieldType::Fixed(4)),
                            field("error_code", FieldType::Fixed(2)),
                            field("timestamp", FieldType::Fixed(8)),
                            field("offset", FieldType::Fixed(8)),
                            since(4, "leader_epoch", FieldType::Fixed(4)),
                        ]),
                    ),
                ]),
            ),
        ],
    },
    // Version 2 is the first with `current_leader_epoch`.
    Shape {
        api: ApiKey::OffsetForLeaderEpoch,
        versions: (2, 4),
        first_flexible: 4,
        fields: &[
            field("throttle_time_ms", FieldType::Fixed(4)),
            field(
                "topics",
                FieldType::Array(&[
                    field("topic", FieldType::Text),
                    field(
                        "partitions",
                        FieldType::Array(&[
                            field("error_code", FieldType::Fixed(2)),
                            field("partition", FieldType::Fixed(4)),
                            field("leader_epoch", FieldType::Fixed(4)),
                            field("end_offset", FieldType::Fixed(8)),
                        ]),
                    ),
                ]),
            ),
        ],
    },
    Shape {
        api: ApiKey::IncrementalAlterConfigs,
        versions: (0, 1),
        first_flexible: 1,
        fields: &[
            field("throttle_time_ms", FieldType::Fixed(4)),
            field(
                "responses",
                FieldType::Array(&[
                    field("error_code", FieldType::Fixed(2)),
                    field("error_message", FieldType::Text),
                    field("resource_type", FieldType::Fixed(1)),
                    field("resource_name", FieldType::Text),
                ]),
            ),
        ],
    },
];

/// Returns the versions of an API whose responses can be validated, or `None` if the API has no
/// shape.
pub(crate) fn versions(api: ApiKey) -> Option<(i16, i16)> {
    shape(api).map(|shape| shape.versions)
}

/// Checks that the body contains every element and byte that it declares.
pub(crate) fn check_shape(api: ApiKey, version: i16, body: &[u8]) -> Result<(), Malformed> {
    let unsupported = Malformed::new("api_version", MalformedReason::UnsupportedVersion);
    let shape = shape(api).ok_or(unsupported)?;
    if version < shape.versions.0 || version > shape.versions.1 {
        return Err(unsupported);
    }
    let flexible = version >= shape.first_flexible;
    walk(&mut Reader::new(body), shape.fields, version, flexible)
}

fn shape(api: ApiKey) -> Option<&'static Shape> {
    SHAPES.iter().find(|shape| shape.api == api)
}

fn walk(
    r: &mut Reader<'_>,
    fields: &'static [ShapeField],
    version: i16,
    flexible: bool,
) -> Result<(), Malformed> {
    for field in fields {
        if version < field.versions.0 || version > field.versions.1 {
            continue;
        }
        match &field.kind {
            FieldType::Fixed(bytes) => {
                r.take(*bytes, field.name)?;
            }
            FieldType::Text => {
                r.string(flexible, field.name)?;
            }
            FieldType::Bytes => {
                r.bytes(flexible, field.name)?;
            }
            FieldType::Array(element) => {
                for _ in 0..r.count(flexible, field.name)?.unwrap_or(0) {
                    walk(r, element, version, flexible)?;
                }
            }
        }
    }
    if flexible {
        r.skip_tags("tagged_fields")?;
    }
    Ok(())
}
