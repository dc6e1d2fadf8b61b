//! Commands that took long: counted, and told of now and then.

use std::time::Duration;

use metrics::Counter;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Between two lines: a disk that hangs makes every command slow.
const TELL_EVERY: Duration = Duration::from_secs(10);

/// What there is to say about slow commands.
pub(crate) struct SlowCommands {
    /// From when on a command is one; zero for never.
    after: Duration,
    count: Counter,
    told: Mutex<Told>,
}

#[derive(Default)]
struct Told {
    at: Option<Instant>,
    /// Commands since then.
    untold: u64,
}

impl SlowCommands {
    pub(crate) fn new(after: Duration, count: Counter) -> Self {
        Self { after, count, told: Mutex::default() }
    }

    /// A command was answered.
    pub(crate) fn answered(&self, kind: &'static str, took: Duration) {
        let _fatal = queen_api::panic::fatal();
        if self.after.is_zero() || took < self.after {
            return;
        }
        self.count.increment(1);
        let mut told = self.told.lock();
        if told.at.is_some_and(|at| at.elapsed() < TELL_EVERY) {
            told.untold += 1;
            return;
        }
        let others = std::mem::take(&mut told.untold);
        told.at = Some(Instant::now());
        drop(told);
        let took_ms = took.as_millis();
        tracing::warn!(
            kind,
            took_ms,
            others,
            "slow command; `others` counts slow commands since the previous report"
        );
    }
}

#[cfg(test)]
mod tests {
    use metrics::Counter;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    #[test]
    fn only_slow_commands_count() {
        for (after_ms, wanted) in [(50, 2), (0, 0)] {
            let count = Arc::new(AtomicU64::new(0));
            let slow = SlowCommands::new(
                Duration::from_millis(after_ms),
                Counter::from_arc(count.clone()),
            );
            for took in [1, 49, 50, 900] {
                slow.answered("push", Duration::from_millis(took));
            }
            assert_eq!(count.load(Ordering::Relaxed), wanted);
        }
    }
}
