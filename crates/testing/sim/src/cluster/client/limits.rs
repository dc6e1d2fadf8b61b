//! A worker on a queue with delivery limits. It knows only what it was told, and the times of entries.
//!
//! - L1: the confirmed leases that are certainly live never exceed `maxInFlight`, of a key or of the group.
//! - L2: in any period, a key gets no more than its rate allows, plus one burst each time that a node began to lead.
//! - L3: a key gets nothing before the end of a confirmed delay.
//! - L4: in the end the queue drains.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use queen_broker::api::prelude::*;
use queen_broker::api::{AckStatus, LimitScope};
use queen_model::{DeliveryLimits, KeyLimits, Limit};
use queen_record::ids::{Micros, Tenant};
use queen_state::State;
use tokio::time::{Instant, sleep};

use super::control::{DRAIN_WITHIN, is_drained};
use super::{CALL_MAX, Client, Held, ack_items, held_of, leased_pop};

const QUEUE: &str = "limited";
const GROUP: &str = "callers";
const RATE: f64 = 0.5;
const BURST: u32 = 2;
const KEY_IN_FLIGHT: u32 = 2;
const IN_FLIGHT: u32 = 3;
const MESSAGES: u64 = 60;
const DELAY_MS: u32 = 4000;

/// Messages that one pop got for a key.
struct Delivery {
    /// The lease was granted between these times.
    from: Micros,
    to: Micros,
    /// The node, and since when it has led without interruption.
    leader: (u64, u64),
    messages: u32,
}

#[derive(Default)]
struct Ledger {
    pushed: u64,
    /// The leases for which no ack has been sent, each with its key.
    held: Vec<(String, Held)>,
    deliveries: BTreeMap<String, Vec<Delivery>>,
    /// Times before which a key certainly is delayed.
    delays: BTreeMap<String, Micros>,
}

impl Client {
    /// Works until the run has ended and the queue is drained.
    pub(crate) async fn obey_limits(mut self) {
        while !self.set_limits().await {
            if self.world.is_over() {
                return;
            }
            sleep(Duration::from_millis(200)).await;
        }
        let (mut ledger, mut ended) = (Ledger::default(), None);
        loop {
            if self.world.is_over() {
                if self.on_leader(|state| is_drained(state, QUEUE, GROUP)) == Some(true) {
                    return;
                }
                if ended.get_or_insert_with(Instant::now).elapsed()
                    > DRAIN_WITHIN + self.world.clocks_apart()
                {
                    return self.judge().violated("L4 the limited queue never drains".to_owned());
                }
            } else if ledger.pushed < MESSAGES && self.rng.below(6) == 0 {
                let mut items = Vec::new();
                for _ in 0..6 {
                    ledger.pushed += 1;
                    let lane = format!("{}/{}", self.rng.below(3), self.rng.below(4));
                    items.push((lane, format!("call {}", ledger.pushed), vec![1]));
                }
                self.push_once(QUEUE, &items).await;
            }
            self.take_limited(&mut ledger).await;
            if !ledger.held.is_empty() && self.rng.below(2) == 0 {
                self.settle_limited(&mut ledger).await;
            }
            sleep(Duration::from_millis(50 + self.rng.below(300))).await;
        }
    }

    async fn set_limits(&self) -> bool {
        let mut limits = DeliveryLimits {
            total: Limit::new(None, None, Some(IN_FLIGHT)),
            per_key: Limit::new(Some(RATE), Some(BURST), Some(KEY_IN_FLIGHT)),
            separator: Some("/".to_owned()),
            ..DeliveryLimits::default()
        };
        if self.world.sizes.loses_pops {
            let own = KeyLimits::new(std::mem::take(&mut limits.per_key), None, None);
            limits.keys = (0..300).map(|key| (key.to_string(), own)).collect();
        }
        let scope = LimitScope::new(Tenant::DEFAULT, QUEUE.to_owned(), None);
        self.call(
            "limits",
            |api| async move { api.set_limits(scope, Some(limits), CALL_MAX).await },
        )
        .await
        .is_some()
    }

