//! Writes rows of the node's own history: what it served, and what it was like meanwhile.

mod catch_up;
pub mod queues;

use std::ops::Range;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use queen_clock::LeaderClock;
use queen_history::queues::QueueRows;
use queen_history::{Count, DiskUsage, Gauge, History, Row};
use queen_host::usage::{processor_us, resident_bytes, virtual_bytes};
use queen_io::{Disk, RealDisk, SystemClock};
use queen_traffic::HttpStats;
use tokio::sync::oneshot;
use tracing::warn;

use self::queues::QueueSampler;
use crate::metrics::NodeMetrics;

/// Between two looks at how late timers are.
const LOOK: Duration = Duration::from_secs(1);
/// After a longer delay of a timer, the process counts as having been suspended.
const SUSPENDED: Duration = Duration::from_secs(2);
const MINUTE_US: i64 = 60_000_000;

/// What the rows are made of.
pub struct Sampler {
    /// Where the samples are stored.
    pub history: Arc<History>,
    /// The request counters.
    pub stats: Arc<HttpStats>,
    /// The node's metrics.
    pub metrics: Arc<NodeMetrics>,
    /// The data directory.
    pub dir: PathBuf,
    /// Time that one row covers.
    pub every: Duration,
}

/// Counters as they were at the last row, in the order of [`Sampler::counters`].
type Before = [u64; 12];

impl Sampler {
    /// Writes a row again and again, and those of queues with it; a last one when the other end of `stop` is dropped.
    pub async fn run(self, mut queues: Option<QueueSampler>, mut stop: oneshot::Receiver<()>) {
        let (mut before, mut since) = (self.counters().map(|(_, value)| value), Instant::now());
        let (mut looks, mut late, mut latest) = (0_u64, 0_u64, 0_u64);
        let (mut all_looks, mut all_late) = (0_u32, Duration::ZERO);
        // A row from the future would expire the whole history.
        let clock = LeaderClock::new(Arc::new(SystemClock::new()));
        let mut period = period_at(now_us(&clock), self.every);
        if let Some(queues) = &mut queues {
            queues.look(false).await;
        }
        // Whether the process was suspended while this task did something other than pause.
        let mut was_suspended = false;
        loop {
            let left = u64::try_from(period.end - now_us(&clock)).unwrap_or(0);
            let pause = LOOK.min(Duration::from_micros(left));
            let asked = Instant::now();
            let is_last = tokio::time::timeout(pause, &mut stop).await.is_ok();
            let lag = asked.elapsed().saturating_sub(pause);
            let now = now_us(&clock);
            if let Some(queues) = &mut queues {
                was_suspended =
                    is_suspended_during(queues.look(was_suspended || lag > SUSPENDED)).await;
            }
            if !is_last {
                (all_looks, all_late) = (all_looks.saturating_add(1), all_late + lag);
                self.metrics.lags((all_late / all_looks).as_secs_f64() * 1000.0);
                let lag = u64::try_from(lag.as_micros()).unwrap_or(u64::MAX);
                (looks, late, latest) = (looks + 1, late.saturating_add(lag), latest.max(lag));
                if period.contains(&now) {
                    continue;
                }
            }
            let late_each = late.checked_div(looks).unwrap_or(0);
            let gauges = [(Gauge::LoopLagUs, late_each), (Gauge::LoopLagMostUs, latest)];
            let minute = minute_at(now.min(period.end - 1));
            // The rates of queues use the time of the node's row, so both are read before either
            // is stored. On a busy disk, storing one can take seconds.
            let mut queue_rows = QueueRows::default();
            if let Some(queues) = &mut queues {
                let read = async { queue_rows = queues.take_rows().await };
                was_suspended |= is_suspended_during(read).await;
            }
            let took = std::mem::replace(&mut since, Instant::now()).elapsed();
            let row = self.row(&mut before, took, &gauges);
            let keep = async {
                self.keep(minute, row).await;
                if let Some(queues) = &queues {
                    queues.keep(minute, queue_rows).await;
                }
            };
            was_suspended |= is_suspended_during(keep).await;
            if is_last {
                return;
            }
            if let Some(queues) = &queues {
                was_suspended |= is_suspended_during(queues.sample_backlog(minute_at(now))).await;
            }
            period = period_at(now, self.every);
            (looks, late, latest) = (0, 0, 0);
        }
    }

