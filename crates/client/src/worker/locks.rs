//! Ties locks to a job: its cancellation ends their renewals (rule L1), and the release of its
//! guards waits for its commit (rule L2).

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::task::AbortHandle;
use tokio::time::timeout;

use super::job::Job;
use crate::locks::{DeferredRelease, Held};

/// How long a deferred release may delay the partition's next job.
const RELEASE_TIME_MAX: Duration = Duration::from_secs(5);

tokio::task_local! {
    /// The job whose handler runs in this task.
    pub(crate) static CURRENT_JOB: Job;
}

#[derive(Debug, Default)]
pub(super) struct JobLocks {
    /// The locks that the running handler has taken.
    taken: Vec<Weak<Held>>,
    /// The task that waits for the job's cancellation.
    watcher: Option<AbortHandle>,
    /// `None` unless a worker has started the job, and has yet to settle it.
    guards: Option<Vec<Arc<DeferredRelease>>>,
}

impl Job {
    pub(super) fn begin_deferring_releases(&self) {
        self.locks().guards = Some(Vec::new());
    }

    pub(super) fn defer_releases<'a>(&self, locks: impl Iterator<Item = &'a Arc<Held>>) {
        if let Some(guards) = &mut self.locks().guards {
            guards.extend(locks.map(|held| held.defer_release()));
        }
    }

    /// The watcher runs in the background, because the handler may block its own runtime.
    pub(crate) fn adopt(&self, held: &Arc<Held>, background: &Handle) {
        let mut locks = self.locks();
        locks.taken.retain(|earlier| earlier.strong_count() > 0);
        locks.taken.push(Arc::downgrade(held));
        if locks.watcher.is_none() {
            let job = self.clone();
            let watcher = background.spawn(async move {
                job.cancelled().await;
                job.detach_locks();
            });
            locks.watcher = Some(watcher.abort_handle());
        }
    }

    /// Ends the handler's locks if the job is cancelled. Otherwise they may outlive it.
    pub(super) fn detach_locks(&self) {
        let mut locks = self.locks();
        let Some(watcher) = locks.watcher.take() else { return };
        watcher.abort();
        let taken = std::mem::take(&mut locks.taken);
        drop(locks);
        if self.is_cancelled() {
            taken.iter().filter_map(Weak::upgrade).for_each(|held| held.abandon());
        }
    }

    /// Carries out the releases that have waited for the job.
    pub(super) async fn release_guards(&self) {
        let guards = self.locks().guards.take();
        for guard in guards.unwrap_or_default() {
            let reason = match Box::pin(timeout(RELEASE_TIME_MAX, guard.finish())).await {
                Ok(Ok(())) => continue,
                Ok(Err(error)) => error.message,
                Err(_) => "the broker has not responded".to_owned(),
            };
            tracing::warn!("cannot release a lock, so it is held until it expires: {reason}");
        }
    }
}
