//! Tests that every file that states the current version agrees with the workspace.

use std::process::Command;

use regex::Regex;
use sizegate_test_support::programs::repo;

const VERSION: &str = env!("CARGO_PKG_VERSION");

#[test]
fn the_chart_manifests_image_docs_and_fuzz_lock_file_have_the_workspaces_version() {
    let product = r"sizegate[-_: ]";
    let locked = r#"name = "sizegate(?:-[a-z]+)?"\nversion = ""#;
    for (path, prefix) in [
        ("deploy/helm/sizegate/Chart.yaml", r"\nversion: "),
        ("deploy/helm/sizegate/Chart.yaml", r#"appVersion: ""#),
        ("deploy/helm/sizegate/ci/everything-values.yaml", "tag: "),
        ("deploy/kubernetes/sidecar.yaml", product),
        ("Dockerfile", "ARG VERSION="),
        ("README.md", product),
        ("docs/deployment.md", product),
        ("fuzz/Cargo.lock", locked),
    ] {
        let text = std::fs::read_to_string(repo().join(path)).unwrap();
        let pattern = Regex::new(&format!(r"{prefix}(\d+\.\d+\.\d+)")).unwrap();
        // Ignore 0.0.0, which is the placeholder version of the fuzz package.
        let found: Vec<_> = pattern
            .captures_iter(&text)
            .filter(|found| &found[1] != "0.0.0")
            .collect();
        assert!(!found.is_empty(), "{path} states no version");
        for found in found {
            assert_eq!(&found[1], VERSION, "{path}: {}", &found[0]);
        }
    }
}

#[test]
fn the_release_notes_are_the_changelogs_section_of_this_version_and_fit_githubs_limit() {
    let output = Command::new(repo().join("scripts/release/notes.sh"))
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let notes = String::from_utf8(output.stdout).unwrap();
    let changelog = std::fs::read_to_string(repo().join("CHANGELOG.md")).unwrap();
    let section = changelog.split("\n## ").nth(1).unwrap();
    let (heading, text) = section.split_once('\n').unwrap();
    assert!(heading.starts_with(VERSION), "{heading}");
    assert_eq!(notes.trim(), text.trim());
    assert!(notes.chars().count() <= 125_000);
}
