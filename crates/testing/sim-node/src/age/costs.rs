//! Counts that must not grow with the node's age.

use super::SEGMENT_BYTES;
use super::node::Aging;

/// The costs of one period.
#[derive(Clone, Copy, Debug, Default)]
pub struct Costs {
    /// Bytes read with system calls, for each pushed message; 0 where the system does not count them.
    pub read_per_message: u64,
    /// The same for bytes written.
    pub written_per_message: u64,
    /// The most log files.
    pub files: u64,
    /// The largest duplicate filter.
    pub filter_bytes: u64,
    /// The live bytes at its end.
    pub live_bytes: u64,
}

pub(super) struct Meter {
    pub(super) periods: Vec<Costs>,
    current: Costs,
    /// The I/O and the messages at the start of the period.
    io: (u64, u64),
    pushed: u64,
}

/// The bytes that this thread has read and written.
fn thread_io() -> (u64, u64) {
    let text = std::fs::read_to_string("/proc/thread-self/io").unwrap_or_default();
    let field = |name| {
        text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).unwrap_or(0)
    };
    (field("rchar:"), field("wchar:"))
}

impl Meter {
    pub(super) fn start() -> Self {
        Self { periods: Vec::new(), current: Costs::default(), io: thread_io(), pushed: 0 }
    }

    pub(super) fn sample(&mut self, node: &Aging) {
        self.current.files = self.current.files.max(node.log_stats().files);
        self.current.filter_bytes = self.current.filter_bytes.max(node.filter_bytes());
    }

    /// Leaves out the I/O since the end of the last period.
    pub(super) fn skip(&mut self) {
        self.io = thread_io();
    }

    pub(super) fn end_period(&mut self, pushed: u64, live_bytes: u64) {
        let (io, messages) = (thread_io(), (pushed - self.pushed).max(1));
        let (read_per_message, written_per_message) =
            ((io.0 - self.io.0) / messages, (io.1 - self.io.1) / messages);
        self.periods.push(Costs {
            read_per_message,
            written_per_message,
            live_bytes,
            ..std::mem::take(&mut self.current)
        });
        (self.io, self.pushed) = (io, pushed);
    }

    /// Compares every later period with the second, in which all retentions have begun to remove messages.
    pub(super) fn growth(&self) -> Vec<String> {
        let [_, base, later @ ..] = &self.periods[..] else { return Vec::new() };
        let is_flat = |before: u64, now: u64| now <= before + before / 4;
        let has_grown = |costs: &&Costs| {
            // One queue keeps everything.
            let kept_files = costs.live_bytes.saturating_sub(base.live_bytes) / (SEGMENT_BYTES / 2);
            !(is_flat(base.read_per_message, costs.read_per_message)
                && is_flat(base.written_per_message, costs.written_per_message)
                && is_flat(base.files, costs.files.saturating_sub(kept_files))
                && is_flat(base.filter_bytes, costs.filter_bytes))
        };
        later
            .iter()
            .filter(has_grown)
            .map(|costs| format!("costs grew from {base:?} to {costs:?}"))
            .collect()
    }
}
