//! `sizegate explain`: shows a topic's limits, and which component would refuse a record of given sizes.

mod files;
mod set;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use clap::Args;
use clap::builder::PossibleValuesParser;
use sizegate_cluster::{Cluster, TopicSelection};
use sizegate_config::Config;
use sizegate_policy::Policy;
use sizegate_policy::explain::{BadQuestion, ExplainInputs, Explanation, Question, explain};
use sizegate_policy::findings::{ClusterFacts, Commands, Comparison, TopicFacts};
use sizegate_protocol::vocabulary::Codec;

use self::files::Content;
use super::check::Format;
use super::{ConfigArgs, FAILED, FINDINGS, FINE, USAGE, fail, fail_on_config_errors, print};

/// Arguments of `explain`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  sizegate explain orders -c sizegate.yaml
  sizegate explain orders --bootstrap-servers localhost:9092 --value-bytes 2MiB
  sizegate explain orders --value-bytes 1880000 --compressed-bytes 513774
  sizegate explain orders --value-bytes 2000000 --max-request-size 1000000
  sizegate explain orders --value-bytes 1000000 --client librdkafka
  sizegate explain orders --value-file order.json --compression zstd
  sizegate explain orders --value-bytes 2000000 --client connect
  sizegate explain orders --set max.message.bytes=20971520

Examples without -c or --bootstrap-servers assume that SIZEGATE_CONFIG is set.

Exit codes:
  0   The record or change is accepted, or only the limits were requested
  1   The client, the proxy or the broker would refuse it
  2   The topic's limits could not be read
  64  Invalid configuration or usage")]
pub struct ExplainArgs {
    /// Topic name
    #[arg(value_name = "TOPIC")]
    pub topic: String,
    /// The configuration arguments.
    #[command(flatten)]
    pub config: ConfigArgs,
    /// Size of the record's value; the value is null if omitted
    #[arg(long, value_name = "SIZE", value_parser = sizegate_config::parse_size_or_zero)]
    pub value_bytes: Option<u64>,
    /// File that contains the record's value, to measure its size and, with --compression, its compressed size
    #[arg(long, value_name = "FILE", conflicts_with = "value_bytes")]
    pub value_file: Option<PathBuf>,
    /// File that contains the record's key
    #[arg(long, value_name = "FILE", conflicts_with = "key_bytes")]
    pub key_file: Option<PathBuf>,
    /// Compress the files as a producer would; a client's own encoder may differ by a few percent
    #[arg(long, value_name = "CODEC", value_parser = PossibleValuesParser::new(codec_names()), conflicts_with = "compressed_bytes", requires = "value_file")]
    pub compression: Option<String>,
    /// Size of the record's key; the key is null if omitted
    #[arg(long, value_name = "SIZE", value_parser = sizegate_config::parse_size_or_zero)]
    pub key_bytes: Option<u64>,
    /// Total size of all header names and values
    #[arg(long, value_name = "SIZE", value_parser = sizegate_config::parse_size_or_zero)]
    pub headers_bytes: Option<u64>,
    /// Number of headers that make up --headers-bytes; defaults to 1
    #[arg(long, value_name = "N")]
    pub headers: Option<u32>,
    /// Size of the compressed batch, including its 61-byte header; the batch is uncompressed if omitted
    #[arg(long, value_name = "SIZE", value_parser = sizegate_config::parse_size_or_zero)]
    pub compressed_bytes: Option<u64>,
    /// The producer's max.request.size or equivalent setting; defaults to the client's default
    #[arg(long, value_name = "SIZE", value_parser = sizegate_config::parse_size_or_zero)]
    pub max_request_size: Option<u64>,
    /// The Java producer's buffer.memory; defaults to 33554432
    #[arg(long, value_name = "SIZE", value_parser = sizegate_config::parse_size_or_zero)]
    pub buffer_memory: Option<u64>,
    /// Client library; defaults to java
    #[arg(long, value_name = "NAME", value_parser = PossibleValuesParser::new(sizegate_policy::explain::client_names()))]
    pub client: Option<String>,
    /// The producer's client.id, which counts towards the request size; defaults to the client's default
    #[arg(long, value_name = "ID")]
    pub client_id: Option<String>,
    /// Number of such records in the batch; defaults to 1
    #[arg(long, value_name = "N")]
    pub records: Option<u32>,
    /// Predict whether this topic configuration change would be allowed. Write values as Kafka expects them: plain
    /// numbers without units. An empty value removes the override. May be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    pub set: Vec<String>,
    /// Output format
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t = Format::Table)]
    pub output: Format,
}

