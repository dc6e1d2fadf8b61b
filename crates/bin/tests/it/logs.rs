//! Assertions on the log messages that operators search for.

use std::io::{self, Write};
use std::sync::{Mutex, Once};

static CAPTURED: Mutex<Vec<u8>> = Mutex::new(Vec::new());

/// Asserts that one line has this level and all of `parts`.
#[track_caller]
pub(crate) fn assert_logged(log: &str, level: &str, parts: &[&str]) {
    let matches = |line: &str| {
        line.split_whitespace().nth(1) == Some(level)
            && parts.iter().all(|part| line.contains(part))
    };
    assert!(log.lines().any(matches), "no {level} line with {parts:?} in\n{log}");
}

/// Captures the log of nodes that run in this process.
pub(crate) fn capture() {
    static STARTED: Once = Once::new();
    STARTED.call_once(|| tracing_subscriber::fmt().with_ansi(false).with_writer(|| Capture).init());
}

pub(crate) fn captured() -> String {
    crate::text(&CAPTURED.lock().unwrap())
}

struct Capture;

impl Write for Capture {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        CAPTURED.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
