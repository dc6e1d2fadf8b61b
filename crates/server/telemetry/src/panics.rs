//! The panic hooks. A panic in a request handler fails that request. Any other panic aborts the process before it
//! unwinds, so no thread continues with inconsistent state.

use std::backtrace::Backtrace;

/// Installs the hook for commands: the standard message, then an abort. Otherwise a thread could wait forever for one
/// that has panicked.
pub fn abort_after_message() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print(panic);
        std::process::abort();
    }));
}

/// Installs the hook of a node; see [`queen_api::panic`]. Logging must be started.
pub fn abort_on_panic() {
    std::panic::set_hook(Box::new(|panic| {
        let is_recoverable = queen_api::panic::is_recoverable();
        let (thread, backtrace) = (std::thread::current(), Backtrace::capture());
        if !tracing::enabled!(tracing::Level::ERROR) {
            crate::logging::unfiltered(&panic.to_string());
        } else if is_recoverable {
            tracing::error!(%backtrace, "a request handler panicked: responding 500: {panic}");
        } else {
            tracing::error!(thread = thread.name(), %backtrace, "core panic: aborting: {panic}");
        }
        if !is_recoverable {
            crate::logging::flush();
            std::process::abort();
        }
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
    fn a_panic_on_any_thread_of_a_command_aborts() {
        if std::env::var_os(CHILD).is_some() {
            super::abort_after_message();
            std::thread::spawn(|| panic!("broken invariant")).join().unwrap_err();
            return;
        }
        let dir = tempfile::tempdir().unwrap();
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.args(["a_panic_on_any_thread_of_a_command_aborts", "--nocapture"]);
        let output = child.env(CHILD, "1").current_dir(&dir).output().unwrap();
        assert_eq!(output.status.signal(), Some(Signal::ABORT.as_raw()));
        assert!(String::from_utf8_lossy(&output.stderr).contains("broken invariant"));
    }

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