/// Prints the explanation.
pub fn run(args: ExplainArgs) -> ExitCode {
    let is_json = args.output == Format::Json;
    let config = match args.config.load() {
        Ok(config) => config,
        Err(errors) => return fail_on_config_errors(is_json, &errors),
    };
    let ops = match set::ops(&args.set) {
        Ok(ops) => ops,
        Err(error) => {
            eprintln!("sizegate: {error}");
            return ExitCode::from(USAGE);
        }
    };
    let content = match content(&args) {
        Ok(content) => content,
        Err(error) => return fail(is_json, USAGE, &error),
    };
    let size = |bytes: &Option<Vec<u8>>| bytes.as_ref().map(|bytes| bytes.len() as u64);
    let mut question = Question {
        topic: args.topic,
        value_bytes: args.value_bytes.or(size(&content.value)),
        key_bytes: args.key_bytes.or(size(&content.key)),
        headers_bytes: args.headers_bytes,
        headers: args.headers,
        compressed_bytes: args.compressed_bytes,
        max_request_size: args.max_request_size,
        buffer_memory: args.buffer_memory,
        client: args.client,
        client_id: args.client_id,
        records: args.records,
    };
    if let Err(error) = validate(&question) {
        return fail(is_json, USAGE, &error);
    }
    if let Some(codec) = args.compression.as_deref().and_then(Codec::from_label) {
        let records = question.records.unwrap_or(1);
        match files::compressed_bytes(&content, records, codec, question.library()) {
            Ok(bytes) => question.compressed_bytes = bytes,
            Err(error) => return fail(is_json, USAGE, &error),
        }
    }
    let read = super::with_cluster(&config, async |cluster: &Cluster, commands: &Commands| {
        // The family's members and their limits are part of the explanation.
        let topics = cluster
            .list_topics()
            .await
            .map_err(|error| error.to_string())?;
        let mut topics = topics;
        if !args.set.is_empty() {
            // With `--set`, the topic may not exist yet.
            topics.push(question.topic.as_str().into());
        }
        let relatives = relatives(&config, &topics, &question.topic);
        let survey = cluster
            .survey(TopicSelection::Named(&relatives), commands)
            .await;
        survey.map_err(|error| error.to_string())
    });
    let facts = match read {
        Ok(facts) => facts,
        Err(error) => {
            let text = format!("the cluster could not be read: {error}");
            return fail(is_json, FAILED, &text);
        }
    };
    if !ops.is_empty() {
        return set::run(&config, &facts, &question.topic, ops, args.output);
    }
    if facts.absent.contains(&question.topic) {
        let text = format!("the cluster has no topic {}", question.topic);
        return fail(is_json, FAILED, &text);
    }
    match explained(&config, &facts, &question) {
        Ok(explanation) => {
            match args.output {
                Format::Table => print(&explanation.text()),
                Format::Json => print(&format!(
                    "{:#}\n",
                    serde_json::to_value(&explanation).unwrap_or_default()
                )),
            }
            let seen = facts
                .topic(&question.topic)
                .and_then(TopicFacts::batch_limit);
            ExitCode::from(match explanation.passes {
                Some(false) => FINDINGS,
                _ if seen.is_none() => FAILED,
                _ => FINE,
            })
        }
        Err(error) => fail(is_json, USAGE, &error),
    }
}

fn codec_names() -> Vec<&'static str> {
    Codec::ALL.iter().map(|codec| codec.label()).collect()
}

fn content(args: &ExplainArgs) -> Result<Content, String> {
    let read = |path: &Option<PathBuf>| path.as_deref().map(files::read).transpose();
    Ok(Content {
        key: read(&args.key_file)?,
        value: read(&args.value_file)?,
    })
}

/// Validates a question, naming the flags in the error. Flags that describe a record further require one of its sizes.
fn validate(question: &Question) -> Result<(), String> {
    let has_record = [
        question.value_bytes,
        question.key_bytes,
        question.headers_bytes,
        question.headers.map(u64::from),
    ]
    .iter()
    .any(Option::is_some);
    for (flag, is_given) in [
        ("--compressed-bytes", question.compressed_bytes.is_some()),
        ("--max-request-size", question.max_request_size.is_some()),
        ("--records", question.records.is_some()),
        ("--buffer-memory", question.buffer_memory.is_some()),
        ("--client", question.client.is_some()),
        ("--client-id", question.client_id.is_some()),
    ] {
        if is_given && !has_record {
            return Err(format!(
                "{flag} requires a record size: add --value-bytes, --key-bytes or --headers-bytes"
            ));
        }
    }
    question.check().map_err(|error| {
        let text = error.to_string();
        match error {
            BadQuestion::NoTopic | BadQuestion::UnknownTopic(_) => text,
            // These messages start with the name of a field, which is a flag here.
            BadQuestion::TooLarge(_)
            | BadQuestion::Impossible(_)
            | BadQuestion::UnknownClient(_) => {
                let (field, rest) = text.split_once(' ').unwrap_or((&text, ""));
                format!("--{} {rest}", field.replace('_', "-"))
            }
        }
    })
}

/// Returns the topic, its side topics, the main topics of its families, and all their direct and indirect members.
fn relatives(config: &Config, topics: &[Arc<str>], topic: &str) -> Vec<String> {
    let families = config.families.among(topics);
    let mut names = BTreeSet::from([topic.to_owned()]);
    let mains = families.of_member(topic);
    names.extend(mains.map(|family| family.main.to_string()));
    let mut open: Vec<String> = names.iter().cloned().collect();
    while let Some(main) = open.pop() {
        for member in families
            .of_main(&main)
            .iter()
            .flat_map(|family| &family.members)
        {
            if names.insert(member.topic.to_string()) {
                open.push(member.topic.to_string());
            }
        }
    }
    // A configuration that has been loaded always compiles.
    names.extend(
        Policy::compile(config)
            .iter()
            .flat_map(|policy| policy.side_topics(topic)),
    );
    names.into_iter().collect()
}

fn explained(
    config: &Config,
    facts: &ClusterFacts,
    question: &Question,
) -> Result<Explanation, String> {
    let comparison = Comparison::new(config, facts)?;
    let batch_limit_of = |topic: &str| Some(comparison.topic(topic)?.batch_limit()?.0);
    let known = ExplainInputs {
        config,
        policy: &comparison.policy,
        topic: facts.topic(&question.topic),
        brokers: &facts.brokers,
        batch_limit_of: &batch_limit_of,
        unseen: facts.unseen.clone(),
    };
    explain(question, &known).map_err(|error| error.to_string())
}
