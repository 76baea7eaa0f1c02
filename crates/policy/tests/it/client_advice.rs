//! Tests that printed commands pass user and topic names to Kafka's tools unchanged.

use std::process::Command;

use sizegate_config::{Env, Overrides};
use sizegate_policy::commands::{AclResource, Commands};

/// Returns the arguments of a printed command, as parsed by a shell.
fn words(line: &str) -> Vec<String> {
    let (_, arguments) = line.split_once(' ').unwrap();
    let script = format!("printf '%s\\n' {arguments}");
    let output = Command::new("bash").args(["-c", &script]).output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    let out = String::from_utf8(output.stdout).unwrap();
    out.lines().map(str::to_owned).collect()
}

fn after<'a>(words: &'a [String], flag: &str) -> &'a str {
    &words[words.iter().position(|word| word == flag).unwrap() + 1]
}

#[test]
fn user_and_topic_names_stay_one_word_whatever_they_contain() {
    for name in [
        "o'brien",
        "a' 'b",
        "two words",
        "\"x\"",
        "$HOME",
        "back\\slash",
        "*",
    ] {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("sizegate.yaml");
        let yaml = format!(
            "cluster:\n  bootstrap_servers: ['[::1]:9092']\n  \
             admin: {{sasl: {{mechanism: PLAIN, username: {name:?}, password: secret}}}}\n"
        );
        std::fs::write(&file, yaml).unwrap();
        let sizegate_config = sizegate_config::load(
            Some(&file),
            &Overrides::default(),
            &Env::default(),
            sizegate_store::option_name,
        )
        .unwrap();
        let commands = Commands::new(&sizegate_config);
        let grant = words(&commands.allow(&["Read"], AclResource::Topic(name)));
        assert_eq!(after(&grant, "--allow-principal"), format!("User:{name}"));
        assert_eq!(after(&grant, "--topic"), name);
        assert_eq!(after(&grant, "--bootstrap-server"), "[::1]:9092");
        assert_eq!(
            after(&words(&commands.create_topic(name, &[])), "--topic"),
            name
        );
        let alter = words(&commands.set_cleanup(name, "delete"));
        assert_eq!(after(&alter, "--entity-name"), name);
    }
}
