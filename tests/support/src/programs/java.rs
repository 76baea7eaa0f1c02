//! Starts Java programs: ours (`tests/clients/java`) and those that ship with Kafka.

use std::fs;

use serde::de::DeserializeOwned;

use super::{Program, repo, script};

impl Program {
    /// Prepares a class in `tests/clients/java`, with kafka-clients of release `version`.
    pub fn java(class: &str, version: &str) -> Self {
        Self::java_with(class, version, "client")
    }

    /// Like [`Self::java`], with the JVM's optimizing compiler. Only that compiler uses the CPU's
    /// AES instructions, so it pays off for a client that sends many megabytes over TLS.
    pub fn optimized_java(class: &str, version: &str) -> Self {
        let mut arguments = arguments(version, "client");
        // This option overrides the one in the file that the first argument names.
        arguments.insert(1, "-XX:TieredStopAtLevel=4".to_owned());
        Self {
            shares_jvm: true,
            ..Self::jvm_with(class, version, &arguments)
        }
    }

    /// Prepares a class in `tests/clients/java/SET`, with the jars of that set: `streams`, `kafka4`
    /// or `spring`.
    pub fn java_with(class: &str, version: &str, set: &str) -> Self {
        Self {
            shares_jvm: true,
            ..Self::jvm(class, version, set)
        }
    }

    /// Prepares a class in `tests/clients/java`, with all of the broker's jars. Use this for OAuth
    /// clients, because they need Jackson, and kafka-clients does not include it.
    pub fn java_with_broker_jars(class: &str, version: &str) -> Self {
        Self::jvm(class, version, "broker")
    }

    /// Prepares one of Kafka's own tools, given its main class.
    pub fn kafka_tool(main: &str, version: &str) -> Self {
        Self::jvm(main, version, "tools")
    }

    /// Prepares a Kafka Connect worker with Kafka's own plugins and those in
    /// `tests/clients/java/connect`.
    pub fn connect_worker(version: &str) -> Self {
        let main = "org.apache.kafka.connect.cli.ConnectStandalone";
        Self::jvm(main, version, "connect")
    }

    /// Prepares MirrorMaker 2 in dedicated mode. Its only argument is the path of `mm2.properties`.
    pub fn mirror_maker(version: &str) -> Self {
        let main = "org.apache.kafka.connect.mirror.MirrorMaker";
        Self::jvm(main, version, "mirror")
    }

    fn jvm(class: &str, version: &str, set: &str) -> Self {
        Self::jvm_with(class, version, &arguments(version, set))
    }

    fn jvm_with(class: &str, version: &str, arguments: &[String]) -> Self {
        let mut program = Self::new(&format!("{class} {version}"), "java");
        // The JVM unpacks native libraries into its temporary directory.
        let folder = format!("-Djava.io.tmpdir={}", program.dir.display());
        let command = program.command.arg(folder);
        command.args(arguments).arg(class);
        program
    }
}

/// Returns a shell-quoted `java` command line that uses this set of jars. The caller appends the
/// main class.
pub fn java_command_line(version: &str, set: &str) -> String {
    format!("java '{}'", arguments(version, set).join("' '"))
}

/// Returns each batch as Kafka's own reader parses it (`tests/clients/reference`).
pub fn parse_with_kafka<T: DeserializeOwned>(
    version: &str,
    batches: &[impl AsRef<[u8]>],
) -> Vec<T> {
    let program = Program::jvm("Reference", version, "reference");
    let mut framed = Vec::new();
    for batch in batches {
        framed.extend((batch.as_ref().len() as u32).to_be_bytes());
        framed.extend(batch.as_ref());
    }
    let file = program.dir().join("batches");
    fs::write(&file, framed).unwrap();
    let lines = program.raw_arg(file).run().lines;
    assert_eq!(lines.len(), batches.len());
    serde_json::from_value(lines.into()).unwrap()
}

/// Returns the JVM options, followed by the class path. Every class path starts with the jars of a
/// plain client, so that all programs can use the same Class Data Sharing (CDS) archive.
fn arguments(version: &str, set: &str) -> Vec<String> {
    let (classes, jars) = match set {
        "client" => (None, "client"),
        "kafka4" | "soak" => (Some(set), "client"),
        "broker" | "tools" | "mirror" => (None, set),
        "reference" => (Some(set), "broker"),
        _ => (Some(set), set),
    };
    // Kafka's reader allocates and zeroes a buffer of whatever size a malformed batch declares. A
    // larger heap would not make such a batch valid, so the reader gets a small one.
    let heap = if set == "reference" { "128m" } else { "1g" };
    let programs = script("install/java-classes.sh", &["client", version]);
    let client = script("install/kafka-libs.sh", &[version, "client"]);
    let mut path = vec![programs.clone(), client.join("*")];
    path.extend(classes.map(|set| script("install/java-classes.sh", &[set])));
    for file in fs::read_dir(script("install/kafka-libs.sh", &[version, jars])).unwrap() {
        let file = file.unwrap();
        if !client.join(file.file_name()).exists() {
            path.push(file.path());
        }
    }
    vec![
        format!("@{}/scripts/kafka/jvm.options", repo().display()),
        format!("-Xmx{heap}"),
        format!("-XX:SharedArchiveFile={}.{version}.jsa", programs.display()),
        "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn".into(),
        "-cp".into(),
        std::env::join_paths(path).unwrap().into_string().unwrap(),
    ]
}
