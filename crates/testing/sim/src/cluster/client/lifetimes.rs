//! Steps one clock by up to a year and back, and watches data that has a lifetime.
//!
//! - U4: while a majority's clocks are right, no timer fires and no key, message or deduplication
//!   window expires early by more than the tolerance. Stored time is no further ahead either.
//! - U5: meanwhile requests are served, and timers fire.
//! - U6: stored time follows a step of all clocks. Data that is written while two members disagree
//!   about that step keeps its lifetime.

use std::time::Duration;

use queen_broker::api::prelude::*;
use queen_broker::api::{KvOp, KvOutcome, KvResult, PushStatus, TimerAction};
use queen_model::OptionChanges;
use queen_record::ids::Tenant;
use tokio::time::{Instant, sleep};

use super::calls::new_request;
use super::volumes::eventually;
use super::{CALL_MAX, Client};
use crate::calls::{message, timer};
use crate::client::keys;
use crate::cluster::live;
use crate::cluster::world::End;
use crate::node::EPOCH;

/// The stated tolerance, and the usual difference between right clocks.
const TOLERANCE: Duration = Duration::from_millis(5000 + 20);
/// Stored time stands still while no node runs, and is slow while the leader's clock is behind.
const LATE_MAX: Duration = Duration::from_secs(10);
const YEAR_US: i64 = 365 * 86_400 * 1_000_000;
/// Within the deduplication window, on which the other clients rely.
const AGREED_STEP_US: i64 = 600_000_000;
/// The first ends during a run, and the second never does.
const LIFETIMES_S: [u16; 2] = [10, 3600];
/// Shorter than the agreed step.
const DOUBTED_LIFETIME_S: u16 = 500;
const FIRED: &str = "operated reminders";

/// Whose clock is wrong, and when.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// A follower's. It leads after the correction.
    Follower,
    Leader,
    /// That of a follower that restarts and then leads.
    Restarted,
    /// The same while all nodes restart.
    AllRestarted,
}

/// Every step, with the name under which it is counted.
pub(crate) const STEPS: [(Step, &str); 4] = [
    (Step::Follower, "fault clock of a follower"),
    (Step::Leader, "fault clock of the leader"),
    (Step::Restarted, "fault clock of a restarted node"),
    (Step::AllRestarted, "fault clock in a restarted cluster"),
];

/// A timer, a key and a queue with one message, which share a name and a lifetime.
struct Probe {
    name: String,
    key_version: u64,
    /// Nothing of it may end before this.
    earliest: Instant,
    /// The timer must have fired by then.
    latest: Instant,
}

impl Client {
    /// Steps a clock and corrects it. The error is the violated rule.
    pub(crate) async fn step_clock(&self, step: Step, is_back: bool) -> Result<(), String> {
        let world = &self.world;
        let mut probes = Vec::new();
        for seconds in LIFETIMES_S.into_iter().rev() {
            probes.push(self.store_probe(seconds).await?);
        }
        let (leader, follower) = self.leader_and_follower().await?;
        let node = if step == Step::Leader { leader } else { follower };
        // Half are a year, and the others go down to two seconds.
        let size_us = YEAR_US >> (world.draw(2) * world.draw(25));
        world.misset_clock(node, if is_back { -size_us } else { size_us });
        match step {
            Step::Follower | Step::Leader => {}
            Step::Restarted => world.end(node, &End::Kill),
            Step::AllRestarted => world.nodes().iter().for_each(|it| world.end(*it, &End::Kill)),
        }
        sleep(Duration::from_millis(10 + world.draw(1000))).await;
        world.begin_all();
        if step != Step::Follower {
            self.make_leader(node).await?;
        }
        self.watch_probes(&probes, 3 + world.draw(20)).await?;
        world.misset_clock(node, 0);
        self.watch_probes(&probes, world.draw(3)).await?;
        self.make_leader(follower).await?;
        self.watch_probes(&probes, 4).await?;
        probes.push(self.step_all_clocks().await?);
        for Probe { name, .. } in &probes {
            let mut cancel = timer(name, 0, message(FIRED, "lane", name, b"1"));
            cancel.op.action = TimerAction::Cancel;
            eventually("U5 a cancel", async || self.change_timers(vec![cancel.clone()]).await)
                .await?;
        }
        Ok(())
    }

