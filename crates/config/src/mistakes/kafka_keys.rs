//! Maps Kafka broker and client settings to the equivalent sizegate keys, for suggestions.

/// Kafka's name with underscores, and the dotted path of the equivalent key.
const EQUIVALENTS: [(&str, &str); 6] = [
    ("max_message_bytes", "limits.batch_bytes"),
    ("message_max_bytes", "limits.batch_bytes"),
    ("max_request_size", "limits.estimate_bytes"),
    ("socket_request_max_bytes", "listener.frame_bytes"),
    ("connections_max_idle_ms", "listener.idle_timeout"),
    ("bootstrap_servers", "cluster.bootstrap_servers"),
];

/// Returns the key to suggest for a Kafka setting that was written in a section with these
/// `fields`.
pub(crate) fn equivalent(key: &str, fields: &[&str]) -> Option<&'static str> {
    let name = key.to_lowercase().replace(['.', '-'], "_");
    // The section has a key of its own for this setting, as `topic_config` and a family do.
    if fields.iter().any(|field| field.ends_with(&name)) {
        return None;
    }
    let (_, path) = EQUIVALENTS.iter().find(|(kafka, _)| *kafka == name)?;
    let last = path.rsplit('.').next()?;
    Some(if fields.contains(&last) { last } else { path })
}
