//! The checkpoint job: writes what changed to the store, off the answer path.
//!
//! One durable point: take the logs' synced ends and the cut of the state together, write the cut in one transaction,
//! and only then call its entry durable. A point is written without new entries when reclaim wants its plans recorded.
//! Every applied entry is synced already, so the store is never ahead of the logs.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use queen_qlog::{DurablePoint, Qlog};
use queen_space::{Account, Claim, NoRoom, Purpose};
use queen_state::State;
use queen_store::{Checkpoint, Merged, StoreError};
use tokio::sync::mpsc::Receiver;
use tokio::time::Instant;

use crate::backup::{Request, Stager};
use crate::erasure::Erasures;
use crate::jobs::Job;
use crate::lifecycle::Lifecycle;
use crate::metrics::BrokerMetrics;
use crate::shared::{Progress, Shared};
use crate::space::{merge_bytes, pending_row_bytes, point_overhead_bytes};

mod copies;
mod cut;
mod pace;
mod scrub;

use copies::Copies;
pub use cut::Cut;
pub(crate) use pace::Goals;
use pace::{Pace, ReplayLoad};
use scrub::StoreScrub;
pub use scrub::StoreScrubPace;
pub(crate) use scrub::whole as scrub_whole;

/// What this job uses of the node.
pub(crate) struct Handles {
    state: Arc<RwLock<State>>,
    pub(crate) qlog: Qlog,
    metrics: Arc<BrokerMetrics>,
    pub(crate) lifecycle: Arc<Lifecycle>,
    progress: Arc<Progress>,
    pub(crate) account: Account,
    pub(crate) erasures: Arc<Erasures>,
}

impl Handles {
    pub(crate) fn of(shared: &Shared) -> Self {
        Self {
            state: shared.data.state.clone(),
            qlog: shared.data.reader.qlog().clone(),
            metrics: shared.metrics.clone(),
            lifecycle: shared.node.lifecycle.clone(),
            progress: shared.progress.clone(),
            account: shared.node.disk_gate.account.clone(),
            erasures: shared.erasures.clone(),
        }
    }
}

/// Writes checkpoints when they are due until the core drops the sender of `asked`, and then a last
/// one. Between them it merges, scrubs and copies the store.
pub(crate) struct Checkpoints {
    handles: Handles,
    store: Arc<Mutex<Box<dyn Checkpoint>>>,
    asked: Receiver<()>,
    stager: Stager,
    /// The times of the pace, the scrub and the copies count from here.
    started: Instant,
    pace: Pace,
    burst_bytes: u64,
    scrub: StoreScrub,
    copies: Copies,
    /// Until then, only a request is a reason to work.
    idle_until: Instant,
    /// The checkpoint that the next step writes.
    begun: Option<Begun>,
    is_last: bool,
    told_of_room: Option<Instant>,
}

/// A checkpoint between its cut and its write.
struct Begun {
    cut: Cut,
    claim: Claim,
    at: Duration,
    load: ReplayLoad,
    /// The backup that waits for it. No other checkpoint comes before that is staged.
    backup: Option<Request>,
}

impl Checkpoints {
    pub(crate) fn new(
        handles: Handles,
        store: Arc<Mutex<Box<dyn Checkpoint>>>,
        asked: Receiver<()>,
        stager: Stager,
        goals: Goals,
        scrub: StoreScrubPace,
    ) -> Self {
        let started = Instant::now();
        Self {
            handles,
            store,
            asked,
            stager,
            started,
            pace: Pace::new(goals),
            burst_bytes: goals.burst_bytes,
            scrub: StoreScrub::new(scrub),
            copies: Copies::new(),
            idle_until: started,
            begun: None,
            is_last: false,
            told_of_room: None,
        }
    }

    /// Ready when there is work, with the request if that is a backup.
    fn poll_work(&mut self, now: Instant, cx: &mut Context<'_>) -> Poll<Option<Request>> {
        if self.begun.is_some() {
            return Poll::Ready(None);
        }
        let asked = self.asked.poll_recv(cx);
        match asked {
            Poll::Ready(Some(())) => self.pace.ask(),
            Poll::Ready(None) => {
                self.is_last = true;
                return Poll::Ready(None);
            }
            Poll::Pending => {}
        }
        // The core may ask in every round, so a backup does not wait until it has stopped asking.
        match self.stager.requests.poll_recv(cx) {
            Poll::Ready(Some(request)) => Poll::Ready(Some(request)),
            _ if asked.is_pending() && now < self.idle_until => Poll::Pending,
            _ => Poll::Ready(None),
        }
    }