    async fn take_limited(&mut self, ledger: &mut Ledger) {
        let mut request = leased_pop(QUEUE, GROUP, 4, 3);
        // Long enough to outlast an election.
        request.lease_seconds = Some(8);
        let Some(node) = self.leader().await else { return };
        let from = node.state.read().last_now();
        let Some(consumed) = self.pop_on(&node, request).await else { return };
        // It may have begun to lead again while the pop waited.
        let leader = (node.node, node.leads_since());
        let state = node.state.read();
        let to = state.last_now();
        for held in held_of(&consumed) {
            let key = held.name.split('/').next().unwrap_or_default().to_owned();
            let delay = ledger.delays.remove(&key).inspect(|_| self.judge().count("key delays"));
            self.require(
                delay.is_none_or(|until| to >= until),
                "L3 delivered during the delay of key",
                &key,
            );
            let deliveries = ledger.deliveries.entry(key.clone()).or_default();
            let messages = u32::try_from(held.messages.len()).unwrap_or(u32::MAX);
            deliveries.push(Delivery { from, to, leader, messages });
            self.require(keeps_rate(deliveries), "L2 the rate is exceeded for key", &key);
            ledger.held.push((key, held));
        }
        // The stored expiry counts, because a step of the clock moves it.
        let group = state.queue(Tenant::DEFAULT, QUEUE).and_then(|queue| queue.group(GROUP));
        ledger.held.retain(|(_, held)| {
            let cursor = group.and_then(|group| state.cursor(held.partition, group.number));
            cursor.and_then(|cursor| cursor.live_lease(to)).map(|lease| lease.worker) == held.lease
        });
        let is_within = |key: &String| {
            ledger.held.iter().filter(|(it, _)| it == key).count() <= KEY_IN_FLIGHT as usize
        };
        let keys: Vec<_> = ledger.held.iter().map(|(key, _)| key.clone()).collect();
        self.require(
            keys.len() <= IN_FLIGHT as usize && keys.iter().all(is_within),
            "L1 too many leases",
            &keys.join(" "),
        );
        if keys.len() == IN_FLIGHT as usize {
            self.judge().count("maxInFlight reached");
        }
    }

    async fn settle_limited(&mut self, ledger: &mut Ledger) {
        let (key, held) = ledger.held.remove(0);
        let mut items = ack_items(&held, usize::MAX);
        let delays = !self.world.is_over() && self.rng.below(5) == 0;
        for item in items.iter_mut().filter(|_| delays) {
            (item.status, item.delay_ms, item.delays_key) =
                (AckStatus::Retry, Some(DELAY_MS), true);
        }
        // Times of entries only rise, so any node's is a lower bound for that of the ack.
        let asked = self.on_leader(State::last_now).unwrap_or(Micros(0));
        let results = self.ack(GROUP, items).await;
        if delays && results.is_some_and(|results| results.iter().all(Result::is_ok)) {
            ledger.delays.insert(key, Micros(asked.0 + i64::from(DELAY_MS) * 1000));
        }
    }
}

/// Whether L2 holds for every period that ends with the last delivery.
#[expect(clippy::cast_precision_loss, reason = "durations and counts are small")]
fn keeps_rate(deliveries: &[Delivery]) -> bool {
    let end = deliveries.last().map_or(Micros(0), |last| last.to);
    let (mut messages, mut leaders) = (0, BTreeSet::new());
    deliveries.iter().rev().all(|delivery| {
        messages += delivery.messages;
        leaders.insert(delivery.leader);
        let seconds = (end.0 - delivery.from.0) as f64 / 1e6;
        f64::from(messages) <= RATE * seconds + f64::from(BURST) * leaders.len() as f64 + 0.001
    })
}