    fn counters(&self) -> [(Count, u64); 12] {
        let of = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let (stats, (user, system)) = (&*self.stats, processor_us());
        [
            (Count::PushRequests, of(&stats.push_requests)),
            (Count::PushMessages, of(&stats.push_messages)),
            (Count::PopRequests, of(&stats.pop_requests)),
            (Count::PopMessages, of(&stats.pop_messages)),
            (Count::PopLagMs, of(&stats.pop_lag_ms)),
            (Count::AckRequests, of(&stats.ack_requests)),
            (Count::AckMessages, of(&stats.ack_messages)),
            (Count::AckFailed, of(&stats.ack_failed)),
            (Count::DeadLettered, of(&stats.dead_lettered)),
            (Count::Transactions, of(&stats.transaction_requests)),
            (Count::CpuUserUs, user),
            (Count::CpuSystemUs, system),
        ]
    }

    fn row(&self, before: &mut Before, took: Duration, more: &[(Gauge, u64)]) -> Row {
        let mut counts: Vec<(Count, u64)> = self.counters().into();
        for ((_, value), before) in counts.iter_mut().zip(before) {
            let now = std::mem::replace(before, *value);
            *value = value.saturating_sub(now);
        }
        counts.push((Count::SampledMs, u64::try_from(took.as_millis()).unwrap_or(u64::MAX)));
        // What the metrics say is what there is to know: nothing is measured twice.
        let text = self.metrics.render();
        let index = |kind| figure(&text, &format!("queen_raft_index{{kind=\"{kind}\"}}"));
        let lag = index("committed").saturating_sub(index("applied"));
        let mut gauges = more.to_vec();
        gauges.extend([
            (Gauge::ResidentBytes, resident_bytes()),
            (Gauge::VirtualBytes, virtual_bytes()),
            (Gauge::Parked, figure(&text, "queen_parked_long_polls")),
            (Gauge::InFlight, figure(&text, "queen_raft_inflight")),
            (Gauge::ApplyLag, lag),
            (Gauge::LogBytes, figure(&text, "queen_raft_log_storage{kind=\"bytes\"}")),
            (Gauge::LogFiles, figure(&text, "queen_raft_log_storage{kind=\"files\"}")),
            (Gauge::PopLagMs, self.stats.pop_lag_most_ms.swap(0, Ordering::Relaxed)),
        ]);
        Row::of(&counts, &gauges)
    }

    async fn keep(&self, minute: u32, row: Row) {
        let history = Arc::clone(&self.history);
        let dir = self.dir.clone();
        let add = move || {
            // If the volume does not report its usage, the row has none.
            let space = RealDisk.space(&dir).ok().flatten();
            let usage = space.map(|space| {
                DiskUsage::new(space.used, space.used.saturating_add(space.available))
            });
            history.add(minute, &row.with_disk(usage))
        };
        let kept = tokio::task::spawn_blocking(add).await;
        if let Ok(Err(error)) = kept {
            warn!("cannot save node metrics history: {error}");
        }
    }
}

/// Runs `work`, and returns whether the process was suspended meanwhile. Only a late timer shows
/// that, because the work itself may be slow.
async fn is_suspended_during(work: impl Future<Output = ()>) -> bool {
    let mut work = pin!(work);
    let mut was_suspended = false;
    loop {
        let asked = tokio::time::Instant::now();
        let is_done = tokio::time::timeout(LOOK, &mut work).await.is_ok();
        was_suspended |= asked.elapsed() > LOOK + SUSPENDED;
        if is_done {
            return was_suspended;
        }
    }
}

fn now_us(clock: &LeaderClock) -> i64 {
    clock.follow_wall();
    clock.own().0
}