    fn work(&mut self, backup: Option<Request>) -> Result<(), StoreError> {
        // Reads of dead letters use the store between the steps.
        let store = Arc::clone(&self.store);
        let store = &mut **store.lock();
        match self.begun.take() {
            Some(begun) => self.write(begun, store)?,
            None => self.begin_work(backup, store)?,
        }
        if self.begun.is_some() || self.is_last {
            return Ok(());
        }
        self.stager.remove_leftover();
        self.copies.step(self.started.elapsed(), &self.handles, store)?;
        if queen_memory::release_if_requested() {
            store.release_memory();
        }
        let now = self.started.elapsed();
        self.idle_until = self.started + now + self.pace.wait(now).min(self.scrub.wait(now));
        Ok(())
    }

    fn begin_work(
        &mut self,
        backup: Option<Request>,
        store: &mut dyn Checkpoint,
    ) -> Result<(), StoreError> {
        let load = replay_load(&self.handles);
        let store_bytes = store.map_bytes().map_or(0, |map| map.used);
        self.handles.progress.store_bytes.store(store_bytes, Ordering::Relaxed);
        let now = self.started.elapsed();
        if self.handles.account.is_full() || self.handles.account.is_tight() {
            self.pace.end_rest();
        }
        if let Some(request) = backup {
            // A backup gets its own checkpoint, which is younger than the request.
            match claim_for_point(&self.handles) {
                Ok(claim) => self.cut(claim, load, Some(request)),
                Err(no_room) => request.refuse(no_room),
            }
        } else if self.is_last || self.pace.is_due(now, &load) {
            if let Some(claim) = self.claim_if_changed() {
                self.cut(claim, load, None);
            } else {
                self.pace.point_left_out(now, self.started.elapsed(), &load);
                self.schedule_merge(0);
            }
        } else if self.pace.may_merge(now) {
            self.merge(store)?;
        } else {
            self.scrub.tick(now, &self.handles, store)?;
        }
        Ok(())
    }

    /// `None` if nothing was applied since the last checkpoint and nothing is planned, or if there
    /// is no room.
    fn claim_if_changed(&mut self) -> Option<Claim> {
        let Handles { state, progress, qlog, .. } = &self.handles;
        let is_written = state.read().applied().0 == progress.durable.load(Ordering::Acquire);
        if is_written && !qlog.wants_point() {
            return None;
        }
        let claim = claim_for_point(&self.handles);
        claim.map_err(|no_room| tell_of_room(&mut self.told_of_room, no_room)).ok()
    }

    fn cut(&mut self, claim: Claim, load: ReplayLoad, backup: Option<Request>) {
        let at = self.started.elapsed();
        let cut = Cut::begin(&mut self.handles.state.write(), &self.handles.qlog);
        self.begun = Some(Begun { cut, claim, at, load, backup });
    }

    fn write(&mut self, begun: Begun, store: &mut dyn Checkpoint) -> Result<(), StoreError> {
        let Begun { cut, claim, at, load, backup } = begun;
        let term = cut.term();
        let (point, bytes) = write_point(&self.handles, cut, store)?;
        drop(claim);
        let took = self.started.elapsed().saturating_sub(at);
        self.handles.metrics.durable_point_seconds.record(took.as_secs_f64());
        self.pace.point_written(at, self.started.elapsed(), &load);
        self.schedule_merge(bytes);
        match backup {
            Some(request) => self.stager.serve(&self.handles, (&point, term), store, request),
            None => Ok(()),
        }
    }

    /// `bytes` are those of the last checkpoint.
    fn schedule_merge(&mut self, bytes: u64) {
        let has_room = || self.handles.account.check(Purpose::Backup, 2 * self.burst_bytes).is_ok();
        self.pace.schedule_merge(bytes, has_room);
    }

    fn merge(&mut self, store: &mut dyn Checkpoint) -> Result<(), StoreError> {
        let Handles { account, metrics, .. } = &self.handles;
        let begun = self.started.elapsed();
        let merged = match account.claim(Purpose::StoreMerge, merge_bytes(account)) {
            Ok(_claim) => store.merge()?,
            // The next checkpoint schedules it again.
            Err(_) => Merged::default(),
        };
        let ended = self.started.elapsed();
        if merged.rows > 0 {
            metrics.store_merge_seconds.record(ended.saturating_sub(begun).as_secs_f64());
        }
        self.pace.merged(begun, ended, merged.more);
        Ok(())
    }
}

