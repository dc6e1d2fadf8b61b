//! Notices when a log for each queue costs many syncs that shared logs would save.

use std::time::Duration;

use queen_qlog::Stats;
use tokio::time::Instant;

const WINDOW: Duration = Duration::from_secs(10);
/// The cost is high from this mean of logs in a round, and this many syncs per second beyond one for each round.
const LOGS_MIN: u64 = 3;
const EXTRA_SYNCS_MIN: u64 = 200;
/// The advice stands this long after the last such window, and is logged once.
const KEPT: Duration = Duration::from_hours(1);

#[derive(Default)]
pub(crate) struct LogSpread {
    /// The start of the current window, with the counters then.
    window: Option<(Instant, Stats)>,
    advised_until: Option<Instant>,
}

impl LogSpread {
    /// Takes the counters of a node without shared logs. Returns whether shared logs are advised.
    pub(crate) fn observe(&mut self, now: Instant, stats: Stats) -> bool {
        let was_advised = self.advised_until.is_some_and(|until| now < until);
        let (start, before) = *self.window.get_or_insert((now, stats));
        if now - start < WINDOW {
            return was_advised;
        }
        self.window = Some((now, stats));
        let (rounds, logs) =
            (stats.groups - before.groups, stats.logs_touched - before.logs_touched);
        let extra_per_second = logs.saturating_sub(rounds) / (now - start).as_secs();
        if logs < LOGS_MIN * rounds || extra_per_second < EXTRA_SYNCS_MIN {
            return was_advised;
        }
        if !was_advised {
            tracing::warn!(
                logs_per_round = logs / rounds.max(1),
                extra_syncs_per_second = extra_per_second,
                "each round syncs the logs of many queues, and one shared log would be faster: see \
                 \"One log for each queue, or shared logs\" in docs/production.md"
            );
        }
        self.advised_until = Some(now + KEPT);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_many_rounds_with_many_logs_bring_the_advice_and_it_ends() {
        let (mut spread, mut now, mut stats) =
            (LogSpread::default(), Instant::now(), Stats::default());
        let mut after = |time, rounds, logs_per_round| {
            now += time;
            stats.groups += rounds;
            stats.logs_touched += rounds * logs_per_round;
            spread.observe(now, stats)
        };
        assert!(!after(WINDOW, 0, 0));
        assert!(!after(WINDOW, 30_000, 2));
        assert!(!after(WINDOW, 10, 100));
        assert!(after(WINDOW, 1000, 5));
        assert!(after(WINDOW, 0, 0));
        assert!(!after(KEPT, 1000, 1));
    }
}
