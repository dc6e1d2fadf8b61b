//! Times the log writer, and compares its disk with those of the other voters.
//!
//! A leader applies an entry only after its own sync (A1 of `machine.rs`), so its disk limits the whole cluster even while the
//! followers commit without it. The comparison needs no messages: an entry that is committed before it is synced here was
//! synced by a majority of other voters, and the time from its append to its commit is an upper bound for their disks.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use queen_record::ids::EntryIndex;
use tokio::time::Instant;

use super::timing::Timing;

/// A write is much slower than the peers' when it takes this many times as long. One write can be several syncs in sequence.
const SLOWER_FACTOR: u32 = 4;
/// How long a write must take if the peers are too slow to be sure of an election, which needs two syncs within its timeout.
const RISKY_ELECTION_AFTER: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct DiskWatch(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    /// When the writer began its current order.
    busy_since: Option<Instant>,
    /// Whether openraft waits for the writer. It then handles no message at all.
    is_awaited: bool,
    /// The moving average of the time to write and sync a group of entries.
    sync_time: Duration,
    /// Oldest first.
    unsynced: VecDeque<Append>,
}

struct Append {
    last: EntryIndex,
    at: Instant,
    committed_after: Option<Duration>,
}

impl DiskWatch {
    pub(crate) fn set_busy(&self, is_busy: bool) {
        self.0.lock().busy_since = is_busy.then(Instant::now);
    }

    pub(crate) fn set_awaited(&self, is_awaited: bool) {
        self.0.lock().is_awaited = is_awaited;
    }

    /// Entries up to `last` were handed to the writer.
    pub(crate) fn appended(&self, last: EntryIndex) {
        let append = Append { last, at: Instant::now(), committed_after: None };
        self.0.lock().unsynced.push_back(append);
    }

    pub(crate) fn committed(&self, index: EntryIndex) {
        let unsynced = &mut self.0.lock().unsynced;
        for append in unsynced.iter_mut().take_while(|append| append.last <= index) {
            append.committed_after.get_or_insert_with(|| append.at.elapsed());
        }
    }

    pub(crate) fn synced(&self, index: EntryIndex) {
        let Inner { unsynced, busy_since, sync_time, .. } = &mut *self.0.lock();
        while unsynced.pop_front_if(|append| append.last <= index).is_some() {}
        if let Some(took) = busy_since.map(|since| since.elapsed()) {
            *sync_time = if sync_time.is_zero() { took } else { (*sync_time * 7 + took) / 8 };
        }
    }

    /// The recent time of a write with its sync, or that of the current one if it is longer.
    pub(crate) fn sync_time(&self) -> Duration {
        let current = self.busy_for().unwrap_or_default();
        self.0.lock().sync_time.max(current)
    }

    /// How long the current write has taken so far.
    pub(crate) fn busy_for(&self) -> Option<Duration> {
        self.0.lock().busy_since.map(|since| since.elapsed())
    }

    /// How long the current write has taken so far, if openraft waits behind it.
    pub(crate) fn blocking_for(&self) -> Option<Duration> {
        let inner = self.0.lock();
        inner.busy_since.filter(|_| inner.is_awaited).map(|since| since.elapsed())
    }

    /// The time that a majority of other voters needed, if the current write delays committed entries for much longer.
    pub(crate) fn outpaced(&self, round_trip: Duration, timing: Timing) -> Option<Duration> {
        let inner = self.0.lock();
        let own = inner.busy_since?.elapsed();
        inner.unsynced.front()?.committed_after?;
        let time = |append: &Append| append.committed_after.unwrap_or_else(|| append.at.elapsed());
        let peers = inner.unsynced.iter().map(time).max()?.saturating_sub(round_trip);
        let least =
            if peers < timing.election / 2 { timing.election / 20 } else { RISKY_ELECTION_AFTER };
        (own > least.max(SLOWER_FACTOR * peers)).then_some(peers)
    }
}

/// The time that a leader's disk has cost the cluster recently. One blocked sync and many slow ones add up alike.
#[derive(Default)]
pub(crate) struct LostTime(Duration);

impl LostTime {
    /// Counts one interval, and returns the total. An interval without delay forgives half its length.
    pub(crate) fn count(&mut self, interval: Duration, is_lost: bool) -> Duration {
        self.0 = if is_lost { self.0 + interval } else { self.0.saturating_sub(interval / 2) };
        self.0
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Whether a write that has taken `own_ms` counts as outpaced when the peers committed it after `peers_ms`.
    async fn is_outpaced(own_ms: u32, peers_ms: Option<u32>, round_trip_ms: u32) -> bool {
        let watch = DiskWatch::default();
        watch.appended(EntryIndex(1));
        watch.set_busy(true);
        if let Some(peers_ms) = peers_ms {
            advance(peers_ms * MS).await;
            watch.committed(EntryIndex(1));
        }
        advance((own_ms - peers_ms.unwrap_or(0)) * MS).await;
        let timing = Timing { heartbeat: 100 * MS, election: 1000 * MS };
        let found = watch.outpaced(round_trip_ms * MS, timing).is_some();
        watch.synced(EntryIndex(1));
        assert_eq!(watch.outpaced(Duration::ZERO, timing), None);
        found
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_write_that_is_slow_and_much_slower_than_the_peers_counts() {
        for (own_ms, peers_ms, round_trip_ms, expected) in [
            (60, Some(1), 0, true),
            (40, Some(1), 0, false),
            (1100, Some(300), 0, false),
            (1300, Some(300), 0, true),
            (300, Some(210), 200, true),
            (9000, Some(600), 0, false),
            (11_000, Some(600), 0, true),
            (60_000, None, 0, false),
        ] {
            let found = is_outpaced(own_ms, peers_ms, round_trip_ms).await;
            assert_eq!(found, expected, "{own_ms} ms against {peers_ms:?}");
        }
    }

    #[test]
    fn isolated_delays_are_forgiven() {
        let mut lost = LostTime::default();
        let total = (0..300).map(|tick| lost.count(100 * MS, tick % 30 < 10)).max();
        assert_eq!(total, Some(1000 * MS));
    }
}
