//! Kafka Streams with offloaded values.
