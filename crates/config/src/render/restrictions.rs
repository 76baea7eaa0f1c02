//! Renders a rule's `topic_config` and `codecs`.

use serde_json::{Map, Value, json};

use crate::types::restrictions::{Bounds, Codecs, TopicConfig};
use crate::types::sizes::size_text;

impl Bounds {
    /// Renders the bounds in the format of the configuration file.
    pub fn to_json(self) -> Value {
        let mut section = Map::new();
        for (key, bound) in [("min", self.min), ("max", self.max)] {
            if let Some(bytes) = bound {
                section.insert(key.to_owned(), json!(size_text(bytes)));
            }
        }
        Value::Object(section)
    }
}

impl TopicConfig {
    /// Renders the section in the format of the configuration file.
    pub fn to_json(&self) -> Value {
        let mut section = Map::new();
        for (key, bounds) in [
            ("max_message_bytes", self.max_message_bytes),
            ("segment_bytes", self.segment_bytes),
        ] {
            if let Some(bounds) = bounds {
                section.insert(key.to_owned(), bounds.to_json());
            }
        }
        if !self.compression_type.is_empty() {
            section.insert("compression_type".to_owned(), json!(self.compression_type));
        }
        section.insert("brokers".to_owned(), json!(self.brokers));
        Value::Object(section)
    }
}

impl Codecs {
    /// Renders the section in the format of the configuration file.
    pub fn to_json(&self) -> Value {
        json!({
            "allow": self.allow,
            "above": size_text(self.above_bytes),
            "unless_incompressible": self.unless_incompressible,
        })
    }
}
