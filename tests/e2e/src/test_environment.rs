//! Tests the scripts that make the tests independent of the caller's limits, container and
//! environment.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::{Command, Output};

use sizegate_test_support::Sizegate;
use sizegate_test_support::fixtures::cli::{err, out, sizegate};
use sizegate_test_support::process::new_dir;
use sizegate_test_support::programs::repo;
use sizegate_test_support::scripted::Broker;

fn bash(script: &str, argument: PathBuf) -> Output {
    let mut bash = Command::new("bash");
    bash.args(["-euc", script]).arg(argument);
    bash.current_dir(repo()).output().unwrap()
}

/// Creates a directory that stands for `/sys/fs/cgroup`.
fn cgroup_mount(files: &[(&str, &str)]) -> PathBuf {
    let mount = new_dir("cgroup");
    for (name, text) in files {
        let file = mount.join(name);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, format!("{text}\n")).unwrap();
    }
    mount
}

#[test]
fn a_test_is_isolated_from_its_caller_and_cargo_run_is_not() {
    let script = r#"ulimit -Sn 1024
        SIZEGATE__MODE=observe AWS_PROFILE=work SIZEGATE_BIN=old https_proxy=proxy no_proxy=intranet scripts/test/isolate.sh "$0" \
            -c 'echo $(($(ulimit -Sn) > 1024)) $SIZEGATE__MODE $AWS_PROFILE $SIZEGATE_BIN $https_proxy $no_proxy'"#;
    for (name, expected) in [
        (
            "it-0123456789abcdef",
            "1 old proxy intranet,localhost,127.0.0.1,",
        ),
        ("sizegate", "0 observe work old proxy intranet\n"),
    ] {
        let program = new_dir("isolated").join(name);
        symlink(out(&bash("type -P \"$0\"", "bash".into())).trim(), &program).unwrap();
        let output = bash(script, program);
        assert!(out(&output).starts_with(expected), "{output:?}");
    }
}

#[test]
fn sizegate_has_a_containers_memory_limit_only_if_the_test_gives_it_one() {
    let limit = "268435456";
    let mount = cgroup_mount(&[
        ("memory.max", limit),
        ("memory/memory.limit_in_bytes", limit),
    ]);
    let check = |env| {
        out(&sizegate(
            &["check", "--bootstrap-servers=localhost:9092"],
            env,
        ))
    };
    let env = [("TEST_CGROUP_MOUNT", mount.to_str().unwrap())];
    let limited = check(&env);
    let unlimited = check(&[]);
    assert!(
        limited.contains("256MiB (the container's limit)"),
        "{limited}"
    );
    assert!(unlimited.contains("no limit, with a budget"), "{unlimited}");
}

#[test]
fn sizegate_has_two_cores_unless_the_test_gives_it_more() {
    let broker = Broker::healthy(&[]);
    let builder = || Sizegate::builder(&broker.bootstrap());
    builder().start().log_line(&["workers=2 "]);
    builder()
        .env("TEST_CORES", "5")
        .start()
        .log_line(&["workers=5 "]);
}

#[test]
fn a_cgroups_quota_limits_the_number_of_usable_cpus() {
    // The function `env` stands for `nproc` on a large host.
    let script = r#"env() { echo 64; }; . scripts/test/test-lib.sh; usable_cpus "$0""#;
    let version_1 = |quota| {
        vec![
            ("cpu/cpu.cfs_quota_us", quota),
            ("cpu/cpu.cfs_period_us", "100000"),
        ]
    };
    for (files, expected) in [
        (vec![], "64"),
        (vec![("cpu.max", "max 100000")], "64"),
        (vec![("cpu.max", "200000 100000")], "2"),
        (vec![("cpu.max", "50000 100000")], "1"),
        (version_1("-1"), "64"),
        (version_1("250000"), "3"),
    ] {
        let output = bash(script, cgroup_mount(&files));
        assert_eq!(out(&output).trim(), expected, "{files:?}: {output:?}");
    }
}

#[test]
fn make_test_reports_a_low_hard_limit_on_open_files_before_it_builds() {
    let output = bash(
        "ulimit -n 1024; \"$0\" core",
        "scripts/test/suite.sh".into(),
    );
    assert_eq!(output.status.code(), Some(2), "{output:?}");
    assert!(
        err(&output).contains("the hard limit is 1024"),
        "{output:?}"
    );
}
