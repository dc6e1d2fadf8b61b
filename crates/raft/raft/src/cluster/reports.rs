//! Makes this member's report, and collects those of the others into one view.
//!
//! The monitor's ping asks for a report. Followers ping too, so a new leader usually starts with a
//! view. Nothing here touches the disk.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use queen_members::{DiskSpace, LogGrowth, MeasuredAllowance, Member, Members, Report};
use tokio::time::Instant;

use super::keys::Keys;
use super::member::{Cluster, LIVE_ELECTIONS, MemberView, View};
use super::monitor::PING_EVERY;
use super::network::{CallFailed, Caller, Peer, kind};
use super::store::Shared;
use super::wire::{Wire, WireError};

/// The node that a member runs in. No method may block.
pub trait Host: Send + Sync {
    /// The last measurement of the volume.
    fn space(&self) -> Option<DiskSpace>;

    /// The system clock, in microseconds since the Unix epoch.
    fn wall_us(&self) -> i64;

    /// An estimate of the space that the node lacks to send a snapshot.
    fn copy_missing_bytes(&self) -> u64;

    /// The fingerprint of the node's encryption key, if it has one.
    fn key_fingerprint(&self) -> Option<&str>;

    /// Says whether another member has an encryption key, or is not known to lack one.
    fn set_others_may_have_key(&self, may_have: bool);

    /// Receives whether two members have different keys, whenever that changes.
    fn set_keys_differ(&self, differ: bool);

    /// Receives the duration of each sync of the log.
    fn synced(&self, took: Duration);
}

impl Wire for Report {
    fn put(&self, out: &mut Vec<u8>) {
        if let Err(error) = serde_json::to_writer(out, self) {
            unreachable!("a report has only plain fields: {error}");
        }
    }

    fn read(from: &mut Bytes) -> Result<Self, WireError> {
        serde_json::from_slice(&std::mem::take(from))
            .map_err(|error| WireError::Membership(format!("invalid member report: {error}")))
    }
}

pub(crate) struct Reports {
    pub(crate) host: OnceLock<Arc<dyn Host>>,
    pub(crate) keys: Mutex<Keys>,
    /// The bytes that this leader may accept until the next refresh, and those that it has.
    allowed: AtomicU64,
    accepted: AtomicU64,
    /// The accepted bytes at which a majority reaches its disk limit. One request may cross it.
    below_limit: AtomicU64,
    allowance: Mutex<MeasuredAllowance>,
    /// The total of bytes written to the log at which that room is used up. This also limits what
    /// no request has announced, such as the messages of timers.
    written_max: AtomicU64,
    collected: Mutex<Collected>,
}

#[derive(Default)]
struct Collected {
    /// The membership at the last refresh.
    view: Option<View>,
    live_within: Duration,
    peers: BTreeMap<u64, Exchange>,
    growth: LogGrowth,
    /// The bytes written to the log at the last refresh.
    written: u64,
    /// The bytes that were accepted by then, and had yet to be written.
    unwritten: u64,
}

/// The state of the requests to one member.
#[derive(Default)]
struct Exchange {
    /// When the request in flight began.
    asked: Option<Instant>,
    has_failed: bool,
    /// The last report, and when it arrived.
    report: Option<(Report, Instant)>,
    round_trip: Duration,
}

impl Reports {
    pub(crate) fn new() -> Self {
        Self {
            host: OnceLock::new(),
            keys: Mutex::default(),
            allowed: u64::MAX.into(),
            accepted: 0.into(),
            below_limit: u64::MAX.into(),
            allowance: MeasuredAllowance::of(None).into(),
            written_max: u64::MAX.into(),
            collected: Mutex::default(),
        }
    }
}

impl Collected {
    fn member(&self, known: &MemberView) -> Member {
        let matched = known.matched.map_or(0, |index| index.0);
        let mut member = Member { node: known.node, matched, is_live: true, ..Member::default() };
        if let Some(peer) = self.peers.get(&known.node) {
            let is_overdue = peer.asked.is_some_and(|at| at.elapsed() > self.live_within);
            member.is_live = !peer.has_failed && !is_overdue;
            if let Some((report, arrived)) = peer.report.as_ref().filter(|_| member.is_live)
                && arrived.elapsed() <= 2 * self.live_within + PING_EVERY
            {
                member.report = Some(report.clone());
                member.age = arrived.elapsed();
                member.round_trip = peer.round_trip;
            }
        }
        member.unmeasured_bytes = member.space().map_or(Some(0), |it| self.growth.after(it.index));
        member
    }
}

impl Shared {
    /// This member's report; `None` until its node has started.
    pub(crate) fn report(&self) -> Option<Report> {
        let host = self.reports.host.get()?;
        Some(Report {
            space: host.space(),
            snapshot: self.transfers.incoming(),
            copy_missing_bytes: host.copy_missing_bytes(),
            wall_us: host.wall_us(),
            key_fingerprint: host.key_fingerprint().map(str::to_owned),
            sync_us: u64::try_from(self.disk_watch.sync_time().as_micros()).unwrap_or(u64::MAX),
        })
    }

