//! The checkpoint thread: writes what changed to the store, off the answer path.
//!
//! One durable point: take the logs' synced ends and the cut of the state together, write the cut in one transaction,
//! and only then call its entry durable. A point is written without new entries when reclaim wants its plans recorded.
//! Every applied entry is synced already, so the store is never ahead of the logs.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use crossbeam_channel::Receiver;
use parking_lot::RwLock;
use queen_qlog::DurablePoint;
use queen_qlog::Qlog;
use queen_space::{Account, Claim, NoRoom, Purpose};
use queen_state::State;
use queen_state::StoredRow;
use queen_store::{Change, Checkpoint, Merged, StoreError};

use crate::backup::Stager;
use crate::lifecycle::Lifecycle;
use crate::metrics::BrokerMetrics;
use crate::space::{merge_bytes, pending_row_bytes, point_overhead_bytes};

mod copies;
mod pace;
mod scrub;

use copies::Copies;
pub(crate) use pace::Goals;
use pace::{Pace, ReplayLoad};
use scrub::StoreScrub;
pub use scrub::StoreScrubPace;
pub(crate) use scrub::whole as scrub_whole;

/// Rows encoded under one hold of the state's lock: about a tenth of a millisecond.
const ROWS_PER_HOLD: usize = 256;

/// What this job uses of the node.
pub(crate) struct Handles {
    pub(crate) state: Arc<RwLock<State>>,
    pub(crate) qlog: Qlog,
    pub(crate) metrics: Arc<BrokerMetrics>,
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) durable: Arc<AtomicU64>,
    pub(crate) apply_us: Arc<AtomicU64>,
    pub(crate) account: Account,
    pub(crate) store_bytes: Arc<AtomicU64>,
    pub(crate) erasures: Arc<crate::erasure::Erasures>,
}

/// Writes durable points when they are due until the sender of `asked` is gone, then a last one. Between them the store
/// goes on with what it put off.
pub(crate) fn run(
    handles: &Handles,
    store: &parking_lot::Mutex<Box<dyn Checkpoint>>,
    asked: &Receiver<()>,
    goals: Goals,
    scrub: StoreScrubPace,
    stager: &Stager,
) {
    let started = Instant::now();
    let (mut pace, mut scrub) = (Pace::new(goals), StoreScrub::new(scrub));
    let has_burst_room = || handles.account.check(Purpose::Backup, 2 * goals.burst_bytes).is_ok();
    let mut told_of_room = None;
    let mut copies = Copies::new();
    loop {
        let now = started.elapsed();
        let (is_last, backup) = crossbeam_channel::select! {
            recv(asked) -> told => {
                if told.is_ok() {
                    pace.ask();
                }
                (told.is_err(), None)
            },
            recv(stager.requests) -> request => (false, request.ok()),
            default(pace.wait(now).min(scrub.wait(now))) => (false, None),
        };
        if handles.lifecycle.failed.lock().is_some() {
            return;
        }
        if is_last && let Err(fault) = handles.qlog.seal_damaged() {
            handles.lifecycle.fail_of_storage(&fault.to_string());
            return;
        }
        // Reads of dead letters use the store between the steps.
        let store = &mut **store.lock();
        let load = replay_load(handles);
        let store_bytes = store.map_bytes().map_or(0, |map| map.used);
        handles.store_bytes.store(store_bytes, Ordering::Relaxed);
        let done = if let Some(request) = backup {
            let claim = match claim_for_point(handles) {
                Ok(claim) => claim,
                Err(no_room) => {
                    request.refuse(no_room);
                    continue;
                }
            };
            // A point of its own: the request is older than it, and no other comes before it is staged.
            let begun = started.elapsed();
            let written = write_point(handles, &mut *store);
            drop(claim);
            pace.point_written(begun, started.elapsed(), &load);
            written.and_then(|(point, term, bytes)| {
                pace.schedule_merge(bytes, has_burst_room);
                stager.serve(handles, (&point, term), &mut *store, request)
            })
        } else if is_last || pace.is_due(started.elapsed(), &load) {
            let begun = started.elapsed();
            let written = durable_point(handles, &mut *store, &mut told_of_room);
            pace.point_written(begun, started.elapsed(), &load);
            written.map(|bytes| pace.schedule_merge(bytes, has_burst_room))
        } else if pace.may_merge(started.elapsed()) {
            let begun = started.elapsed();
            let merged =
                match handles.account.claim(Purpose::StoreMerge, merge_bytes(&handles.account)) {
                    Ok(_claim) => store.merge(),
                    // The next checkpoint schedules it again.
                    Err(_) => Ok(Merged::default()),
                };
            let ended = started.elapsed();
            merged.map(|merged| {
                if merged.rows > 0 {
                    handles
                        .metrics
                        .store_merge_seconds
                        .record(ended.saturating_sub(begun).as_secs_f64());
                }
                pace.merged(begun, ended, merged.more);
            })
        } else {
            scrub.tick(started.elapsed(), handles, &mut *store)
        };
        let done = done.and_then(|()| {
            if is_last {
                return Ok(());
            }
            stager.remove_leftover();
            copies.step(started.elapsed(), handles, store)
        });
        if let Err(error) = done {
            return fail(handles, &error);
        }
        if is_last {
            return;
        }
        if queen_memory::release_if_requested() {
            store.release_memory();
        }
    }
}

