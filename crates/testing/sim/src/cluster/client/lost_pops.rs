//! A worker whose pops are lost, delayed and duplicated. Its leases outlast the run.
//!
//! - G1: the lease of a running handler is never released.
//! - G2: a lost pop costs no attempt.
//! - G3: in the end the queue drains, so every lost pop was given back.

use std::sync::Arc;
use std::time::Duration;

use queen_broker::Broker;
use queen_broker::api::prelude::*;
use queen_broker::api::{LeaseExtension, LeaseRelease, PopAnswer};
use queen_record::ids::{Tenant, Uuid};
use tokio::time::{Instant, sleep};

use super::control::{DRAIN_WITHIN, is_drained};
use super::{CALL_MAX, Client, ack_items, held_of, leased_pop};
use crate::cluster::node::LiveNode;

const QUEUE: &str = "lost pops";
const GROUP: &str = "keyed";
const LEASE_SECONDS: i32 = i32::MAX;

impl Client {
    /// Works until the run has ended and the queue is drained.
    pub(crate) async fn lose_pops(mut self) {
        let mut has_jobs = false;
        while !self.world.is_over() {
            if !has_jobs || self.rng.below(6) == 0 {
                let job = |lane| (format!("{lane}"), format!("job {}", self.rng.draw()), vec![1]);
                let jobs = [0, 1, 2].map(job);
                has_jobs |= self.push_once(QUEUE, &jobs).await;
            }
            self.attempt_pop().await;
            sleep(Duration::from_millis(self.rng.below(1000))).await;
        }
        let (ended, patience) = (Instant::now(), DRAIN_WITHIN + self.world.clocks_apart());
        let is_empty = |node: Arc<LiveNode>| is_drained(&node.state.read(), QUEUE, GROUP);
        while has_jobs && !self.current_leader().await.is_some_and(is_empty) {
            if ended.elapsed() > patience {
                return self.judge().violated("G3 a lost pop keeps its jobs".to_owned());
            }
            self.attempt_pop().await;
        }
    }

    /// One attempt reaches the leader twice. The worker reads one response, or none.
    async fn attempt_pop(&mut self) {
        let lease = self.repeated().id;
        let [first, second, third] = [30, 400, 400].map(|most| self.rng.below(most));
        let is_calm = self.world.is_over();
        let (read, unread) = if is_calm {
            (self.copy_of_pop(lease, 50).await, None)
        } else {
            let (a, b) = tokio::join!(biased; self.copy_of_pop(lease, first), self.copy_of_pop(lease, second));
            if self.rng.below(3) == 0 { (b, a) } else { (a, b) }
        };
        if let Some((_, consumed)) = read.filter(|_| is_calm || self.rng.below(4) > 0) {
            let late = if is_calm { None } else { self.copy_of_pop(lease, third).await };
            // Their connections close while the handler runs.
            for (node, _) in [unread, late].iter().flatten().filter(|it| !it.0.power.is_off()) {
                node.api.give_back(lease);
            }
            if self.run_handler(lease, &consumed).await {
                return;
            }
        }
        self.release_pop(lease).await;
    }

    /// The node and the response, if that has a lease.
    async fn copy_of_pop(&self, lease: Uuid, delay_ms: u64) -> Option<(Arc<LiveNode>, PopAnswer)> {
        sleep(Duration::from_millis(delay_ms)).await;
        let batch = if self.world.is_over() { 100 } else { 1 };
        let mut request = leased_pop(QUEUE, GROUP, batch, 1);
        (request.lease, request.lease_seconds) = (Some(lease), Some(LEASE_SECONDS));
        let node = self.leader().await?;
        let consumed = self.pop_on(&node, request).await?;
        (!consumed.claims.is_empty()).then_some((node, consumed))
    }

    /// Returns whether its ack was confirmed.
    async fn run_handler(&self, lease: Uuid, consumed: &PopAnswer) -> bool {
        let name = lease.to_string();
        let is_first = consumed.claims.iter().all(|claim| claim.attempt == 1);
        self.require(is_first, "G2 a lost pop has cost an attempt", &name);
        sleep(Duration::from_millis(50)).await;
        let renewal = LeaseExtension::new(Tenant::DEFAULT, name.clone(), LEASE_SECONDS.into());
        let renew = |api: Arc<Broker>| async move { api.renew_lease(renewal, CALL_MAX).await };
        let is_held = self.call("a renewal", renew).await.is_none_or(|it| it.held.len() == 1);
        self.require(is_held, "G1 a running handler's lease has changed", &name);
        let items = held_of(consumed).iter().flat_map(|it| ack_items(it, usize::MAX)).collect();
        self.ack(GROUP, items).await.is_some_and(|results| results.iter().all(Result::is_ok))
    }

    async fn release_pop(&self, lease: Uuid) {
        let release = |api: Arc<Broker>| async move {
            api.release_lease(LeaseRelease::new(Tenant::DEFAULT, lease), CALL_MAX).await
        };
        let mut ended = None;
        while !self.world.is_over()
            || ended.get_or_insert_with(Instant::now).elapsed() < DRAIN_WITHIN
        {
            match self.call("a release", release).await {
                Some(0) => return,
                Some(_) => return self.judge().count("lost pops released"),
                None => sleep(Duration::from_millis(250)).await,
            }
        }
    }
}
