//! Raft log retention: raises the purge point, below which reclaim may remove or rewrite files.
//!
//! - U1: no entry above this node's checkpoint or applied state is purged.
//! - U2: the leader computes the *floor*, the last entry that no member needs ([`Hold`]), and sends it to its followers.
//!   They purge no further, so the next leader can still serve a lagging member. The exception is a follower whose own disk
//!   has reached the hold limit, unless the hold is short and small (`grace.rs`).
//! - U3: below the floor each node keeps a tail, bounded in entries, in bytes, in age and by its own free space.
//! - U4: every node records since when a member is absent (`absences.rs`), so a restart or a new leader continues the hold.
//! - U5: each node also keeps what the standbys that report to it still need (`remote/holds.rs`).
//!
//! The cache in memory keeps no tail: it has only what a member or a standby still needs.
//!
//! Only U1 matters for safety. A member that needs a purged entry receives a snapshot.

mod absences;
mod grace;
mod policy;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use queen_members::{Hold, HoldConditions, Release, Replica};
use tokio::time::Instant;

use super::files::Files;
use super::member::{LIVE_ELECTIONS, MemberView, View};
use super::remote::Holds;
use super::runtime::{Stopped, blocking};
use super::start::ClusterOptions;
use super::store::Shared;
use super::types::{Raft, Types, raft_index};
use absences::Absences;
use grace::{Grace, Position};
pub use policy::LogRetention;
use policy::Tail;

const EVERY: Duration = Duration::from_millis(500);
/// The tail keeps files from reclaim, so on a quiet cluster it ends after one to two of these periods.
const TAIL_AGE: Duration = Duration::from_hours(1);

/// The purge task. Positions are counts of entries, as in `EntryIndex`: 0 is none.
pub(crate) struct Purge {
    raft: Raft,
    store: Arc<Shared>,
    /// The floor that this node sends while it leads.
    floor: Arc<AtomicU64>,
    node: u64,
    keep: u64,
    hold: Duration,
    live_within: Duration,
    absences: Absences,
    holds: Arc<Holds>,
    grace: Grace,
    /// When the current period of `TAIL_AGE` began, and the floors at the start of the previous and the current one.
    aging: (Instant, u64, u64),
    /// The other members by term and id, while this node leads.
    followers: BTreeMap<(u64, u64), Hold>,
    started: Instant,
}

impl Purge {
    pub(crate) fn new(
        options: &ClusterOptions,
        raft: &Raft,
        store: &Arc<Shared>,
        floor: &Arc<AtomicU64>,
        (files, now_ms): (Files, i64),
        holds: Arc<Holds>,
    ) -> Self {
        Self {
            raft: raft.clone(),
            store: store.clone(),
            floor: floor.clone(),
            node: options.node,
            keep: options.log_keep,
            hold: options.purge_hold,
            live_within: LIVE_ELECTIONS * options.election,
            absences: Absences::load(files, now_ms),
            holds,
            grace: Grace::default(),
            aging: (Instant::now(), 0, 0),
            followers: BTreeMap::new(),
            started: Instant::now(),
        }
    }

    /// Runs every half second until the node stops.
    pub(crate) async fn run(mut self, stopped: Stopped) {
        let mut ticks = tokio::time::interval(EVERY);
        loop {
            tokio::select! {
                biased;
                () = stopped.wait() => return,
                _ = ticks.tick() => {}
            }
            if self.tick().await.is_err() {
                // openraft has stopped, which the role watcher reports.
                return;
            }
        }
    }

