//! Fills volumes of different sizes through pushes, and brings members back onto them.
//!
//! - U1: clients' own writes never stop a majority. Pops, acks and deletes go on at the limit.
//! - U2: while a majority has room for the live data, the cluster accepts pushes.
//! - U3: a member with enough room and bandwidth catches up within two snapshots, and needs none
//!   after its promotion.

mod outage;

use std::convert::Infallible;
use std::time::Duration;

use queen_broker::api::prelude::*;
use queen_broker::api::{CallError, Pushes};
use queen_model::OptionChanges;
use queen_raft::Change;
use queen_record::ids::Tenant;
use tokio::time::{Instant, sleep, timeout};

use super::calls::new_request;
use super::{CALL_MAX, Client, ack_items, held_of, leased_pop};
use crate::calls::message;
use crate::cluster::liveness::settled_leader;
use crate::cluster::nemesis::{admit, change};
use crate::cluster::world::End;
use crate::cluster::{SERVES_WITHIN, live, within};
use crate::rng::Rng;
use outage::Outage;

/// Its messages stay until it is deleted.
const BACKLOG: &str = "operated backlog";
/// Its messages expire at once, so only a held Raft log keeps their space.
const TRAFFIC: &str = "operated traffic";
const TRAFFIC_EVERY: Duration = Duration::from_millis(250);
/// Pushes that fail for this long are refused for good, and not only until a hand-over.
const REFUSED_FOR: Duration = Duration::from_secs(10);
/// A volume with less in use is well below the disk limit.
const ROOMY_PERCENT: u64 = 75;
const LANES: u32 = 4;
const SNAPSHOTS_MAX: u32 = 2;
const LOADED: &str = "snapshot loaded";

/// What happens to the volumes.
#[derive(Clone, Copy)]
pub(crate) enum Situation {
    LargeLeader,
    SmallLeader,
    ReplacedAtLimit,
    SlowSnapshot,
    NoRoomForSnapshot,
    Failing(Outage),
}

/// Every situation, with the name under which it is counted.
pub(crate) const SITUATIONS: [(Situation, &str); 9] = [
    (Situation::LargeLeader, "fault volumes: large leader"),
    (Situation::SmallLeader, "fault volumes: small leader"),
    (Situation::ReplacedAtLimit, "fault volumes: replaced at the limit"),
    (Situation::SlowSnapshot, "fault volumes: slow snapshot"),
    (Situation::NoRoomForSnapshot, "fault volumes: no room for a snapshot"),
    (Situation::Failing(Outage::Short), "fault volumes: short outage"),
    (Situation::Failing(Outage::Long), "fault volumes: long outage"),
    (Situation::Failing(Outage::Dropping), "fault volumes: outage without dead letters"),
    (Situation::Failing(Outage::GivingUp), "fault volumes: outage with large dead letters"),
];

impl Client {
    /// Brings a situation about, and ends it. The error is the violated rule.
    pub(crate) async fn go_through(&self, situation: Situation) -> Result<(), String> {
        let world = &self.world;
        let expiring = OptionChanges::default().retention_enabled(true).retention_seconds(1);
        self.create_queue(TRAFFIC, expiring.dedup_window_seconds(0)).await?;
        let (leader, follower) = self.leader_and_follower().await?;
        let percent = |percent: u64| world.sizes.volume_bytes / 100 * percent;
        let small = percent(70 + world.draw(15));
        let large = percent(130 + world.draw(70));
        match situation {
            Situation::LargeLeader => {
                world.set_capacity(leader, large);
                world.set_capacity(follower, percent(100 - world.draw(2) * world.draw(12)));
                self.fill_to_limit().await?;
                self.delete_backlog().await?;
                return self.enlarge(follower, large).await;
            }
            Situation::SmallLeader => {
                world.set_capacity(leader, small);
                world.set_capacity(follower, large);
                self.fill_to_limit().await?;
                self.enlarge(leader, 2 * large).await?;
            }
            Situation::ReplacedAtLimit => {
                self.fill_to_limit().await?;
                self.replace(follower, large, Duration::from_secs(1 + world.draw(10))).await?;
            }
            Situation::Failing(outage) => {
                world.set_capacity(if world.draw(2) == 0 { leader } else { follower }, large);
                self.go_through_outage(outage).await?;
            }
            Situation::SlowSnapshot => {
                self.fill(percent(66 + world.draw(6))).await?;
                let takes = Duration::from_secs(65 + world.draw(25));
                tokio::select! {
                    biased;
                    replaced = self.replace(follower, large, takes) => replaced?,
                    never = self.send_traffic(24 << 10, || ()) => match never {},
                }
            }
            Situation::NoRoomForSnapshot => {
                self.fill(percent(50 + world.draw(6))).await?;
                self.return_without_room(follower).await?;
                self.enlarge(follower, 2 * large).await?;
            }
        }
        self.delete_backlog().await
    }

