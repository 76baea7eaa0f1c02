//! Runs blocking calls, such as the system's resolver and reads of files, away from a runtime's
//! thread.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Runs `work` on a blocking thread of the current runtime.
///
/// Tasks that must never end use this instead of `spawn_blocking` and `tokio::fs`, which panic if
/// no thread can be started.
///
/// # Errors
/// No thread can be started, `work` has panicked, or the runtime is shutting down.
pub async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    let Ok(running) = catch_unwind(AssertUnwindSafe(|| tokio::task::spawn_blocking(work))) else {
        return Err(io::Error::other(
            "no thread can be started: check the limit on processes",
        ));
    };
    running.await.map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_lookup_fails_without_a_panic_if_no_thread_can_be_started() {
        // No thread can have a stack of this size.
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.thread_stack_size(1 << 60).build().unwrap();
        let error = runtime.block_on(crate::lookup_host("localhost", 1));
        let text = error.unwrap_err().to_string();
        assert!(text.starts_with("no thread can be started"), "{text}");
    }
}
