//! Lets the jobs of an idle node sleep until it applies an entry or changes its role.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Jobs keep their pace for this long after a change, so that sparse requests need not wake them.
const IDLE_AFTER: Duration = Duration::from_secs(1);

/// Counts the changes of a node, and wakes the jobs that sleep.
#[derive(Default)]
pub(crate) struct Activity {
    changes: AtomicU64,
    has_sleepers: AtomicBool,
    sleepers: Mutex<Vec<Waker>>,
}

impl Activity {
    pub(crate) fn note(&self) {
        self.changes.fetch_add(1, Ordering::SeqCst);
        if self.has_sleepers.load(Ordering::SeqCst) {
            let mut sleepers = self.sleepers.lock();
            self.has_sleepers.store(false, Ordering::SeqCst);
            sleepers.drain(..).for_each(Waker::wake);
        }
    }
}

/// What one job has seen of its node's activity.
#[derive(Default)]
pub(crate) struct Idleness {
    /// The count of changes, and when it was first seen.
    seen: Option<(u64, Instant)>,
}

impl Idleness {
    /// If it returns true, the next change wakes `cx`.
    pub(crate) fn is_idle(&mut self, activity: &Activity, cx: &Context<'_>) -> bool {
        let (changes, now) = (activity.changes.load(Ordering::SeqCst), Instant::now());
        let since = self.seen.filter(|(seen, _)| *seen == changes).map_or(now, |(_, since)| since);
        self.seen = Some((changes, since));
        if now - since < IDLE_AFTER {
            return false;
        }
        let mut sleepers = activity.sleepers.lock();
        if !sleepers.iter().any(|it| it.will_wake(cx.waker())) {
            sleepers.push(cx.waker().clone());
        }
        activity.has_sleepers.store(true, Ordering::SeqCst);
        // A change in between may have seen no sleeper.
        activity.changes.load(Ordering::SeqCst) == changes
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::task::Wake;

    use super::*;

    #[derive(Default)]
    struct Wakes(AtomicU64);

    impl Wake for Wakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }

    #[test]
    fn a_change_wakes_an_idle_job_once() {
        let (activity, wakes) = (Activity::default(), Arc::<Wakes>::default());
        let waker = Waker::from(wakes.clone());
        let cx = Context::from_waker(&waker);
        let mut job = Idleness { seen: Some((0, Instant::now() - IDLE_AFTER)) };
        assert!(job.is_idle(&activity, &cx) && job.is_idle(&activity, &cx));
        activity.note();
        assert!(!job.is_idle(&activity, &cx));
        activity.note();
        assert_eq!(wakes.0.load(Ordering::SeqCst), 1);
    }
}