fn fail(handles: &Handles, error: &StoreError) {
    tracing::error!("the checkpoint failed: {error}");
    let mut reason = format!("the checkpoint failed: {error}");
    // LMDB calls a write that came too short an I/O error.
    if handles.account.check(Purpose::Checkpoint, point_bytes(handles)).is_err() {
        reason.push_str(crate::lifecycle::DISK_FULL);
    }
    // What was loaded from a damaged file, or damaged since, must not be served any longer.
    let is_damage = matches!(error, StoreError::Damage { .. });
    if is_damage {
        handles.lifecycle.fail_of_damage(&reason);
    } else {
        handles.lifecycle.fail_of_storage(&reason);
    }
}

/// What the next checkpoint may write.
fn point_bytes(handles: &Handles) -> u64 {
    let overhead = point_overhead_bytes(handles.store_bytes.load(Ordering::Relaxed));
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
        apply: Duration::from_micros(handles.apply_us.load(Ordering::Relaxed)),
        dirty_rows: handles.state.read().dirty_rows(),
    }
}

/// Writes one durable point, unless nothing was applied since the last and nothing is planned, or
/// there is no room. Returns its bytes.
///
/// # Errors
/// The store's; the node must stop.
fn durable_point(
    handles: &Handles,
    store: &mut dyn Checkpoint,
    told_of_room: &mut Option<Instant>,
) -> Result<u64, StoreError> {
    let is_written = handles.state.read().applied().0 == handles.durable.load(Ordering::Acquire);
    if is_written && !handles.qlog.wants_point() {
        return Ok(0);
    }
    match claim_for_point(handles) {
        Ok(_claim) => write_point(handles, store).map(|(.., bytes)| bytes),
        Err(no_room) => {
            tell_of_room(told_of_room, no_room);
            Ok(0)
        }
    }
}

/// Writes a durable point of everything applied. Returns the point, the term of its entry, and the bytes written.
fn write_point(
    handles: &Handles,
    store: &mut dyn Checkpoint,
) -> Result<(DurablePoint, u64, u64), StoreError> {
    let started = Instant::now();
    let qlog = &handles.qlog;
    let (index, term, point, meta) = {
        let mut state = handles.state.write();
        let (index, term) = (state.applied(), state.term());
        let point = qlog.durable_point(index);
        let mut bytes = Vec::new();
        point.encode(&mut bytes);
        (index, term, point, state.begin_cut(&bytes))
    };
    let mut rows = Rows { handles, batch: meta.into_iter(), done: false };
    let written = store.write(&mut rows)?;
    handles.state.write().finish_cut();
    qlog.point_written(&point);
    handles.durable.store(index.0, Ordering::Release);
    if let Some(cluster) = handles.lifecycle.cluster.get() {
        cluster.checkpointed(index, term);
    }
    let metrics = &handles.metrics;
    #[expect(clippy::cast_precision_loss, reason = "histogram samples")]
    {
        metrics.checkpoint_rows.record(written.rows as f64);
        metrics.store_commit_seconds.record(written.commit_us as f64 / 1e6);
    }
    {
        let state = handles.state.read();
        let [partitions, dirty] = &metrics.ram_rows;
        #[expect(clippy::cast_precision_loss, reason = "gauges are floating point")]
        {
            partitions.set(state.partition_count() as f64);
            dirty.set(state.dirty_rows() as f64);
        }
    }
    show_map(metrics, store);
    metrics.checkpoint_bytes.increment(written.bytes);
    metrics.durable_point_seconds.record(started.elapsed().as_secs_f64());
    tracing::debug!(index = index.0, rows = written.rows, bytes = written.bytes, "checkpoint");
    Ok((point, term, written.bytes))
}

/// The rows of a cut, encoded a few at a time.
struct Rows<'a> {
    handles: &'a Handles,
    batch: std::vec::IntoIter<StoredRow>,
    done: bool,
}

impl Iterator for Rows<'_> {
    type Item = Change;

    fn next(&mut self) -> Option<Change> {
        loop {
            if let Some(row) = self.batch.next() {
                return Some(Change { keyspace: row.keyspace, key: row.key, value: row.value });
            }
            if self.done {
                return None;
            }
            let batch = self.handles.state.read().take_cut_rows(ROWS_PER_HOLD);
            self.done = batch.is_empty();
            self.batch = batch.into_iter();
        }
    }
}