    async fn tick(&mut self) -> Result<(), Box<openraft::errors::Fatal<Types>>> {
        let limits = *self.store.retention.lock();
        let qlog = self.store.qlog.clone();
        let measure = move || (qlog.space(), qlog.floor_within(limits.keep_bytes));
        // This fails only while the runtime shuts down.
        let Ok((space, byte_floor)) = blocking(measure).await else { return Ok(()) };
        let used_percent = space.map_or(0, queen_io::Space::used_percent);

        let now = Instant::now();
        let view = View::of(self.node, &self.raft, &self.store);
        if view.members.is_empty() {
            // openraft has not published the membership yet, or this node waits to be added.
            return Ok(());
        }
        let others = view.members.iter().filter(|member| member.node != view.node);
        let responses = others.map(|member| (member.node, self.response_age(member))).collect();
        self.absences.update(&responses);

        let is_brief =
            self.is_brief_hold(&view, space.map_or(0, |space| space.used + space.available));
        let conditions = HoldConditions {
            now: now - self.started,
            own: self.own(),
            purged: self.store.purged_count(),
            hold: self.hold,
            live_within: self.live_within,
            is_over_hold_limit: used_percent >= limits.hold_percent && !is_brief,
            is_full: used_percent >= limits.full_percent,
            is_reserve_threatened: self.store.qlog.account().is_reserve_threatened(),
        };
        self.store.transfers.observe(&view, now, conditions.own);
        let floor = self.update_floor(&view, &conditions);
        let is_short = used_percent >= limits.keep_percent.min(limits.hold_percent);
        if now - self.aging.0 >= TAIL_AGE {
            self.aging = (now, self.aging.2, floor);
        }
        let tail = Tail {
            entries: if is_short { 0 } else { self.keep },
            byte_floor: byte_floor.0.max(self.aging.1).max(self.store.unwanted.lock().0),
        };
        let held = self.holds.floor(used_percent).await;
        let unneeded = floor.min(held).max(conditions.purged).min(self.store.flushed.borrow().0);
        let released = self.store.cache.lock().release(unneeded);
        drop(released);
        self.purge(tail, (floor, held), conditions.purged).await?;
        self.absences.save().await;
        Ok(())
    }

    async fn purge(
        &self,
        tail: Tail,
        (floor, held): (u64, u64),
        purged: u64,
    ) -> Result<(), Box<openraft::errors::Fatal<Types>>> {
        let Some(target) = tail.target(floor, purged) else { return Ok(()) };
        let covered = self.raft.metrics().borrow_watched().snapshot.map_or(0, |id| id.index + 1);
        // openraft purges only what a snapshot covers. The trigger makes it adopt the last checkpoint as one.
        if covered < target {
            self.raft.trigger().snapshot().await.map_err(Box::new)?;
        }
        let index = target.min(covered).min(held);
        if index > purged {
            tracing::debug!(index, "purge");
            self.raft.trigger().purge_log(index - 1).await.map_err(Box::new)?;
        }
        Ok(())
    }

    fn is_brief_hold(&mut self, view: &View, volume_bytes: u64) -> bool {
        let replicated = if view.is_leader {
            view.members.iter().map(|member| member.matched).min().flatten().map(|index| index.0)
        } else {
            self.store.leader_floor.lock().map(|index| index + 1)
        };
        let appended_bytes = self.store.qlog.stats().appended_bytes;
        let now = Position { at: Instant::now(), last: view.last.0, appended_bytes };
        self.grace.update(now, replicated.unwrap_or(0), volume_bytes)
    }

    /// The last entry that this node itself no longer needs.
    fn own(&self) -> u64 {
        // The checkpoint's own entry is included: on an idle cluster it is the one that deleted the queue.
        let durable = self.store.durable.borrow().map(|id| id.index);
        durable.min(raft_index(*self.store.applied.borrow())).map_or(0, |index| index + 1)
    }

    /// Time since a member last responded to an append, a heartbeat or a ping of this process.
    fn response_age(&self, member: &MemberView) -> Option<Duration> {
        let measured = self.store.network.responded_at(member.node).map(|at| at.elapsed());
        measured.into_iter().chain(member.answered).min()
    }

    /// Returns the last entry that this node keeps for no member. A leader also publishes it.
    fn update_floor(&mut self, view: &View, conditions: &HoldConditions) -> u64 {
        let mut previous = std::mem::take(&mut self.followers);
        if !view.is_leader {
            self.floor.store(0, Ordering::Release);
            let allowed = self.store.leader_floor.lock().map_or(0, |index| index + 1);
            return conditions.follower_floor(allowed);
        }
        let mut floor = conditions.own;
        for member in view.members.iter().filter(|member| member.node != view.node) {
            let key = (view.term, member.node);
            let mut hold = previous.remove(&key).unwrap_or(Hold::new(conditions.now));
            let was_held = hold.is_held();
            let matched = member.matched.map(|index| index.0);
            let snapshot = self.store.transfers.outgoing(view, member.node);
            let silence = self.absences.silence(member.node);
            match hold.update(Replica::new(matched, silence, snapshot.as_ref()), conditions) {
                None => floor = floor.min(matched.unwrap_or(0)),
                // The failed attempt has logged its reason.
                Some(Release::NoTransfer) => {}
                Some(reason) => {
                    if snapshot.is_some() {
                        self.store.transfers.release(member.node, reason);
                    }
                    if was_held {
                        tracing::warn!(
                            "the raft log is no longer held for node {}, which may need a snapshot: {reason}",
                            member.node
                        );
                    }
                }
            }
            self.followers.insert(key, hold);
        }
        self.floor.store(floor, Ordering::Release);
        floor
    }
}
