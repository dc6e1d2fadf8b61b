//! A panic on any thread of a node is logged and aborts the process, so no thread continues with inconsistent state.

use std::backtrace::Backtrace;

/// Installs the panic hook. Logging must be started.
pub fn abort_on_panic() {
    std::panic::set_hook(Box::new(|panic| {
        if tracing::enabled!(tracing::Level::ERROR) {
            let (thread, backtrace) = (std::thread::current(), Backtrace::capture());
            tracing::error!(thread = thread.name(), %backtrace, "core panic: aborting: {panic}");
        } else {
            crate::logging::unfiltered(&panic.to_string());
        }
        crate::logging::flush();
        std::process::abort();
    }));
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;
    use std::process::Command;

    use rustix::process::Signal;

    /// Set when this test runs as its own child process.
    const CHILD: &str = "PANIC_TEST_CHILD";

    #[test]
    fn a_panic_is_one_error_line_and_aborts() {
        if std::env::var_os(CHILD).is_some() {
            crate::logging::start_default();
            super::abort_on_panic();
            panic!("broken invariant");
        }
        // A core file would go here.
        let dir = tempfile::tempdir().unwrap();
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.arg("a_panic_is_one_error_line_and_aborts").env(CHILD, "1").current_dir(&dir);
        let output = child.output().unwrap();
        assert_eq!(output.status.signal(), Some(Signal::ABORT.as_raw()));
        let log = String::from_utf8_lossy(&output.stderr);
        let parts = [" ERROR ", "core panic: aborting", "panics.rs", "broken invariant"];
        assert!(log.lines().any(|line| parts.iter().all(|part| line.contains(part))), "{log}");
    }
}
