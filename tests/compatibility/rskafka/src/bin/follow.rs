//! Follows partition 0 of each topic from its beginning, with one default consumer per topic, until
//! it is stopped.
//!
//! Arguments: `bootstrap= topics=a,b:read_committed`. An isolation level is ignored, because
//! rskafka has no such setting. The client prints one JSON line for each record.

use std::collections::HashMap;
use std::error::Error;
use std::sync::Arc;

use futures::StreamExt as _;
use rskafka::client::ClientBuilder;
use rskafka::client::consumer::{StartOffset, StreamConsumerBuilder};
use rskafka::client::partition::UnknownTopicHandling;

async fn follow(bootstrap: &str, topic: &str) -> Result<(), Box<dyn Error>> {
    let brokers = bootstrap.split(',').map(str::to_owned).collect();
    let client = ClientBuilder::new(brokers).build().await?;
    let partition = client
        .partition_client(topic, 0, UnknownTopicHandling::Error)
        .await?;
    let mut records =
        StreamConsumerBuilder::new(Arc::new(partition), StartOffset::Earliest).build();
    while let Some(next) = records.next().await {
        let (record, _) = next?;
        let (offset, bytes) = (record.offset, record.record.value.unwrap_or_default().len());
        println!("{{\"topic\": {topic:?}, \"offset\": {offset}, \"bytes\": {bytes}}}");
    }
    Err(format!("the consumer of {topic} has ended").into())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let options: HashMap<&str, &str> = arguments
        .iter()
        .filter_map(|argument| argument.split_once('='))
        .collect();
    let bootstrap = options.get("bootstrap").ok_or("bootstrap= is missing")?;
    let topics = options.get("topics").ok_or("topics= is missing")?;
    let topics = topics.split(',').filter_map(|it| it.split(':').next());
    futures::future::try_join_all(topics.map(|topic| follow(bootstrap, topic))).await?;
    Ok(())
}
