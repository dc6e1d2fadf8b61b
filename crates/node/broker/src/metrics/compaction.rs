//! The series of compaction.

use metrics::{Counter, Gauge, Key, Label, Recorder};
use queen_reclaim::cleanup::Progress;

use super::{counter, gauge, series};

series! {
    /// Handles of the series of compaction.
    pub(crate) struct CompactionMetrics {
        messages: Counter = counter("queen_compaction_messages_total");
        bytes: Counter = counter("queen_compaction_bytes_total");
        passes: [Counter; 3] =
            counter("queen_compaction_passes_total", outcome: ["completed", "blocked", "failed"]);
        backlog: Gauge = gauge("queen_compaction_backlog_max_messages");
    }
}

impl CompactionMetrics {
    /// Counts what was done.
    pub(crate) fn count(&self, done: &Progress) {
        self.messages.increment(done.messages);
        self.bytes.increment(done.bytes);
        for (counter, count) in self.passes.iter().zip([done.completed, done.blocked, done.failed])
        {
            counter.increment(count);
        }
        self.backlog.set(u32::try_from(done.backlog).unwrap_or(u32::MAX));
    }
}
