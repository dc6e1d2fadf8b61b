//! The log of the consensus library, which is the queue logs.
//!
//! - S1: one thread writes, in the order of the calls: appends, votes, cuts. So a vote is never durable before an append
//!   that was asked for earlier, nor an append before the vote of its term.
//! - S2: an entry can be read from the moment of its append, and is reported as flushed when all its logs are synced, in
//!   order.
//! - S3: after a failed write or sync nothing is written or reported any more, and the node stops.
//! - S4: what is older than memory holds is read from the queue logs, with its messages.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds, RangeInclusive};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::channel;
use std::time::Duration;

use bytes::Bytes;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use parking_lot::Mutex;
use queen_model::Entry;
use queen_qlog::{EntryReader, Fault, Qlog, ReadError, StoredEntry};
use queen_raft_snapshot::Transfers;
use queen_record::ids::{EntryIndex, Micros, PartitionId, QueueId};
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::Instant;

use super::agree::Digests;
use super::cache::Cache;
use super::disk_watch::DiskWatch;
use super::errands::Outbox;
use super::failover::Suspicion;
use super::files::{Files, FilesError, State, VoteJson, own_payload};
use super::floor::Floor;
use super::identity::{Boot, DiskId, names_a_majority};
use super::monitor::Status;
use super::network::{FrameEncoder, NetworkStats};
use super::purge::LogRetention;
use super::reach::{CutOff, Probes};
use super::reads::ReadIndex;
use super::reports::Reports;
use super::routes::{Owners, Routes};
use super::runtime::blocking;
use super::runtime::{Latest, Stop};
use super::types::{
    Command, LogEntry, LogId, Payload, StoredMembership, Types, Vote, entry_index, log_id,
    raft_index,
};
use super::unsent::{Unsent, placeholder};
use super::wire::{WireError, with_payloads};
use super::writer::{Order, Orders, Writer};

/// Bytes that one read for a follower returns at most, but for a single larger entry.
const READ_BYTES_MAX: usize = 4 << 20;

/// How long a member waits for an entry that cannot be read, before it is tried again.
const UNSENT_PAUSE: Duration = Duration::from_secs(1);