    pub(super) async fn leader_and_follower(&self) -> Result<(u64, u64), String> {
        let leader = settled_leader(&self.world).await.ok_or("J11 no leader has all members")?;
        let count = self.world.nodes().len() as u64;
        Ok((leader.node, (leader.node + self.world.draw(count - 1)) % count + 1))
    }

    pub(super) async fn create_queue(
        &self,
        queue: &str,
        options: OptionChanges,
    ) -> Result<(), String> {
        let attempt = async || self.configure(queue, options.clone()).await.then_some(());
        eventually("J11 a configure", attempt).await
    }

    /// Pushes one message to the leader. `Some(false)` is a refusal for lack of space.
    async fn push_bytes(&self, queue: &str, bytes: usize) -> Option<bool> {
        // A snapshot is compressed on its way.
        let payload = Rng::new(self.world.draw(u64::MAX)).bytes(bytes);
        self.push_payload(queue, &payload).await
    }

    async fn push_payload(&self, queue: &str, payload: &[u8]) -> Option<bool> {
        let node = self.leader().await?;
        let used = self.world.used_percents();
        self.world.watchers.trace.note(format_args!("the volumes are {used:?} percent full"));
        let request = new_request(&node);
        let id = request.id.to_string();
        let lane = format!("lane {}", self.world.draw(LANES.into()));
        let items = [message(queue, &lane, &id, payload)];
        let push = node.api.push(Tenant::DEFAULT, Pushes::Items(&items), request, CALL_MAX);
        let push = async {
            match push.await {
                Err(CallError::StorageFull) => Ok(false),
                other => other.map(|_| true),
            }
        };
        self.wait(&node, "a push", push).await
    }

    /// Pushes so many bytes, or until pushes are refused for good.
    async fn fill(&self, bytes: u64) -> Result<(), String> {
        let world = &self.world;
        let push_bytes = 64 << 10 << world.draw(3);
        let pause = Duration::from_millis(world.draw(40));
        let mut stored = 0;
        let mut stored_at = Instant::now();
        while stored < bytes && stored_at.elapsed() < REFUSED_FOR {
            if self.push_bytes(BACKLOG, push_bytes).await == Some(true) {
                stored += push_bytes as u64;
                stored_at = Instant::now();
                sleep(pause).await;
            } else {
                sleep(TRAFFIC_EVERY).await;
            }
            if !self.is_majority(live(world).len()) {
                return Err(format!("U1 a majority has stopped after pushes of {stored} bytes"));
            }
        }
        let used = world.used_percents();
        let roomy = used.iter().filter(|percent| **percent < ROOMY_PERCENT).count();
        if stored < bytes && self.is_majority(roomy) {
            return Err(format!("U2 pushes fail while the volumes are {used:?} percent full"));
        }
        Ok(())
    }

    fn is_majority(&self, count: usize) -> bool {
        2 * count > self.world.nodes().len()
    }

    async fn fill_to_limit(&self) -> Result<(), String> {
        self.fill(u64::MAX).await?;
        let consume = async || {
            let request = leased_pop(BACKLOG, "readers", 1, 1);
            let node = self.leader().await?;
            let held = held_of(&self.pop_on(&node, request).await?).pop()?;
            self.ack("readers", ack_items(&held, 1)).await?.pop()?.ok().map(drop)
        };
        eventually("U1 a pop with its ack", consume).await
    }

