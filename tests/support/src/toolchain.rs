//! Keeps the tests that need more than Rust in modules named `external`, which `make test-fast` skips.

/// The variable that `make test-fast` sets.
const RUST_ONLY: &str = "RUST_ONLY_TESTS";

/// Declares that the running test uses `tool`, which is not part of Rust: a JVM, a browser, Python and so on.
///
/// # Panics
/// Panics under `make test-fast`. Under `make test`, panics if the test is outside a module named `external`, so a
/// misplaced test fails either way.
pub fn require(tool: &str) {
    // The test harness names each test's thread after the test. Other threads have no `::` in their names.
    let thread = std::thread::current();
    let test = thread.name().filter(|name| name.contains("::"));
    let is_misplaced = test.is_some_and(|name| !name.split("::").any(|part| part == "external"));
    assert!(
        !is_misplaced && std::env::var_os(RUST_ONLY).is_none(),
        "this test needs {tool}, so it belongs in a module named `external`, which `make test-fast` skips"
    );
}
