//! Runs the generated schemas through a JSON Schema validator, and compares their verdicts with
//! sizegate's own.

use std::fs;

use serde_json::{Value, json};
use sizegate_test_support::programs::repo;

use super::generated::read;
use super::keys::{annotated_file, load};
use super::schema::{chart_schema, file_schema};
use super::yaml;

struct Validator {
    schemas: boon::Schemas,
    root: boon::SchemaIndex,
}

impl Validator {
    /// Compiles a schema, which also validates it against its metaschema.
    fn new(schema: Value) -> Self {
        const URL: &str = "urn:sizegate:schema";
        let mut compiler = boon::Compiler::new();
        let mut schemas = boon::Schemas::new();
        compiler.add_resource(URL, schema).unwrap();
        let root = compiler.compile(URL, &mut schemas);
        let root = root.unwrap_or_else(|error| panic!("{error:#}"));
        Self { schemas, root }
    }

    fn validate(&self, value: &Value) -> Result<(), String> {
        let result = self.schemas.validate(value, self.root);
        result.map_err(|error| format!("{error:#}"))
    }
}

const CLUSTER: &str = "cluster: {bootstrap_servers: [a:9092]}\n";

fn as_helm_values(config: &Value) -> Value {
    json!({"bootstrapServers": ["a:9092"], "config": config})
}

fn yaml_files(directory: &str) -> Vec<String> {
    let entries = fs::read_dir(repo().join(directory)).unwrap();
    let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let files = names.filter(|name| name.ends_with(".yaml"));
    let files: Vec<String> = files.map(|name| format!("{directory}/{name}")).collect();
    assert!(files.len() >= 3, "{files:?}");
    files
}

#[test]
fn the_shipped_configurations_are_valid() {
    let file = Validator::new(file_schema());
    let chart = Validator::new(chart_schema());
    let mut paths = yaml_files("config");
    paths.push("deploy/compose/sizegate.yaml".to_owned());
    let texts = paths.iter().map(|path| read(path));
    for text in texts.chain([annotated_file()]) {
        let config = yaml::parse(&text).value;
        assert!(config["cluster"].is_object(), "{text}");
        assert_eq!(file.validate(&config), Ok(()));
        assert_eq!(chart.validate(&as_helm_values(&config)), Ok(()));
    }
}

#[test]
fn the_charts_own_values_are_valid() {
    let file = Validator::new(file_schema());
    let chart = Validator::new(chart_schema());
    let mut defaults = yaml::parse(&read("deploy/helm/sizegate/values.yaml")).value;
    defaults["bootstrapServers"] = json!(["a:9092"]);
    let paths = yaml_files("deploy/helm/sizegate/ci");
    let examples = paths.iter().map(|path| yaml::parse(&read(path)).value);
    for values in examples.chain([defaults]) {
        assert_eq!(chart.validate(&values), Ok(()));
        assert_eq!(file.validate(&values["config"]), Ok(()));
    }
}

#[test]
fn unusual_spellings_that_sizegate_accepts_are_valid() {
    let file = Validator::new(file_schema());
    let chart = Validator::new(chart_schema());
    for text in [
        "memory: {budget: 256mib}",
        "memory: {budget: 268435456}",
        "memory: {budget: '${BUDGET:-1Gi}'}",
        "limits: {key_bytes: 1_000, value_bytes: 1.5 kB, headers_bytes: 12B, record_bytes: 1Mi}",
        "limits: {batch_bytes: none, ratio: '100'}",
        "limits: {}",
        "listener: {idle_timeout: 1d 1.5s500ms, max_connections: '1_000', node_ports: {node_ids: 1}}",
        "listener: {idle_timeout: '${SECONDS:-5}s', node_ports: {node_ids: [0-2, 7]}}",
        "mode: ${MODE:-observe}",
        "mode: >\n  observe\n",
        "families: {detect: 'False'}",
        "families: {detect: '${DETECT:-true}'}",
        "admin: {peers: 'a:1, b:1'}",
        "rules: [{name: 7, topics: [true, 1.5]}]",
        "rules: [{name: a, topics: true, codecs: {allow: 'zstd,lz4'}}]",
        "rules: [{name: a, topics: a, action: refuse}]",
        "rules: [{name: a, topics: a, limits: &shared {key_bytes: 9}}, {name: b, topics: b, limits: *shared}]",
    ] {
        assert_eq!(load(&format!("{CLUSTER}{text}")).err(), None);
        let config = yaml::parse(text).value;
        assert_eq!(file.validate(&config), Ok(()), "{text}");
        assert_eq!(chart.validate(&as_helm_values(&config)), Ok(()), "{text}");
    }
}

#[test]
fn a_file_may_be_empty_or_use_merge_keys() {
    let file = Validator::new(file_schema());
    let merged = "rules: [&a {name: a, topics: a}, {<<: *a, name: b, topics: b}, {<<: [*a], name: c, topics: c}]";
    assert_eq!(load(&format!("{CLUSTER}{merged}")).err(), None);
    for text in [merged, "# Only a comment.\n"] {
        assert_eq!(file.validate(&yaml::parse(text).value), Ok(()), "{text}");
    }
}

#[test]
fn mistakes_in_structure_and_keywords_fail_both_schemas() {
    let file = Validator::new(file_schema());
    let chart = Validator::new(chart_schema());
    for text in [
        "mood: enforce",
        "mode: enforced",
        "listener: 9092",
        "listener: {tls: true}",
        "limits:",
        "limits: {record_byte: 64KiB}",
        "limits: {record_bytes: {max: 64KiB}}",
        "rules: {name: a, topics: a}",
        "rules: [{name: a, topics: a, record_bytes: 64KiB}]",
        "rules: [{name: a, topics: a, action: drop}]",
        "ignore: [{finding: unknown, reason: a}]",
    ] {
        assert!(load(&format!("{CLUSTER}{text}")).is_err(), "{text}");
        let config = yaml::parse(text).value;
        assert!(file.validate(&config).is_err(), "{text}");
        assert!(chart.validate(&as_helm_values(&config)).is_err(), "{text}");
    }
}

#[test]
fn malformed_values_fail_the_file_schema() {
    let file = Validator::new(file_schema());
    for text in [
        "limits: {record_bytes: 64K}",
        "limits: {record_bytes: '1,000'}",
        "limits: {record_bytes: -1}",
        "limits: {record_bytes: inherit}",
        "listener: {idle_timeout: 30}",
        "listener: {idle_timeout: 30 seconds}",
        "families: {detect: 'yes'}",
        "rules: [{name: a, topics: a, codecs: {allow: [brotli]}}]",
    ] {
        assert!(load(&format!("{CLUSTER}{text}")).is_err(), "{text}");
        assert!(file.validate(&yaml::parse(text).value).is_err(), "{text}");
    }
}