    async fn delete_backlog(&self) -> Result<(), String> {
        let delete = async || {
            let node = self.leader().await?;
            let deleted = node.api.delete_queue(Tenant::DEFAULT, BACKLOG.to_owned(), CALL_MAX);
            self.wait(&node, "a delete", deleted).await
        };
        eventually("U1 the delete of a queue", delete).await?;
        let push = async || self.push_bytes(TRAFFIC, 64 << 10).await?.then_some(());
        eventually("U2 a push after the delete", push).await
    }

    async fn send_traffic(&self, push_bytes: usize, mut on_refusal: impl FnMut()) -> Infallible {
        loop {
            if self.push_bytes(TRAFFIC, push_bytes).await == Some(false) {
                on_refusal();
            }
            sleep(TRAFFIC_EVERY).await;
        }
    }

    /// A member outstays its hold. Its volume cannot take a snapshot beside its old data.
    async fn return_without_room(&self, node: u64) -> Result<(), String> {
        let mut refused = 0;
        self.world.end(node, &End::Kill);
        // The second period writes more than the volumes have left.
        for period in [self.world.sizes.purge_hold * 3 / 2, Duration::from_secs(45)] {
            let Err(_elapsed) = timeout(period, self.send_traffic(80 << 10, || refused += 1)).await;
            self.world.begin(node);
        }
        if refused > 0 {
            return Err(format!("U2 {refused} pushes are refused while node {node} has no room"));
        }
        Ok(())
    }

    /// Moves a member to an empty volume, behind a link on which a snapshot takes this long.
    async fn replace(&self, node: u64, capacity: u64, takes: Duration) -> Result<(), String> {
        let world = &self.world;
        let remove =
            async || change(world, Change::Remove { id: node }, CALL_MAX).await.then_some(());
        eventually("U3 the removal of a member", remove).await?;
        let bytes = world.disk(node).map_or(0, |disk| disk.used_bytes());
        world.end(node, &End::Kill);
        world.wipe(node);
        world.set_capacity(node, capacity);
        world.watchers.net.throttle(node, Some(bytes / takes.as_secs() / 1000));
        world.begin(node);
        self.catches_up(node, takes, true).await?;
        world.watchers.net.throttle(node, None);
        Ok(())
    }

    async fn enlarge(&self, node: u64, capacity: u64) -> Result<(), String> {
        // It may be stopping for a write that has already failed.
        self.world.excuse(node);
        self.world.set_capacity(node, capacity);
        self.catches_up(node, Duration::from_secs(5), false).await
    }

    async fn catches_up(&self, node: u64, transfer: Duration, is_new: bool) -> Result<(), String> {
        let world = &self.world;
        let limit = (transfer + SERVES_WITHIN) * SNAPSHOTS_MAX;
        let until = Instant::now() + limit;
        let loaded_before = self.judge().counted(LOADED);
        let is_voter = admit(world, node, until).await;
        // A member confirms a snapshot just before it stops to load it.
        sleep(Duration::from_secs(2)).await;
        let loaded_at_promotion = self.judge().counted(LOADED);
        let goal = live(world).iter().map(|node| node.applied()).max();
        let has_goal = || world.node(node).is_some_and(|node| Some(node.applied()) >= goal);
        let has_caught_up = is_voter && within(until - Instant::now(), has_goal).await;
        let loaded = self.judge().counted(LOADED);
        let snapshots = loaded - loaded_before;
        if !has_caught_up {
            let role = if is_voter { "voter" } else { "learner" };
            Err(format!("U3 {role} {node} is behind after {limit:?} and {snapshots} snapshots"))
        } else if snapshots > SNAPSHOTS_MAX.into() {
            Err(format!("U3 node {node} has needed {snapshots} snapshots"))
        } else if is_new && loaded > loaded_at_promotion {
            Err(format!("U3 node {node} was promoted while it needed a snapshot"))
        } else {
            Ok(())
        }
    }
}

/// Repeats an attempt until it has a result, for as long as a cluster may take to serve.
pub(super) async fn eventually<T>(
    what: &str,
    attempt: impl AsyncFn() -> Option<T>,
) -> Result<T, String> {
    let began = Instant::now();
    while began.elapsed() < SERVES_WITHIN {
        if let Ok(Some(done)) = timeout(SERVES_WITHIN, attempt()).await {
            return Ok(done);
        }
        sleep(Duration::from_millis(200)).await;
    }
    Err(format!("{what} does not succeed within {SERVES_WITHIN:?}"))
}