    /// The members and their latest reports.
    pub(crate) fn members(&self) -> Members {
        let report = self.report();
        let mut members = Members::default();
        let collected = self.reports.collected.lock();
        let Some(view) = &collected.view else { return members };
        members.own = view.node;
        members.voters.clone_from(&view.voters);
        members.members = view.members.iter().map(|known| collected.member(known)).collect();
        for member in &mut members.members {
            member.set_snapshot(self.transfers.outgoing(view, member.node));
        }
        if let Some(own) = members.members.iter_mut().find(|member| member.node == view.node) {
            own.report = report;
        }
        members
    }
}

impl Caller {
    /// Asks `node` for its report, and records the round-trip time.
    pub(crate) async fn fetch_report(&self, node: u64, peer: &mut Peer) -> Result<(), CallFailed> {
        let collected = &self.store.reports.collected;
        collected.lock().peers.entry(node).or_default().asked.get_or_insert_with(Instant::now);
        let mut exchange = Exchange::default();
        let result = async {
            peer.connect().await?;
            let sent = Instant::now();
            let report: Option<Report> =
                peer.call(kind::REPORT, |_| (), self.timing.idle_max()).await?;
            exchange.report = report.map(|report| (report, Instant::now()));
            exchange.round_trip = sent.elapsed();
            self.store.network.record_round_trip(node, exchange.round_trip);
            Ok(())
        };
        let result = result.await;
        exchange.has_failed = exchange.report.is_none();
        // First, because the report may let a new leader begin to plan.
        self.store.record_key(node, exchange.report.as_ref().map(|(report, _)| report));
        collected.lock().peers.insert(node, exchange);
        // A leader that has just started plans as soon as the first reports are in.
        self.set_limits();
        result
    }

    /// Brings the view up to date, and renews the bytes that a leader may accept.
    pub(crate) fn refresh_members(&self, view: &View) -> Members {
        let Shared { reports, qlog, flushed, .. } = &*self.store;
        let written = qlog.counters().appended_bytes;
        let index = flushed.borrow().0;
        let grown = {
            let mut collected = reports.collected.lock();
            collected.peers.retain(|node, _| view.members.iter().any(|it| it.node == *node));
            collected.view = Some(view.clone());
            collected.live_within = LIVE_ELECTIONS * self.timing.election;
            collected.growth.record(index, written);
            written - std::mem::replace(&mut collected.written, written)
        };
        let unwritten = reports.accepted.swap(0, Ordering::Relaxed).saturating_sub(grown);
        reports.collected.lock().unwritten = unwritten;
        self.set_limits();
        let is_member = |node| view.members.iter().any(|it| it.node == node);
        self.store.retain_keys(is_member, view.members.len() > 1);
        self.store.members()
    }

    fn set_limits(&self) {
        let reports = &self.store.reports;
        let members = self.store.members();
        let Collected { written, unwritten, .. } = *reports.collected.lock();
        // The leaders of all Raft groups write to the same volumes.
        let groups = u64::from(self.group.count().max(1));
        let allowed = (members.push_room() / groups).saturating_sub(unwritten);
        reports.allowed.store(allowed, Ordering::Relaxed);
        let below_limit = (members.room_below_limit() / groups).saturating_sub(unwritten);
        reports.below_limit.store(below_limit, Ordering::Relaxed);
        *reports.allowance.lock() = members.clone().allowance();
        let written_max = written.saturating_add(members.reported_room() / groups);
        reports.written_max.store(written_max, Ordering::Relaxed);
    }
}

impl Cluster {
    /// Connects this member to its node. Until then it makes no report. Only the first call counts.
    pub fn set_host(&self, host: Arc<dyn Host>) {
        self.caller.store.reports.host.get_or_init(|| host);
    }

    /// The members and their latest reports.
    pub fn members(&self) -> Members {
        self.caller.store.members()
    }

    /// Takes room on a majority of the voters for a request that adds `bytes`, and returns whether
    /// there was any. Call it on the leader.
    pub fn admit(&self, bytes: u64) -> bool {
        let Reports { allowed, accepted, below_limit, .. } = &self.caller.store.reports;
        let allowed = allowed.load(Ordering::Relaxed);
        let below_limit = below_limit.load(Ordering::Relaxed);
        let take = |before: u64| {
            before.checked_add(bytes).filter(|sum| *sum < allowed && before < below_limit)
        };
        accepted.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok()
    }

    /// What consumers may add on a majority of the voters, provided that this node has room.
    pub fn allowance(&self) -> MeasuredAllowance {
        *self.caller.store.reports.allowance.lock()
    }

    /// Whether the live voters with room are no majority.
    pub fn is_majority_full(&self) -> bool {
        let Shared { reports, qlog, .. } = &*self.caller.store;
        qlog.counters().appended_bytes >= reports.written_max.load(Ordering::Relaxed)
    }
}
