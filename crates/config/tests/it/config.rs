//! Tests configuration sources, validation and error messages.

mod arbitrary;
mod claim;
mod contradictions;
mod diverting;
mod environment;
mod layers;
mod logins;
mod mistakes;
mod moves;
mod network;
mod reload;
mod shipped;
mod slips;

use std::assert_matches;

use sizegate_config::{Config, Env, Overrides};
use tempfile::TempDir;

const MINIMAL: &str = "cluster: {bootstrap_servers: [b:9092]}\n";

/// Writes `text` to a file in a temporary directory and loads it. `DIR` in `text` is replaced with
/// the directory's path. The returned errors show the directory as `DIR` and the file as `F`.
fn load_with(
    text: &str,
    overrides: &Overrides,
    env: &[(&str, &str)],
) -> Result<Config, Vec<String>> {
    let dir = TempDir::new().expect("a temporary folder");
    let name = dir.path().display().to_string();
    for (file, content) in [
        (
            "cert.pem",
            "-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----\n",
        ),
        (
            "key.pem",
            "-----BEGIN PRIVATE KEY-----\nMAA=\n-----END PRIVATE KEY-----\n",
        ),
        ("password", "hunter2\n"),
        ("empty", "\n"),
    ] {
        std::fs::write(dir.path().join(file), content).expect("a file");
    }
    let path = dir.path().join("F");
    std::fs::write(&path, text.replace("DIR", &name)).expect("a file");
    let env: Env = env
        .iter()
        .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
        .collect();
    sizegate_config::load(Some(&path), overrides, &env, sizegate_store::option_name).map_err(
        |errors| {
            let text = errors
                .to_string()
                .replace(&path.display().to_string(), "F")
                .replace(&name, "DIR");
            text.lines().map(str::to_owned).collect()
        },
    )
}

fn load(text: &str) -> Result<Config, Vec<String>> {
    load_with(text, &Overrides::default(), &[])
}

/// Loads the minimal configuration with `text` appended. Panics if it is invalid.
fn with(text: &str) -> Config {
    load(&format!("{MINIMAL}{text}"))
        .unwrap_or_else(|mistakes| panic!("{text}\n{}", mistakes.join("\n")))
}

/// Asserts that loading the complete configuration `text` fails with exactly one error, which
/// contains `expected`.
fn assert_one_mistake(text: &str, expected: &str) {
    let mistakes = load(text).expect_err(text);
    assert_matches!(mistakes.as_slice(), [only] if only.contains(expected), "{text}");
}

/// Appends `text` to the minimal configuration, and asserts that loading fails with exactly the
/// `expected` errors. In the errors, `text` starts at line 2.
fn refused(text: &str, expected: &[&str]) {
    let mistakes = load(&format!("{MINIMAL}{text}")).expect_err(text);
    assert_eq!(mistakes, expected, "\n{text}");
}
