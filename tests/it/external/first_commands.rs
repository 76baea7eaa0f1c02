//! Tests the demo's scripts in a checkout whose path needs quoting, and on systems that lack
//! something.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;

use sizegate_test_support::command::shell;
use sizegate_test_support::process::new_dir;
use sizegate_test_support::sizegate::program;
use sizegate_test_support::{LATEST_KAFKA, programs};

/// Copies the files that the demo needs into the folder `sizegate é copy`, next to a file named
/// `sizegate`.
fn checkout() -> PathBuf {
    let parent = new_dir("paths");
    fs::write(parent.join("sizegate"), "a neighbour").unwrap();
    let checkout = parent.join("sizegate é copy");
    fs::create_dir_all(checkout.join("temp é files")).unwrap();
    let copy = "cp -r --parents Cargo.toml Makefile scripts tests/clients/java \"$TO\"";
    let copied = shell(copy)
        .env("TO", &checkout)
        .current_dir(programs::repo())
        .status();
    assert!(copied.unwrap().success());
    checkout
}

fn run(checkout: &Path, script: &str) -> Output {
    let mut command = shell(script);
    command.current_dir(checkout).env("SIZEGATE_BIN", program());
    command
        .env("TMPDIR", checkout.join("temp é files"))
        .env("LC_ALL", "C");
    command.output().unwrap()
}

#[test]
fn the_demo_works_in_folders_with_a_space_and_an_accent_and_writes_nothing_outside_them() {
    for set in ["broker", "client"] {
        programs::script("install/kafka-libs.sh", &[LATEST_KAFKA, set]);
    }
    let checkout = checkout();
    fs::create_dir(checkout.join(".cache")).unwrap();
    let downloads = programs::repo().join(".cache/maven");
    std::os::unix::fs::symlink(downloads, checkout.join(".cache/maven")).unwrap();
    for script in ["make demo", "make up && make down"] {
        let output = run(&checkout, script);
        assert!(output.status.success(), "{script}: {output:?}");
    }
    let parent = checkout.parent().unwrap();
    assert_eq!(
        fs::read_to_string(parent.join("sizegate")).unwrap(),
        "a neighbour"
    );
    assert_eq!(fs::read_dir(parent).unwrap().count(), 2);
    let beside_temp = fs::read_dir(&checkout)
        .unwrap()
        .map(|it| it.unwrap().file_name());
    assert_eq!(
        beside_temp
            .filter(|name| name.to_string_lossy().starts_with("temp"))
            .count(),
        1
    );
}

#[test]
fn without_linux_or_a_tool_the_commands_say_so_before_they_build() {
    let checkout = checkout();
    for (hidden, targets, message) in [
        ("flock", "demo up test", "needs Linux"),
        ("mvn", "demo test", "needs Maven 3.10 or newer. Install"),
        ("script", "test test-fast", "need 'script'"),
    ] {
        // Link every program on the PATH into one folder, except for the hidden one.
        let hide = format!(
            "mkdir {hidden}; IFS=:; for dir in $PATH; do ln -s \"$dir\"/* {hidden} 2>/dev/null || true; done; rm {hidden}/{hidden}"
        );
        assert!(run(&checkout, &hide).status.success());
        for target in targets.split(' ') {
            let output = run(
                &checkout,
                &format!("NO_SYSTEM_PACKAGES=1 PATH=$PWD/{hidden} make {target}"),
            );
            let error = String::from_utf8_lossy(&output.stderr);
            assert!(
                error.contains(message) && !error.contains("Fetching"),
                "{target}: {error}"
            );
        }
    }
}

#[test]
fn a_failed_download_ends_with_its_cause() {
    programs::script("install/kafka-libs.sh", &[LATEST_KAFKA, "client"]);
    // Maven is told to stay offline, and the copy has no downloads.
    let output = run(
        &checkout(),
        "mkdir scripts/kafka/.mvn; echo --offline >scripts/kafka/.mvn/maven.config; make demo",
    );
    let error = String::from_utf8_lossy(&output.stderr);
    let (_, cause) = error
        .split_once("Downloading or preparing the tools failed")
        .expect(&error);
    assert!(
        cause.contains("[ERROR] No plugin found") && !output.status.success(),
        "{error}"
    );
}
