//! Tests the scripts that keep CI fast, in copies of the checkout that have only those scripts.

#[cfg(feature = "external-tests")]
mod external;

use std::path::Path;
use std::process::Command;

use sizegate_test_support::fixtures::cli::{err, out};
use sizegate_test_support::process::new_dir;
use sizegate_test_support::programs::repo;

/// Creates the checkouts `a`, `b` and `ci`, and defines `stub NAME SCRIPT`, which puts a program
/// first on the `PATH`.
const PRELUDE: &str = r#"
for checkout in a b ci; do mkdir $checkout; (cd "$0" && cp -r --parents .ci scripts Makefile Cargo.toml "$OLDPWD/$checkout"); done
mkdir bin
stubs=$PWD/bin
stub() { printf '#!/bin/sh\n%s\n' "$2" >"$stubs/$1"; chmod +x "$stubs/$1"; }
export PATH=$stubs:$PATH XDG_CACHE_HOME=$PWD/home
unset CI GITHUB_ACTIONS
"#;

/// Runs a script after [`PRELUDE`], asserts that it succeeds, and returns all of its output.
fn run(script: &str) -> String {
    let mut bash = Command::new("bash");
    bash.args(["-euc", &format!("{PRELUDE}{script}")])
        .arg(repo());
    let output = bash.current_dir(new_dir("ci")).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    out(&output) + &err(&output)
}

#[test]
fn a_ci_run_has_the_dependencies_of_a_sharing_checkout_but_neither_takes_the_others_own_crates() {
    let output = run(r#"
        mkdir -p a/.cache/kafka a/target/debug/build/{tokio,sizegate-proxy}
        make -s -C a share-cache >/dev/null
        mkdir a/.cache/later
        stub make 'echo $(ls .cache) $(ls target/debug/build); mkdir -p target/debug/build/sizegate; exit 1'
        CI=true ci/.ci/run lint || echo "failed with $?"
        echo $(ls a/target/debug/build) $(find ci -type l)
    "#);
    assert_eq!(output, "kafka later tokio\nfailed with 1\ntokio\n");
}

#[test]
fn a_second_checkout_may_share_the_cache_only_after_the_first() {
    let output = run(r#"
        a/scripts/shared-cache.sh share && a/scripts/shared-cache.sh share
        mkdir -p a/target/debug/build/{tokio,sizegate} b/target/debug
        b/scripts/shared-cache.sh share || echo "refused with $?"
        rm a/target
        b/scripts/shared-cache.sh share
        echo kept: $(ls b/target/debug/build).
    "#);
    for words in ["refused with 2", "/a already does", "kept: tokio."] {
        assert!(output.contains(words), "{output}");
    }
}

#[test]
fn a_slow_run_ends_with_a_warning_and_still_succeeds() {
    for (seconds, warns) in [(3_900, false), (4_001, true)] {
        // Bash continues to count from the value that it inherits.
        let output = run(&format!(
            "stub make true; stub git true; env SECONDS={seconds} ci/.ci/run lint"
        ));
        let last = output.lines().last().unwrap();
        assert_eq!(
            last.starts_with("WARNING: this run took"),
            warns,
            "{output}"
        );
    }
}

#[test]
fn the_full_browser_is_used_only_if_the_headless_shell_cannot_be_fetched() {
    // The `PATH` has only the tools that the script needs, because this machine may have the shell.
    let output = run(r#"
        for tool in bash chmod dirname flock id locale mkdir rm touch cat; do ln -s "$(type -P $tool)" bin; done
        stub chromium true; stub dpkg-deb true
        for status in 100 0; do
          stub apt-get "exit $status"
          PATH=$stubs a/scripts/install/debian.sh chromium
        done
    "#);
    let paths = Vec::from_iter(output.lines().map(Path::new));
    assert!(
        paths[0].ends_with("bin/chromium") && !paths[0].to_str().unwrap().contains(".cache"),
        "{output}"
    );
    assert!(
        paths[1].ends_with(".cache/debian/chromium/bin/chromium"),
        "{output}"
    );
}

#[test]
fn the_rskafka_clients_are_compiled_again_only_for_other_sources() {
    let output = run(r#"
        (cd "$0" && cp -r --parents tests/compatibility/rskafka/{Cargo.*,src} "$OLDPWD/a")
        stub cargo '[ $1 = build ] || exec echo cargo 9.0
          echo compiled; mkdir -p .cache/rskafka/debug; cd .cache/rskafka/debug; touch follow compatibility-rskafka'
        build() { a/scripts/install/rskafka-clients.sh 2>&1 >/dev/null; echo "$1"; }
        build first
        RUSTC_BOOTSTRAP=1 build inherited
        echo >>a/tests/compatibility/rskafka/src/main.rs
        build changed
    "#);
    assert_eq!(output, "compiled\nfirst\ninherited\ncompiled\nchanged\n");
}
