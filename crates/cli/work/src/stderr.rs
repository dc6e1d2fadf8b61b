//! `--capture-stderr`: passes a job's standard error on, and keeps its end for the error of a failed message.

use std::collections::VecDeque;
use std::io::{self, PipeReader, PipeWriter, Read, Write};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

const TAIL_BYTES: usize = 2048;
/// The wait for the rest of the output of a job that has ended. The worker's standard error can be a full pipe.
const FLUSH_MAX: Duration = Duration::from_secs(2);

type Tail = Arc<Mutex<VecDeque<u8>>>;

pub(super) struct Capture {
    tail: Tail,
    /// Disconnects at the end of the output.
    ended: Receiver<()>,
}

impl Capture {
    /// Also returns the stream for the job. A thread of its own does the writes, which can block.
    pub(super) fn start() -> io::Result<(Self, PipeWriter)> {
        let ((reader, writer), (running, ended)) = (io::pipe()?, channel());
        let capture = Self { tail: Tail::default(), ended };
        let tail = Arc::clone(&capture.tail);
        thread::Builder::new().spawn(move || {
            forward(reader, &tail);
            drop(running);
        })?;
        Ok((capture, writer))
    }

    /// The end of the output, once the job has ended.
    pub(super) fn finish(self) -> String {
        self.ended.recv_timeout(FLUSH_MAX).unwrap_or_default();
        let mut tail = self.tail.lock().unwrap_or_else(PoisonError::into_inner);
        let text = String::from_utf8_lossy(tail.make_contiguous());
        text.trim_start_matches(char::REPLACEMENT_CHARACTER).trim().to_owned()
    }
}

fn forward(mut reader: PipeReader, tail: &Tail) {
    let mut buffer = [0; 8192];
    loop {
        let bytes = match reader.read(&mut buffer) {
            Ok(len @ 1..) => buffer.split_at(len).0,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Ok(0) | Err(_) => return,
        };
        let mut kept = tail.lock().unwrap_or_else(PoisonError::into_inner);
        kept.extend(bytes);
        let excess = kept.len().saturating_sub(TAIL_BYTES);
        kept.drain(..excess);
        drop(kept);
        // The worker checks its streams, and ends if this one is broken.
        io::stderr().write_all(bytes).unwrap_or_default();
    }
}