/// What writer, readers and state machine share.
pub(crate) struct Shared {
    pub(crate) cache: Mutex<Cache>,
    pub(crate) state: Mutex<State>,
    last: Mutex<Option<LogId>>,
    /// Term and time of the last planned entry that was appended. Together they identify it.
    last_planned: Mutex<Option<(u64, Micros)>>,
    /// The highest entry that a read on a follower has waited for.
    read: Mutex<Option<LogId>>,
    /// Notified after each append, and when `read` rises.
    appended: Notify,
    /// Where a log that was empty began.
    begin: AtomicU64,
    /// The highest entry that is synced in all its logs.
    pub(crate) flushed: watch::Sender<EntryIndex>,
    /// The highest entry that this process has seen committed.
    pub(crate) committed: watch::Sender<Option<LogId>>,
    pub(crate) disk_watch: DiskWatch,
    /// The last term in which this member gave up the leadership because of its disk. openraft goes on reporting it as the
    /// leader until that disk has stored the next vote.
    pub(crate) resigned: watch::Sender<Option<u64>>,
    pub(crate) probes: Probes,
    pub(crate) reports: Reports,
    /// Whether this node started empty, and will not found a cluster.
    pub(crate) is_joining: AtomicBool,
    pub(crate) cut_off: Latest<Option<CutOff>>,
    /// The highest entry that the core has applied.
    pub(crate) applied: Latest<EntryIndex>,
    /// The term of the last committed entry that was handed to the core.
    pub(crate) committed_term: AtomicU64,
    /// Whether a core takes what is committed: a start hands over everything behind the last checkpoint before one does.
    pub(crate) has_core: AtomicBool,
    /// The last written checkpoint: its entry and that entry's term.
    pub(crate) durable: watch::Sender<Option<LogId>>,
    /// When a leader called last.
    pub(crate) heard: Mutex<Option<Instant>>,
    pub(crate) suspicion: Suspicion,
    pub(crate) status: Mutex<Status>,
    pub(crate) network: NetworkStats,
    pub(crate) frames: FrameEncoder,
    /// Set once nothing is waited for any more.
    pub(crate) stopped: Stop,
    /// Whether a snapshot waits for the next start: this process writes no log any more.
    pub(crate) is_staged: AtomicBool,
    /// The kind of the first I/O error that openraft was given, which keeps only its text.
    pub(crate) io_failure: std::sync::OnceLock<io::ErrorKind>,
    /// Whether a snapshot is being received.
    pub(crate) is_receiving: AtomicBool,
    pub(crate) transfers: Transfers,
    /// The last memberships that were applied, oldest first.
    pub(crate) memberships: Mutex<Vec<StoredMembership>>,
    /// What the leader lets its followers purge: the library's index; `None` before it said so.
    pub(crate) leader_floor: Mutex<Option<u64>>,
    pub(crate) retention: Mutex<LogRetention>,
    /// The tail keeps no entry up to this one.
    pub(crate) unwanted: Mutex<EntryIndex>,
    /// What another member needed last that could not be read.
    pub(crate) unsent: watch::Sender<Option<Unsent>>,
    /// What waits for the leader to carry it out.
    pub(crate) outbox: Arc<Outbox>,
    /// Where reads wait for the leader's word.
    pub(crate) reads: Arc<ReadIndex>,
    /// Digests of the state, and how they compare with those of others.
    pub(crate) digests: Arc<Digests>,
    pub(crate) port: super::remote::Port,
    pub(crate) qlog: Qlog,
    /// The newest catalogue of effects that this build reads, and those that directories have said to read.
    pub(crate) catalogue: u32,
    pub(crate) catalogues: Mutex<BTreeMap<DiskId, u32>>,
    pub(crate) floor: Floor,
    /// The directory's own name, and this start of it.
    pub(crate) disk: DiskId,
    pub(crate) boot: Boot,
}

/// The log.
pub(crate) struct Store {
    shared: Arc<Shared>,
    files: Files,
    orders: Orders,
}

/// What a log is opened with.
pub(crate) struct StoreParts {
    pub(crate) files: Files,
    pub(crate) qlog: Qlog,
    pub(crate) node: u64,
    /// The last entry of the recovered logs, and its term.
    pub(crate) last: Option<LogId>,
    /// What the store covers.
    pub(crate) durable: Option<LogId>,
    pub(crate) owners: Box<dyn Owners>,
    /// Partitions that the entries above `durable` make.
    pub(crate) made: Vec<(PartitionId, QueueId, EntryIndex)>,
    pub(crate) cache_bytes_max: usize,
    /// The newest catalogue of effects that this build reads.
    pub(crate) catalogue: u32,
    /// The highest cluster version in the checkpoint and the logs.
    pub(crate) version: u32,
    /// Draws a number that nobody else draws.
    pub(crate) draw: Arc<dyn Fn() -> u128 + Send + Sync>,
    /// Told once when nothing can be written any more.
    pub(crate) failed: Box<dyn Fn(crate::Fatal) + Send + Sync>,
}

