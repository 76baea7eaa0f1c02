//! Tests that the Dockerfile copies every file that its first stage uses. `make check-containers`
//! runs the real build.

use std::fs;
use std::path::Path;
use std::process::Command;

use regex::Regex;
use sizegate_test_support::programs::repo;

fn read(name: &str) -> String {
    fs::read_to_string(repo().join(name)).unwrap()
}

/// Replays the first stage's `COPY` instructions in a temporary directory. Returns the files that
/// the stage's `RUN` instructions need but that were not copied.
fn missing_files(dockerfile: &str) -> Vec<String> {
    let dir = tempfile::tempdir().unwrap();
    let stage = dockerfile
        .split("\nFROM ")
        .nth(1)
        .unwrap()
        .replace("\\\n", " ");
    let mut missing = Vec::new();
    for line in stage.lines() {
        match line.split_once(' ') {
            Some(("COPY", arguments)) => copy(arguments, dir.path()),
            Some(("RUN", script)) => {
                missing.extend(missing_from_script(script, dir.path()));
                if script.contains(" cargo ") {
                    missing.extend(missing_from_workspace(dir.path()));
                }
            }
            _ => {}
        }
    }
    missing
}

fn copy(arguments: &str, dir: &Path) {
    let (from, to) = arguments.rsplit_once(' ').unwrap();
    let ignored = read(".dockerignore");
    for pattern in from.split(' ') {
        assert!(
            ignored.contains(&format!("\n!{pattern}\n")),
            ".dockerignore hides {pattern}"
        );
    }
    let (parent, _) = to.rsplit_once('/').unwrap_or_default();
    fs::create_dir_all(dir.join(parent)).unwrap();
    let copied = Command::new("sh")
        .args(["-c", &format!("cp -r {from} \"$0\"")])
        .arg(dir.join(to))
        .current_dir(repo())
        .status();
    assert!(copied.unwrap().success(), "COPY {arguments}");
}

/// Returns the repository paths that a shell script uses but that are missing from `dir`. The
/// scripts that it calls are checked too.
fn missing_from_script(script: &str, dir: &Path) -> Vec<String> {
    let code = script
        .lines()
        .filter(|line| !line.trim_start().starts_with('#'));
    let mut missing = Vec::new();
    for word in code.flat_map(|line| line.split([' ', '"', '\'', '(', ')', ';', '<'])) {
        let path = word.trim_start_matches("./");
        let top = path.split('/').next().unwrap();
        let is_generated = ["target", "dist", ".cache"].contains(&top);
        if top.is_empty() || is_generated || !repo().join(top).exists() {
            continue;
        }
        if !dir.join(path).exists() {
            missing.push(path.to_owned());
        } else if path.ends_with(".sh") {
            missing.extend(missing_from_script(
                &fs::read_to_string(dir.join(path)).unwrap(),
                dir,
            ));
        }
    }
    missing
}

/// Returns the files that Cargo or the compiler would not find in `dir`.
fn missing_from_workspace(dir: &Path) -> Vec<String> {
    // Check these files explicitly, because `cargo metadata --no-deps` succeeds without them.
    let implicit = ["Cargo.lock", "build.rs"]
        .into_iter()
        .filter(|name| !dir.join(name).exists());
    let mut missing: Vec<String> = implicit.map(str::to_owned).collect();
    let metadata = Command::new(env!("CARGO"))
        .args(["metadata", "--no-deps", "--offline", "--format-version=1"])
        .current_dir(dir)
        .output()
        .unwrap();
    if !metadata.status.success() {
        missing.push(String::from_utf8_lossy(&metadata.stderr).into_owned());
    }
    let include = Regex::new(r#"include(?:_str|_bytes)?!\(\s*"([^"]+)""#).unwrap();
    let mut pending = vec![dir.join("src"), dir.join("crates")];
    while let Some(path) = pending.pop() {
        if path.file_stem().is_some_and(|name| name == "tests") {
            continue;
        }
        if path.is_dir() {
            pending.extend(
                fs::read_dir(path)
                    .unwrap()
                    .map(|entry| entry.unwrap().path()),
            );
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let source = fs::read_to_string(&path).unwrap();
            let product = source.split("\nmod tests {").next().unwrap();
            let included = include
                .captures_iter(product)
                .map(|found| found[1].to_owned());
            missing.extend(included.filter(|name| !path.with_file_name(name).exists()));
        }
    }
    missing
}

#[test]
fn the_dockerfile_copies_every_file_that_it_uses() {
    assert_eq!(missing_files(&read("Dockerfile")), [""; 0]);
}

#[test]
fn a_file_that_is_omitted_or_copied_elsewhere_is_reported() {
    let broken = read("Dockerfile")
        .replace("notices.sh scripts/release/", "notices.sh scripts/")
        .replace(" LICENSE ./", " ./")
        .replace(" build.rs ", " ")
        .replace("COPY tests/e2e tests/e2e\n", "");
    let missing = missing_files(&broken);
    assert_eq!(
        missing[..3],
        ["LICENSE", "scripts/release/notices.sh", "build.rs"]
    );
    assert!(missing[3].contains("tests/e2e"), "{missing:?}");
}
