//! Brokers with older protocol versions, and brokers other than Apache Kafka.