impl Shared {
    pub(crate) fn note_failure(&self, error: &(dyn std::error::Error + 'static)) {
        if let Some(kind) = crate::Fatal::of(error).io {
            self.io_failure.get_or_init(|| kind);
        }
    }

    /// The newest catalogue of effects that all members but this one read; 0 while one of them has not said.
    pub(crate) fn others_read(&self, own: u64) -> u32 {
        let memberships = self.memberships.lock();
        let Some(stored) = memberships.last() else { return 0 };
        let catalogues = self.catalogues.lock();
        let others = stored.membership().nodes().filter(|(id, _)| **id != own);
        let read = others.map(|(_, member)| {
            let disk = member.disk.as_ref();
            disk.and_then(|disk| catalogues.get(disk)).copied().unwrap_or(0)
        });
        read.min().unwrap_or(u32::MAX)
    }

    /// Entries below this are in the log, as the library counts, or were.
    pub(crate) fn end(&self) -> u64 {
        self.last.lock().map_or(0, |last| last.index + 1)
    }

    /// The number of purged entries.
    pub(crate) fn purged_count(&self) -> u64 {
        self.state.lock().purged.map_or(0, |purged| purged.index + 1)
    }

    pub(crate) fn has_committed_in(&self, term: u64) -> bool {
        self.committed_term.load(Ordering::SeqCst) >= term
    }

    /// Waits until this member is cut off from its cluster.
    pub(crate) async fn until_cut_off(&self) -> CutOff {
        self.cut_off.until(Clone::clone).await
    }

    /// Waits until the log has an entry after `id`.
    pub(crate) async fn appended_after(&self, id: Option<LogId>) {
        self.until_appended(|| *self.last.lock() > id).await;
    }

    /// Waits until the log has an entry after `last`, or a follower's read needs one after `told`.
    pub(crate) async fn appended_or_read_after(&self, last: Option<LogId>, told: Option<LogId>) {
        self.until_appended(|| *self.last.lock() > last || self.is_read_after(told)).await;
    }

    pub(crate) fn is_read_after(&self, id: Option<LogId>) -> bool {
        *self.read.lock() > id
    }

    /// A follower's read is about to wait for the entries that are committed now.
    pub(crate) fn note_read(&self) {
        *self.read.lock() = *self.committed.borrow();
        self.appended.notify_waiters();
    }

    /// Waits until the entry planned in `term` at `now` is in the log.
    pub(crate) async fn appended_planned(&self, term: u64, now: Micros) {
        self.until_appended(|| *self.last_planned.lock() == Some((term, now))).await;
    }

    /// Makes [`Shared::appended_planned`] wait for the next entry.
    pub(crate) fn forget_planned(&self) {
        *self.last_planned.lock() = None;
    }

    async fn until_appended(&self, condition: impl Fn() -> bool) {
        loop {
            let appended = self.appended.notified();
            if condition() {
                return;
            }
            appended.await;
        }
    }

    /// Entries from before `term` that a follower probably has, highest first: the last one, and the last applied one.
    pub(crate) fn likely_matches(&self, term: u64) -> Vec<LogId> {
        // Read before the terms: the writer records a term before it writes the term's first entry.
        let ends = [self.flushed.borrow().0, self.applied.borrow().0];
        let term_start = self
            .state
            .lock()
            .terms
            .iter()
            .find(|first| first.term >= term)
            .map_or(u64::MAX, |first| first.index);
        let last_before = |end: u64| self.written_id(end.min(term_start).checked_sub(1)?);
        let mut ids: Vec<LogId> = ends.into_iter().filter_map(last_before).collect();
        ids.dedup();
        ids
    }

    /// The log id of an entry that has been written.
    pub(crate) fn written_id(&self, index: u64) -> Option<LogId> {
        let state = self.state.lock();
        let first = state.terms.iter().rev().find(|first| first.index <= index)?;
        Some(log_id(first.term, index))
    }

    /// Whether the membership that is applied names the directories of a majority.
    pub(crate) fn is_named(&self, own: u64) -> bool {
        let memberships = self.memberships.lock();
        memberships.last().is_some_and(|last| names_a_majority(last.membership(), own))
    }

    /// The membership that was in force at an entry; `None` when it is not remembered any more, or not yet applied.
    pub(crate) fn membership_at(&self, id: LogId) -> Option<StoredMembership> {
        let memberships = self.memberships.lock();
        memberships.iter().rev().find(|stored| *stored.log_id() <= Some(id)).cloned()
    }
}

impl Store {
    /// The log over recovered queue logs, and its writer, to be run; it ends with the last handle.
    pub(crate) fn open(parts: StoreParts) -> Result<(Self, Writer), FilesError> {
        let StoreParts {
            files,
            qlog,
            node,
            last,
            durable,
            owners,
            made,
            cache_bytes_max,
            catalogue,
            version,
            draw,
            failed,
        } = parts;
        let mut state = files.state()?.unwrap_or_default();
        state.floor_v = 1;
        state.node = node;
        let disk = *state.disk.get_or_insert_with(|| DiskId(draw()));
        let nonce = u64::try_from(draw() & u128::from(u64::MAX)).unwrap_or_default();
        state.boot = Boot { count: state.boot.count + 1, nonce };
        // What was noted of entries that a crash or a cut took away.
        let end = last.map_or(0, |last| last.index + 1);
        state.terms.retain(|first| first.index < end);
        // Whoever hears of this start will know it from now on.
        files.write_state(&state)?;
        let next = last.map_or(0, |last| last.index + 1);
        let flushed = entry_index(next).0 - 1;
        let shared = Arc::new(Shared {
            cache: Mutex::new(Cache::new(next, cache_bytes_max)),
            state: Mutex::new(state.clone()),
            last: Mutex::new(last),
            last_planned: Mutex::default(),
            read: Mutex::default(),
            appended: Notify::new(),
            suspicion: Suspicion::default(),
            status: Mutex::default(),
            network: NetworkStats::default(),
            frames: FrameEncoder::default(),
            begin: AtomicU64::new(0),
            flushed: watch::Sender::new(EntryIndex(flushed)),
            committed: watch::Sender::new(None),
            disk_watch: DiskWatch::default(),
            resigned: watch::Sender::new(None),
            probes: Probes::default(),
            reports: Reports::new(),
            is_joining: AtomicBool::new(false),
            cut_off: Latest::new(None),
            applied: Latest::new(owners.applied()),
            committed_term: AtomicU64::new(0),
            has_core: AtomicBool::new(false),
            durable: watch::Sender::new(durable),
            heard: Mutex::new(None),
            stopped: Stop::default(),
            is_staged: AtomicBool::new(false),
            io_failure: std::sync::OnceLock::new(),
            is_receiving: AtomicBool::new(false),
            transfers: Transfers::default(),
            memberships: Mutex::new(vec![files.membership()?]),
            leader_floor: Mutex::new(None),
            retention: Mutex::new(LogRetention::UNLIMITED),
            unwanted: Mutex::new(EntryIndex(0)),
            unsent: watch::Sender::new(None),
            outbox: Arc::default(),
            reads: Arc::default(),
            digests: Arc::default(),
            port: super::remote::Port::default(),
            qlog: qlog.clone(),
            catalogue,
            catalogues: Mutex::default(),
            floor: Floor::new(version),
            disk,
            boot: state.boot,
        });
        // A receiver of crossbeam would yield the CPU several times before each sleep.
        let (orders, received) = channel();
        let routes = Routes::new(owners, qlog, made);
        let orders = Orders::new(orders);
        let told = orders.told();
        let writer =
            Writer::new(shared.clone(), files.clone(), state, routes, (received, told), failed);
        Ok((Self { shared, files, orders }, writer))
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    /// Where the writer takes its orders.
    pub(crate) fn orders(&self) -> Orders {
        self.orders.clone()
    }

    fn order(&self, order: Order) -> io::Result<()> {
        if self.orders.send(order) { Ok(()) } else { Err(gone()) }
    }

    async fn ordered(&self, order: impl FnOnce(oneshot::Sender<()>) -> Order) -> io::Result<()> {
        let (done, waiting) = oneshot::channel();
        self.order(order(done))?;
        self.shared.disk_watch.set_awaited(true);
        let done = waiting.await;
        self.shared.disk_watch.set_awaited(false);
        done.map_err(|_| gone())
    }
}

fn gone() -> io::Error {
    io::Error::other("the log writer has stopped")
}

impl RaftLogStorage<Types> for Store {
    type LogReader = Reader;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let purged = self.shared.state.lock().purged.map(LogId::from);
        let last = *self.shared.last.lock();
        Ok(LogState { last_purged_log_id: purged, last_log_id: last.max(purged) })
    }

