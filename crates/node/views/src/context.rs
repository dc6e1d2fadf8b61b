//! What every read works with.

use std::sync::{Arc, OnceLock};

use parking_lot::{RwLock, RwLockReadGuard};
use queen_api::{CallError, JobReport, LastPoll, PopRequest, ResultLog};
use queen_clock::LeaderClock;
use queen_lookup::Reader;
use queen_model::Entry;
use queen_qlog::Damage;
use queen_record::ids::{Micros, Uuid};
use queen_state::{Queue, State};

use crate::polls::{Poll, Polls};
use crate::recent::{PageLimits, Recent};
use crate::sampled::Sampled;
use crate::second_run::Warned;

/// What reads need from the node besides its state and logs.
pub trait Storage: Send + Sync {
    /// Reads dead-letter rows from the checkpoint. Called without the state's lock.
    fn letter_rows(&self, keys: &[Vec<u8>]) -> Result<Vec<Option<Vec<u8>>>, CallError>;

    /// Records damage in the node's health and returns the error for the caller.
    fn report_damage(&self, damage: Damage) -> CallError;
}

/// The read side of one node.
pub struct Views {
    pub(crate) state: Arc<RwLock<State>>,
    pub(crate) reader: Reader,
    pub(crate) clock: Arc<LeaderClock>,
    pub(crate) storage: Box<dyn Storage>,
    pub(crate) sampled: Sampled,
    pub(crate) keys: crate::keys::KeyCache,
    pub(crate) key_indexes: crate::walk_key::KeyIndexes,
    pub(crate) reached: crate::reached::ReachedByGroup,
    pub(crate) recent: Recent,
    pub(crate) polls: Polls,
    pub(crate) results: OnceLock<Arc<dyn ResultLog>>,
    pub(crate) warned: Warned,
    /// On the monotonic clock.
    pub(crate) started_us: i64,
    pub(crate) last_lag: crate::lag_report::LastReport,
}

impl Views {
    /// Views with empty caches.
    pub fn new(
        state: Arc<RwLock<State>>,
        reader: Reader,
        clock: Arc<LeaderClock>,
        storage: Box<dyn Storage>,
        pages: PageLimits,
    ) -> Self {
        Self {
            state,
            reader,
            polls: Polls::new(clock.clone()),
            results: OnceLock::new(),
            warned: Warned::default(),
            started_us: clock.monotonic_us(),
            last_lag: crate::lag_report::LastReport::default(),
            clock,
            storage,
            sampled: Sampled::default(),
            keys: crate::keys::KeyCache::default(),
            key_indexes: crate::walk_key::KeyIndexes::default(),
            reached: crate::reached::ReachedByGroup::default(),
            recent: Recent::new(pages),
        }
    }

    /// Locks the applied state. No entry is applied until the guard is dropped.
    pub fn read_state(&self) -> RwLockReadGuard<'_, State> {
        self.state.read()
    }

    /// The reader of the queue logs.
    pub fn reader(&self) -> &Reader {
        &self.reader
    }

    /// The node's current time.
    pub fn now(&self) -> Micros {
        self.clock.now()
    }

    /// The recent results of jobs; `None` before [`Self::set_results`].
    pub fn results(&self) -> Option<&dyn ResultLog> {
        self.results.get().map(Arc::as_ref)
    }

    /// When a consumer of the group last polled for this partition.
    pub fn last_poll(&self, queue: &Queue, group: &str, partition: &str) -> LastPoll {
        self.polls.last(queue, group, Some(partition))
    }

    /// Call after each applied entry, to keep the index of recent writes current.
    pub fn applied(&self, state: &State, entry: &Entry) {
        self.recent.applied(state, entry);
    }

    /// Records that a consumer is polling, until the result is dropped.
    pub fn poll(&self, request: &PopRequest) -> Poll<'_> {
        let holder = request.holder.as_deref().map(|it| (it, request.holder_name_bytes));
        self.polls.begin(request, holder)
    }

    /// Records that the holder of a lease is alive.
    pub fn note_renewal(&self, lease: Uuid) {
        self.polls.note_renewal(lease);
    }

    /// Records what a worker says about its jobs.
    pub fn note_report(&self, report: JobReport) {
        let _fatal = queen_api::panic::fatal();
        if let Some(results) = self.results.get() {
            results.add_report(&self.state.read(), &report, self.clock.now());
        }
        self.polls.note_report(report);
    }

    /// Sets where the results of jobs come from. Only the first call has an effect.
    pub fn set_results(&self, results: Arc<dyn ResultLog>) {
        self.results.get_or_init(|| results);
    }

    /// Call when this node becomes the leader, because it has missed the pops of other leaders.
    pub fn restart_polls(&self) {
        self.polls.restart();
    }

    /// Omits groups from the lag report when there are more cursors than this.
    pub fn set_lag_cursors_max(&self, cursors: u64) {
        *self.sampled.lag_cursors_max.lock() = Some(cursors);
    }

    /// Data that cannot be served: an error to the caller, a flag in the node's health.
    pub fn damaged_read(&self, damage: impl Into<Damage>) -> CallError {
        let _fatal = queen_api::panic::fatal();
        self.storage.report_damage(damage.into())
    }
}