impl Job for Checkpoints {
    fn step(&mut self, now: Instant, cx: &mut Context<'_>) -> Option<Duration> {
        let Poll::Ready(backup) = self.poll_work(now, cx) else {
            return Some(self.idle_until - now);
        };
        if self.handles.lifecycle.has_failed() {
            return None;
        }
        if self.is_last
            && self.begun.is_none()
            && let Err(fault) = self.handles.qlog.seal_damaged()
        {
            self.handles.lifecycle.fail_of_storage(&queen_raft::Fatal::of(&fault));
            return None;
        }
        self.work(backup).map_err(|error| fail(&self.handles, &error)).ok()?;
        // The next step looks for requests before it waits.
        (!self.is_last || self.begun.is_some()).then_some(Duration::ZERO)
    }
}

fn fail(handles: &Handles, error: &StoreError) {
    let mut fatal = queen_raft::Fatal::of(error).during("the checkpoint failed");
    tracing::error!("{fatal}");
    // LMDB calls a write that came too short an I/O error.
    if handles.account.check(Purpose::Checkpoint, point_bytes(handles)).is_err() {
        fatal.reason.push_str("; the disk is full: free disk space and restart the node");
        fatal.io = Some(std::io::ErrorKind::StorageFull);
    }
    // What was loaded from a damaged file, or damaged since, must not be served any longer.
    let is_damage = matches!(error, StoreError::Damage { .. });
    if is_damage {
        handles.lifecycle.fail_of_damage(&fatal.reason);
    } else {
        handles.lifecycle.fail_of_storage(&fatal);
    }
}

/// What the next checkpoint may write.
fn point_bytes(handles: &Handles) -> u64 {
    let overhead = point_overhead_bytes(handles.progress.store_bytes.load(Ordering::Relaxed));
    pending_row_bytes(&handles.state, &handles.account).saturating_add(overhead)
}

fn claim_for_point(handles: &Handles) -> Result<Claim, NoRoom> {
    let claim = || handles.account.claim(Purpose::Checkpoint, point_bytes(handles));
    let claimed = claim().or_else(|_| {
        // Copies wait for this checkpoint, so they must not hold the space that it needs.
        handles.qlog.drop_unrecorded_copies();
        claim()
    });
    handles.erasures.store.lock().checkpoint_refusal = claimed.as_ref().err().copied();
    claimed
}

fn show_map(metrics: &BrokerMetrics, store: &dyn Checkpoint) {
    if let Some(map) = store.map_bytes() {
        let [used, capacity] = &metrics.store_map;
        #[expect(clippy::cast_precision_loss, reason = "gauges are floating point")]
        {
            used.set(map.used as f64);
            capacity.set(map.capacity as f64);
        }
    }
}

/// Says, now and then, that no checkpoint is written. Nothing is lost by that: the logs hold everything since the last one, and a
/// start replays it. What is deleted meanwhile does not have to be written any more.
fn tell_of_room(told: &mut Option<Instant>, no_room: NoRoom) {
    const EVERY: Duration = Duration::from_mins(1);
    if told.is_none_or(|at| at.elapsed() >= EVERY) {
        *told = Some(Instant::now());
        tracing::warn!(
            "cannot write a checkpoint or reclaim log files: {no_room}; free disk space, or delete queues or keys"
        );
    }
}

/// What a start after a crash would have to do again, counted from the start of the node.
fn replay_load(handles: &Handles) -> ReplayLoad {
    ReplayLoad {
        log_bytes: handles.qlog.counters().appended_bytes,
        apply: Duration::from_micros(handles.progress.apply_us.load(Ordering::Relaxed)),
        dirty_rows: handles.state.read().dirty_rows(),
    }
}

/// Writes a cut, and reports it as durable. Returns its point and the bytes written.
fn write_point(
    handles: &Handles,
    cut: Cut,
    store: &mut dyn Checkpoint,
) -> Result<(DurablePoint, u64), StoreError> {
    let term = cut.term();
    let (point, written) = cut.write(&handles.state, store, &handles.qlog)?;
    let index = point.index;
    handles.progress.durable.store(index.0, Ordering::Release);
    if let Some(cluster) = handles.lifecycle.cluster.get() {
        cluster.checkpointed(index, term);
    }
    let metrics = &handles.metrics;
    #[expect(clippy::cast_precision_loss, reason = "metrics are floating point")]
    {
        metrics.checkpoint_rows.record(written.rows as f64);
        metrics.store_commit_seconds.record(written.commit_us as f64 / 1e6);
        let state = handles.state.read();
        let [partitions, dirty] = &metrics.ram_rows;
        partitions.set(state.partition_count() as f64);
        dirty.set(state.dirty_rows() as f64);
    }
    show_map(metrics, store);
    metrics.checkpoint_bytes.increment(written.bytes);
    tracing::debug!(index = index.0, rows = written.rows, bytes = written.bytes, "checkpoint");
    Ok((point, written.bytes))
}