    async fn get_log_reader(&mut self) -> Reader {
        Reader::new(self.shared.clone())
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let json = VoteJson::from(vote);
        self.ordered(|done| Order::Vote(json, done)).await?;
        self.shared.state.lock().vote = Some(json);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        if let Some(id) = committed {
            self.shared.disk_watch.committed(entry_index(id.index));
            self.shared.committed.send_replace(committed);
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        let last = *self.shared.last.lock();
        let committed = self.shared.committed.borrow().or_else(|| self.files.committed());
        // A hint may be of a log that was longer.
        Ok(committed.filter(|hint| last.is_some_and(|last| *hint <= last)))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = LogEntry> + Send,
        I::IntoIter: Send,
    {
        let entries: Vec<LogEntry> = entries.into_iter().collect();
        let Some(last) = entries.last().map(|entry| entry.log_id) else {
            callback.io_completed(Ok(()));
            return Ok(());
        };
        {
            let mut cache = self.shared.cache.lock();
            for entry in &entries {
                cache.push(entry.clone());
                if let Payload::Normal(command) = &entry.payload {
                    self.shared.floor.observe(&command.0);
                }
            }
            let flushed = self.shared.flushed.borrow().0;
            let applied = self.shared.applied.borrow().0;
            cache.trim(flushed.min(applied));
        }
        let first = entries.first().map_or(0, |entry| entry.log_id.index);
        if self.shared.last.lock().replace(last).is_none() {
            self.shared.begin.store(first, Ordering::Release);
        }
        let planned = entries.iter().rev().find_map(|entry| match &entry.payload {
            Payload::Normal(command) => Some((entry.log_id.leader_id.term, command.0.now)),
            _ => None,
        });
        if planned.is_some() {
            *self.shared.last_planned.lock() = planned;
        }
        self.shared.disk_watch.appended(entry_index(last.index));
        self.order(Order::Append(entries, callback))?;
        self.shared.appended.notify_waiters();
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let end = last.map_or(0, |last| last.index + 1);
        self.ordered(|done| Order::Truncate(EntryIndex(end), done)).await?;
        self.shared.cache.lock().truncate(end);
        self.shared.state.lock().terms.retain(|first| first.index < end);
        let mut known = self.shared.last.lock();
        *known = (*known).min(last);
        Ok(())
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.shared.state.lock().purged = Some(upto.into());
        // A copy of the state may reach beyond the log: it goes on behind it.
        self.shared.cache.lock().skip_to(upto.index + 1);
        {
            let mut last = self.shared.last.lock();
            *last = (*last).max(Some(upto));
        }
        self.order(Order::Purge(upto.into()))
    }
}

/// Reads the log, for the library itself and for each follower.
pub(crate) struct Reader {
    shared: Arc<Shared>,
    /// Where the last read of the files ended; away while a read runs.
    files: Option<EntryReader>,
}

impl Reader {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { shared, files: Some(EntryReader::default()) }
    }

    /// Entries from `start` to `end`, as many as fit, at least one.
    pub(crate) async fn some(
        &mut self,
        start: u64,
        end: u64,
        bytes_max: usize,
    ) -> io::Result<Vec<LogEntry>> {
        let older = {
            let cache = self.shared.cache.lock();
            let end = end.min(cache.end());
            if start >= end {
                return Ok(Vec::new());
            }
            if start >= cache.first() {
                return Ok(cache.range(start, end, bytes_max));
            }
            end.min(cache.first())
        };
        // It may have left memory a moment ago and is written, or it is older.
        let qlog = self.shared.qlog.clone();
        let mut reader = self.files.take().unwrap_or_default();
        let read = blocking(move || {
            let (from, to) = (entry_index(start), entry_index(older));
            let found = qlog.entries(&mut reader, from, to, bytes_max);
            (reader, found)
        });
        let (reader, found) = read.await?;
        self.files = Some(reader);
        let found = found.inspect_err(|error| self.shared.note_failure(error));
        found.map_err(io::Error::other)?.into_iter().map(log_entry).collect()
    }
}

impl RaftLogReader<Types> for Reader {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<LogEntry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + Send,
    {
        let mut start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(before) => before + 1,
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(last) => last + 1,
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        let purged = self.shared.state.lock().purged;
        start = start.max(purged.map_or(0, |purged| purged.index + 1));
        start = start.max(self.shared.begin.load(Ordering::Acquire));
        let mut entries = Vec::new();
        while start < end {
            let some = self.some(start, end, usize::MAX).await?;
            if some.is_empty() {
                break;
            }
            start += some.len() as u64;
            entries.extend(some);
        }
        Ok(entries)
    }

