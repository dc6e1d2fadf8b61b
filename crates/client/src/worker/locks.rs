//! Ties locks to a job: its cancellation ends their renewals (rule L1), and the release of its
//! guards waits for its commit (rule L2). A guarded job does not wait long for a lock (rule L3).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::task::AbortHandle;
use tokio::time::timeout;

use super::handler::JobError;
use super::job::Job;
use crate::clock::{self, Moment};
use crate::error::{Error, ErrorKind};
use crate::lock;
use crate::locks::{DeferredRelease, Held};

/// How long a deferred release may delay the partition's next job.
const RELEASE_TIME_MAX: Duration = Duration::from_secs(5);
/// Lets the other job take the locks of the one that has given way.
const RETRY_DELAY: Duration = Duration::from_secs(1);
const LIMITS_MAX: usize = 10_000;
/// The preset's `maxDeliveries`. Each further attempt may have given way in another process.
const ATTEMPTS_EXCUSED: u64 = 20;
const DOUBLINGS_MAX: u64 = 20;

/// The length of the next wait of each message that has given way for a lock in this process, by
/// its ID and the lock's name. A wait that ends in any other way starts anew.
static LIMITS: Mutex<BTreeMap<(String, String), Duration>> = Mutex::new(BTreeMap::new());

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
    /// The locks that the guarded job was refused, by name.
    waits: BTreeMap<String, Wait>,
    /// One of those waits has reached its limit.
    gives_way: bool,
    /// The job's failure has become a retry that does not count towards `maxDeliveries`.
    has_free_retry: bool,
    has_taken_any: bool,
}

/// No call waits for a lock, so a wait is a series of refused calls.
#[derive(Debug)]
struct Wait {
    limit: Moment,
    /// Its longest time, which doubles whenever the job gives way.
    length: Duration,
    /// A call after this time begins a new wait.
    lapses_at: Moment,
}

impl JobLocks {
    pub(super) fn is_job_started(&self) -> bool {
        self.guards.is_some()
    }
}

impl Job {
    /// Fails if the job has a guard, and has waited so long that the lock's holder may need that.
    pub(crate) fn note_refused_lock(&self, name: &str, ttl: Duration) -> Result<(), Error> {
        let (mut locks, now) = (self.locks(), Moment::now());
        if locks.guards.as_ref().is_none_or(Vec::is_empty) {
            return Ok(());
        }
        let (mut limits, key) = (lock(&LIMITS), (self.message().id.clone(), name.to_owned()));
        let doublings = self.attempt().saturating_sub(ATTEMPTS_EXCUSED).min(DOUBLINGS_MAX);
        let first = limits.remove(&key).unwrap_or_default().max(ttl.saturating_mul(1 << doublings));
        let length = locks.waits.get(name).map_or(first, |wait| wait.length);
        let new =
            Wait { limit: now.plus(clock::jittered(length)), length, lapses_at: now.plus(ttl) };
        let earlier = locks.waits.get(name).filter(|wait| wait.lapses_at > now);
        let limit = earlier.map_or(new.limit, |wait| wait.limit);
        locks.waits.insert(name.to_owned(), Wait { limit, ..new });
        if now < limit {
            return Ok(());
        }
        locks.gives_way = true;
        if limits.len() >= LIMITS_MAX {
            limits.pop_first();
        }
        limits.insert(key, length.saturating_mul(2));
        let message = format!(
            "the lock {name:?} is still held, and its holder may need a lock that guards this job"
        );
        Err(Error::new(ErrorKind::Conflict, message).with_code("lock_wait"))
    }

    pub(crate) fn note_granted_lock(&self, name: &str) {
        lock(&LIMITS).remove(&(self.message().id.clone(), name.to_owned()));
        let mut locks = self.locks();
        locks.gives_way &= locks.waits.remove(name).is_none();
    }

    /// Turns the failure of a job that gives way into a retry, however its error was wrapped.
    pub(super) fn after_lock_wait(&self, error: JobError) -> JobError {
        let mut locks = self.locks();
        match error {
            JobError::Failed(cause) if locks.gives_way => {
                locks.has_free_retry = true;
                JobError::retry(RETRY_DELAY).caused_by(cause)
            }
            error => error,
        }
    }

    pub(super) fn has_free_retry(&self) -> bool {
        self.locks().has_free_retry
    }

    pub(super) fn has_used_locks(&self) -> bool {
        self.locks().has_taken_any
    }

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
        locks.has_taken_any = true;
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
