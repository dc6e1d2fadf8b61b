//! A bounded queue between the threads that log and standard error.
//!
//! Only the writer thread touches the descriptor, so a blocked or broken destination affects nothing else. A full queue drops its
//! oldest lines: the last lines of a process say why it ended. (`tracing-appender` drops the newest, and does not count failed writes.)

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::{Condvar, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;

const QUEUE_BYTES_MAX: usize = 1 << 20;
/// How long an exiting process waits for its last lines.
const FLUSH_WAIT: Duration = Duration::from_secs(1);

#[derive(Default)]
struct Queue {
    lines: VecDeque<Vec<u8>>,
    bytes: usize,
    is_writing: bool,
    dropped: u64,
}

static QUEUE: LazyLock<Mutex<Queue>> = LazyLock::new(Mutex::default);
static CHANGED: Condvar = Condvar::new();

fn lock() -> MutexGuard<'static, Queue> {
    QUEUE.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Queue {
    fn pop(&mut self) -> Option<Vec<u8>> {
        self.lines.pop_front().inspect(|line| self.bytes -= line.len())
    }
}

/// Queues each write as one line. Never blocks on the destination and never fails.
pub(super) struct Writer;

impl Write for Writer {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut queue = lock();
        while queue.bytes + line.len() > QUEUE_BYTES_MAX && queue.pop().is_some() {
            queue.dropped += 1;
        }
        queue.bytes += line.len();
        queue.lines.push_back(line.to_vec());
        CHANGED.notify_all();
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Starts the writer thread.
pub(super) fn start() -> io::Result<()> {
    std::thread::Builder::new().name("queen-log".to_owned()).spawn(run).map(drop)
}

/// Lines lost since the start.
pub fn dropped() -> u64 {
    lock().dropped
}

/// Waits briefly until all queued lines are written. Call before the process exits.
pub fn flush() {
    let is_busy = |queue: &mut Queue| queue.is_writing || !queue.lines.is_empty();
    drop(CHANGED.wait_timeout_while(lock(), FLUSH_WAIT, is_busy));
}

fn run() {
    let (mut reported, mut is_mid_line) = (0, false);
    loop {
        let line = next_line();
        let is_written = (!is_mid_line || write_all(b"\n", &mut is_mid_line).is_ok())
            && write_all(&line, &mut is_mid_line).is_ok();
        let mut queue = lock();
        queue.dropped += u64::from(!is_written);
        let (dropped, has_recovered) = (queue.dropped, is_written && queue.lines.is_empty());
        drop(queue);
        if has_recovered && dropped > reported {
            let lines = dropped - std::mem::replace(&mut reported, dropped);
            tracing::warn!(lines, "log lines were dropped: standard error was blocked or failed");
        }
    }
}

fn next_line() -> Vec<u8> {
    let mut queue = lock();
    loop {
        let line = queue.pop();
        queue.is_writing = line.is_some();
        if let Some(line) = line {
            return line;
        }
        CHANGED.notify_all();
        queue = CHANGED.wait(queue).unwrap_or_else(PoisonError::into_inner);
    }
}

/// Writes without the standard library's lock on standard error, which a blocked write would hold.
fn write_all(mut bytes: &[u8], is_mid_line: &mut bool) -> Result<(), Errno> {
    let stderr = io::stderr();
    while !bytes.is_empty() {
        match rustix::io::write(&stderr, bytes) {
            Ok(0) => return Err(Errno::IO),
            Ok(count) => {
                bytes = bytes.get(count..).unwrap_or_default();
                *is_mid_line = !bytes.is_empty();
            }
            // The parent process made the descriptor non-blocking.
            Err(Errno::AGAIN) => {
                rustix::io::retry_on_intr(|| {
                    poll(&mut [PollFd::new(&stderr, PollFlags::OUT)], None)
                })?;
            }
            Err(Errno::INTR) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