    /// Entries for another member. openraft forbids an empty result and stops the node on an error, so an unreadable entry
    /// is returned as a placeholder that is never sent, and the lead goes to a member that can read it (`unsent.rs`).
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<LogEntry>> {
        loop {
            match self.some(start, end, READ_BYTES_MAX).await {
                Err(error) if is_unreadable(&error) => {
                    tracing::debug!(
                        "another member is waiting for entry {}: {error}",
                        entry_index(start)
                    );
                    self.shared.unsent.send_replace(Some(Unsent::Entry(entry_index(start))));
                    tokio::time::sleep(UNSENT_PAUSE).await;
                    if let Some(id) = self.shared.written_id(start) {
                        return Ok(vec![placeholder(id)]);
                    }
                }
                // The range was truncated: this node no longer leads, and openraft is about to cancel the read.
                Ok(entries) if entries.is_empty() && start < end => {
                    tokio::time::sleep(UNSENT_PAUSE).await;
                }
                read => return read,
            }
        }
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.shared.state.lock().vote.map(Vote::from))
    }

    /// The last entry of each term in the range, from what was noted when terms began.
    async fn get_key_log_ids(&mut self, range: RangeInclusive<LogId>) -> io::Result<Vec<LogId>> {
        let (first, last) = (*range.start(), *range.end());
        let terms = self.shared.state.lock().terms.clone();
        let ends = terms.windows(2).filter_map(|pair| match pair {
            [ended, next] => next.index.checked_sub(1).map(|index| log_id(ended.term, index)),
            _ => None,
        });
        let inside = ends.filter(|end| end.index >= first.index && end.index < last.index);
        Ok(inside.chain([last]).collect())
    }
}

/// Whether an entry is there and its bytes are not what was written, or the disk does not give them.
fn is_unreadable(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    let refused = matches!(cause, Some(ReadError::Damage { .. } | ReadError::Io(Fault::Io { .. })));
    refused || error.kind() == io::ErrorKind::InvalidData
}

/// The entry as the logs hold it.
fn log_entry(stored: StoredEntry) -> io::Result<LogEntry> {
    let StoredEntry { index, term, bytes, messages, .. } = stored;
    let invalid = |reason: String| {
        io::Error::new(io::ErrorKind::InvalidData, format!("entry {index}: {reason}"))
    };
    let raft = raft_index(index)
        .ok_or_else(|| invalid("its position in the log is unknown".to_owned()))?;
    let payload = if super::files::is_own(&bytes) {
        own_payload(&bytes).map_err(invalid)?
    } else {
        let entry = Entry::decode(&bytes).map_err(|error| invalid(error.to_string()))?;
        Payload::Normal(Command(Arc::new(
            filled(entry, &messages).map_err(|e| invalid(e.to_string()))?,
        )))
    };
    Ok(LogEntry::new(log_id(term, raft), payload))
}

/// The entry with its messages, which stand in any order of logs.
fn filled(entry: Entry, messages: &[queen_qlog::StoredMessage]) -> Result<Entry, WireError> {
    let appends: Vec<_> = entry
        .effects
        .iter()
        .filter_map(|effect| match effect {
            queen_model::Effect::Append(append) => Some((append.id, append.base)),
            _ => None,
        })
        .collect();
    let by_place: BTreeMap<_, _> =
        messages.iter().map(|message| ((message.partition, message.base), message)).collect();
    with_payloads(entry, |place| {
        let key = appends.get(place);
        let message = key.and_then(|key| by_place.get(key)).ok_or_else(|| {
            WireError::Entry("one of its appends has no message record".to_owned())
        })?;
        Ok((message.compressed, Bytes::clone(&message.payload)))
    })
}

#[cfg(test)]
pub(super) mod tests;