/// Minutes since 1970.
fn minute_at(time_us: i64) -> u32 {
    u32::try_from(time_us / MINUTE_US).unwrap_or(u32::MAX)
}

/// The time that a row covers, in microseconds. It follows the clock and not the start of the
/// process, so a minute has the same events on every node, and across a restart.
fn period_at(time_us: i64, every: Duration) -> Range<i64> {
    let end_of = |length: i64| (time_us - time_us % length).saturating_add(length);
    let every = i64::try_from(every.as_micros()).unwrap_or(i64::MAX).max(1);
    let end = if every < MINUTE_US { end_of(every).min(end_of(MINUTE_US)) } else { end_of(every) };
    time_us - time_us % every..end
}

/// The value of a series, summed over the Raft groups; 0 when it is not there.
fn figure(text: &str, series: &str) -> u64 {
    let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
    let of_line = |line: &str| {
        let of_group = || {
            let (_, rest) = line.strip_prefix(name)?.strip_prefix("{group=\"")?.split_once('"')?;
            rest.trim_start_matches(',').strip_prefix(labels)
        };
        let value = line.strip_prefix(series).and_then(|rest| rest.strip_prefix(' '));
        value.or_else(|| of_group()?.strip_prefix(' '))?.split('.').next()?.parse::<u64>().ok()
    };
    text.lines().filter_map(of_line).fold(0, u64::saturating_add)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_ends_with_its_minute_whenever_it_began() {
        let end = |at_s: i64, every_s| {
            period_at(at_s * 1_000_000, Duration::from_secs(every_s)).end / 1_000_000
        };
        assert_eq!([60, 61, 119].map(|at| end(at, 60)), [120; 3]);
        assert_eq!([0, 45, 60].map(|at| end(at, 45)), [45, 60, 90]);
        assert_eq!(end(61, 300), 300);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_work_is_not_a_suspension() {
        let long = Duration::from_secs(30);
        assert!(!is_suspended_during(tokio::time::sleep(long)).await);
        assert!(is_suspended_during(tokio::time::advance(long)).await);
    }

    #[test]
    fn figures_are_found_in_the_text() {
        let text = "# HELP a b\na_total 1\na 17\nb{kind=\"x\"} 2.5\n";
        assert_eq!(
            (figure(text, "a"), figure(text, "b{kind=\"x\"}"), figure(text, "c")),
            (17, 2, 0)
        );
        let text = "a{group=\"0\"} 1\na{group=\"1\"} 2\nb{group=\"1\",kind=\"x\"} 4\nb{group=\"1\",kind=\"y\"} 8\n";
        assert_eq!((figure(text, "a"), figure(text, "b{kind=\"x\"}")), (3, 4));
    }

    #[test]
    fn a_row_has_what_came_since_the_last() {
        let stats = Arc::new(HttpStats::new());
        let metrics = Arc::new(NodeMetrics::new(Arc::clone(&stats), "n"));
        let directory = tempfile::tempdir().unwrap();
        let history = History::open(&directory.path().join("local.db"), 1).unwrap();
        let sampler = Sampler {
            history: Arc::new(history),
            stats: Arc::clone(&stats),
            metrics,
            dir: directory.path().into(),
            every: Duration::from_mins(1),
        };
        let mut before = sampler.counters().map(|(_, value)| value);
        stats.push_messages.fetch_add(3, Ordering::Relaxed);
        let row = sampler.row(&mut before, Duration::from_mins(1), &[]);
        assert_eq!((row.count(Count::PushMessages), row.count(Count::SampledMs)), (3, 60_000));
        assert!(row.gauge(Gauge::ResidentBytes).last > 0);
        let row = sampler.row(&mut before, Duration::from_mins(1), &[]);
        assert_eq!(row.count(Count::PushMessages), 0);
        // Something has run for longer than a tick by now.
        let until = Instant::now() + Duration::from_mins(1);
        while processor_us() == (0, 0) {
            assert!(Instant::now() < until);
        }
    }
}
