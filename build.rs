//! Embeds the commit and the rustc version in the binary.
//!
//! The commit is `unknown` without git or outside sizegate's own repository; `SIZEGATE_COMMIT` can
//! supply it. Development builds skip the lookup, because every commit would otherwise recompile
//! sizegate and all its tests.

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed=SIZEGATE_COMMIT");
    let commit = std::env::var("SIZEGATE_COMMIT").ok().or_else(commit);
    println!(
        "cargo::rustc-env=BUILD_COMMIT={}",
        commit.as_deref().unwrap_or("unknown")
    );
    let rustc = std::env::var("RUSTC").unwrap_or_else(|_| "rustc".to_owned());
    let rustc = output(Command::new(rustc).arg("--version"));
    // Extract the version from `rustc 1.95.0 (59807616e 2026-04-14)`.
    let rustc = rustc
        .as_deref()
        .and_then(|text| text.split(' ').nth(1))
        .unwrap_or("unknown");
    println!("cargo::rustc-env=BUILD_RUSTC={rustc}");
}

fn commit() -> Option<String> {
    if std::env::var("PROFILE").ok()? != "release" {
        return None;
    }
    let git = |arguments: &[&str]| output(Command::new("git").arg("rev-parse").args(arguments));
    // If the sources were unpacked inside another repository, its commit is not ours.
    let top = git(&["--show-toplevel"])?;
    if Path::new(&top).canonicalize().ok()? != Path::new(".").canonicalize().ok()? {
        return None;
    }
    for file in ["HEAD", "logs/HEAD"] {
        let file = git(&["--git-path", file])?;
        if Path::new(&file).exists() {
            println!("cargo::rerun-if-changed={file}");
        }
    }
    git(&["--short=12", "HEAD"])
}

fn output(command: &mut Command) -> Option<String> {
    let output = command
        .output()
        .ok()
        .filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
