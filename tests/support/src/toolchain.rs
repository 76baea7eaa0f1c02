//! Checks that a test's tools are installed, and that its suite may use them
//! (`scripts/test/suite.sh`).

use crate::LATEST_KAFKA;

/// The environment variable that is set while the Rust-only tests run. These are the tests outside
/// `external` modules.
const RUST_ONLY: &str = "RUST_ONLY_TESTS";
/// The variable that is set while `make test` runs the tests in `tests/core-tests.txt`.
const CORE: &str = "CORE_TESTS";

/// The advice that follows an error about a missing tool.
pub(crate) const ALTERNATIVES: &str = "The whole suite needs Java, Maven, Python, Node.js, Go and OpenSSL (see CONTRIBUTING.md).\n\
    `make test` needs Rust, Java, Maven, and `script` and `setpriv` from util-linux. `make test-fast` needs no Java or Maven.";

/// Declares that the running test uses `tool`, which is not part of Rust: a JVM, a browser, Python
/// and so on.
///
/// # Panics
/// Panics if the test is outside a module named `external`.
pub fn require(tool: &str) {
    let is_misplaced =
        running_test().is_some_and(|name| !name.split("::").any(|part| part == "external"));
    assert!(
        !is_misplaced && std::env::var_os(RUST_ONLY).is_none(),
        "this test needs {tool}, so it belongs in a module named `external`, which `make test-fast` skips"
    );
}

/// Declares that the running test starts a browser.
///
/// # Panics
/// Panics if the test is outside the module `external::page`.
pub(crate) fn require_browser() {
    assert!(
        running_test().is_none_or(|name| name.starts_with("external::page::")),
        "this test starts a browser, so it belongs in the module `external::page`, which runs after the other tests"
    );
}

/// Returns the name of this thread's test, or `None` on any other thread.
fn running_test() -> Option<String> {
    // The test harness names each test's thread after the test. Other threads have no `::` in their
    // names.
    let thread = std::thread::current();
    let test = thread.name().filter(|name| name.contains("::"));
    test.map(str::to_owned)
}

/// Returns `program` after checking that it is on the `PATH`.
///
/// # Panics
/// Panics if the program is missing. The message names the program and the test suites that can run
/// without it.
pub fn installed(program: &str) -> &str {
    let path = std::env::var_os("PATH").unwrap_or_default();
    assert!(
        std::env::split_paths(&path).any(|folder| folder.join(program).is_file()),
        "this test needs `{program}`, which is not on the PATH.\n{ALTERNATIVES}"
    );
    program
}

/// Declares that the running test uses the tools that `scripts/NAME` installs.
pub(crate) fn require_script(name: &str, args: &[&str]) {
    let script = format!("scripts/{name} {}", args.join(" "));
    require(&script);
    let is_java = matches!(name, "install/kafka-libs.sh" | "install/java-classes.sh");
    let is_core = |arg: &&str| matches!(*arg, LATEST_KAFKA | "broker" | "client" | "host");
    assert!(
        std::env::var_os(CORE).is_none() || (is_java && args.iter().all(is_core)),
        "this test needs {script}, so it must not be listed in tests/core-tests.txt: `make test` uses only the \
         broker and the Java client of Kafka {LATEST_KAFKA}"
    );
    // Check for `java` here, because the install scripts check their tools only when their cache is
    // empty.
    if is_java {
        installed("java");
    }
}