    async fn step_all_clocks(&self) -> Result<Probe, String> {
        let (leader, follower) = self.leader_and_follower().await?;
        self.world.end(follower, &End::Kill);
        self.world.misset_clock(leader, AGREED_STEP_US);
        let doubts = async || self.on_leader(|state| state.doubted_lead_us() > 0)?.then_some(());
        eventually("U6 the record of a doubted clock", doubts).await?;
        let probe = self.store_probe(DOUBTED_LIFETIME_S).await?;
        if self.world.draw(2) == 0 {
            self.world.end(leader, &End::Kill);
        }
        let goal_us = self.real_time_us() + AGREED_STEP_US;
        for node in self.world.nodes() {
            self.world.misset_clock(node, AGREED_STEP_US);
        }
        sleep(Duration::from_millis(10 + self.world.draw(1000))).await;
        self.world.begin_all();
        let attempt = async || {
            self.key_version(keys::incr("stepped")).await?.ok()?;
            (self.on_leader(|state| state.last_time().0)? >= goal_us).then_some(())
        };
        eventually("U6 a write with the time of all clocks", attempt).await?;
        let ended = eventually("U5 a request", async || self.ended(&probe).await).await?;
        if ended.is_empty() { Ok(probe) } else { Err(format!("U6 {ended:?} ended with the step")) }
    }

    fn real_time_us(&self) -> i64 {
        EPOCH + self.world.watchers.trace.now_us().cast_signed()
    }

    async fn make_leader(&self, node: u64) -> Result<(), String> {
        let attempt = async || {
            let leader = self.world.leader()?;
            if leader.node == node {
                return Some(());
            }
            let cluster = leader.cluster().clone();
            leader.tasks.spawn(async move { cluster.give_lead(node).await }).await.ok()?;
            None
        };
        eventually("U5 a transfer of leadership", attempt).await
    }

    async fn store_probe(&self, seconds: u16) -> Result<Probe, String> {
        let name = format!("operated for {seconds} s");
        let options = OptionChanges::default()
            .retention_enabled(true)
            .retention_seconds(seconds.into())
            .dedup_window_seconds(seconds.into());
        self.create_queue(&name, options).await?;
        let lifetime = Duration::from_secs(seconds.into());
        let earliest = Instant::now() + lifetime - TOLERANCE;
        let store = async || {
            self.is_duplicate(&name).await?;
            let reminder = message(FIRED, "lane", &name, b"1");
            self.change_timers(vec![timer(&name, i64::from(seconds) * 1_000_000, reminder)])
                .await?;
            self.key_version(keys::hold(&name, seconds.into(), 0)).await?.ok()
        };
        let key_version = eventually("J11 a write", store).await?;
        Ok(Probe { name, key_version, earliest, latest: Instant::now() + lifetime + LATE_MAX })
    }

    async fn is_duplicate(&self, queue: &str) -> Option<bool> {
        let item = ("lane".to_owned(), "probe".to_owned(), b"1".to_vec());
        let answer = self.send_push(queue, &[item]).await?.pop()?;
        Some(matches!(answer.status, PushStatus::Duplicate(_)))
    }

    /// The key's version after a conditional operation, or an error if the condition failed.
    async fn key_version(&self, op: KvOp) -> Option<Result<u64, ()>> {
        let node = self.leader().await?;
        let call = node.api.kv(Tenant::DEFAULT, vec![op], new_request(&node), CALL_MAX);
        if let KvOutcome::Done(results) = self.wait(&node, "a key", call).await?
            && let Some(KvResult::Judged { done: Ok(()), version, .. }) = results.first()
        {
            return Some(Ok(*version));
        }
        Some(Err(()))
    }

    async fn watch_probes(&self, probes: &[Probe], seconds: u64) -> Result<(), String> {
        for _ in 0..seconds {
            sleep(Duration::from_secs(1)).await;
            for probe in probes {
                let is_due = Instant::now() > probe.latest;
                let ended = eventually("U5 a request", async || self.ended(probe).await).await?;
                let early = probe.earliest - Instant::now();
                if !ended.is_empty() && !early.is_zero() {
                    return Err(format!("U4 {ended:?} ended {:?} early", early + TOLERANCE));
                }
                if is_due && !ended.contains(&"timer") {
                    return Err(format!("U5 a timer is more than {LATE_MAX:?} late"));
                }
            }
            for node in live(&self.world) {
                let ahead_us = node.state.read().last_time().0 - self.real_time_us();
                let ahead = Duration::from_micros(ahead_us.max(0).unsigned_abs());
                if ahead > TOLERANCE {
                    return Err(format!("U4 stored time is {ahead:?} ahead on node {}", node.node));
                }
            }
        }
        Ok(())
    }

    /// The parts of a probe that have fired or expired.
    async fn ended(&self, Probe { name, key_version, .. }: &Probe) -> Option<Vec<&'static str>> {
        let node = self.current_leader().await?;
        let has_timer = node.state.read().timer(Tenant::DEFAULT, FIRED, name).is_some();
        let parts = [
            ("timer", has_timer),
            ("message", !self.ids_in(name, "lane", 0).await?.is_empty()),
            ("key", self.key_version(keys::guard(name, *key_version)).await?.is_ok()),
            ("deduplication", self.is_duplicate(name).await?),
        ];
        Some(parts.into_iter().filter(|(_, exists)| !exists).map(|(part, _)| part).collect())
    }
}
