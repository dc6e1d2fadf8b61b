//! A worker that keeps a poll open, leases ahead, and lets its acks wait for other requests' entries.
//! Some responses are lost.
//!
//! - S1: a job whose completion was confirmed is never delivered again.
//! - S2: a partition's job is delivered only after the completions of the earlier ones were sent.
//! - S3: in the end the queue drains.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use queen_broker::api::prelude::*;
use queen_broker::api::{Acks, LeaseRelease, PopAnswer, together};
use queen_record::ids::Tenant;
use tokio::time::{Instant, sleep};

use super::control::{DRAIN_WITHIN, is_drained};
use super::{CALL_MAX, Client, Held, ack_items, held_of, leased_pop};

const QUEUE: &str = "spares";
const GROUP: &str = "riders";
const JOBS: u64 = 40;

#[derive(Default)]
struct Ledger {
    pushed: u64,
    /// The leased jobs that have not begun, oldest first.
    spares: VecDeque<Held>,
    /// For each partition, the offset after the last job whose completion was sent.
    sent: BTreeMap<String, u64>,
    completed: BTreeSet<String>,
}

impl Client {
    /// Works until the run has ended and the queue is drained.
    pub(crate) async fn lease_ahead(mut self) {
        let (mut ledger, mut ended) = (Ledger::default(), None);
        loop {
            if self.world.is_over() {
                let leader = self.current_leader().await;
                if ledger.pushed == 0
                    || leader.is_some_and(|it| is_drained(&it.state.read(), QUEUE, GROUP))
                {
                    return;
                }
                let patience = DRAIN_WITHIN + self.world.clocks_apart();
                if ended.get_or_insert_with(Instant::now).elapsed() > patience {
                    return self.judge().violated("S3 spare leases keep their jobs".to_owned());
                }
            }
            Box::pin(self.ride(&mut ledger)).await;
            if self.rng.below(8) == 0
                && let Some(lease) = ledger.spares.back().and_then(|it| it.lease)
            {
                ledger.spares.retain(|it| it.lease != Some(lease));
                let release = LeaseRelease::new(Tenant::DEFAULT, lease);
                self.call(
                    "a release",
                    |api| async move { api.release_lease(release, CALL_MAX).await },
                )
                .await;
            }
            if ledger.spares.is_empty() {
                sleep(Duration::from_millis(50 + self.rng.below(600))).await;
            }
        }
    }

    /// Runs a poll, an ack with its pop, and a push side by side.
    async fn ride(&mut self, ledger: &mut Ledger) {
        let is_calm = self.world.is_over();
        let pushes = !is_calm && ledger.pushed < JOBS && self.rng.below(3) == 0;
        let job = (format!("{}", self.rng.below(4)), format!("job {}", self.rng.draw()), vec![1]);
        let (delay_ms, is_lost) = (self.rng.below(8), !is_calm && self.rng.below(8) == 0);
        let done = ledger.spares.pop_front();
        if let Some(held) = &done {
            let end = held.messages.last().map_or(0, |(offset, _)| offset + 1);
            let sent = ledger.sent.entry(held.name.clone()).or_default();
            *sent = end.max(*sent);
        }
        let push = async {
            sleep(Duration::from_millis(delay_ms)).await;
            pushes && self.push_once(QUEUE, &[job]).await
        };
        let (polled, acked, has_pushed) =
            tokio::join!(biased; self.poll_for_spares(), self.ack_and_pop(done.as_ref()), push);
        ledger.pushed += u64::from(has_pushed);
        let (is_confirmed, next) = acked.unwrap_or_default();
        for held in polled.iter().chain(&next).flat_map(held_of) {
            for (offset, id) in &held.messages {
                self.require(!ledger.completed.contains(id), "S1 a completed job is delivered", id);
                let sent = ledger.sent.get(&held.name).copied().unwrap_or(0);
                self.require(*offset <= sent, "S2 a job overtakes an earlier one", id);
            }
        }
        let received = polled.iter().chain(next.iter().filter(|_| !is_lost));
        ledger.spares.extend(received.flat_map(held_of));
        let confirmed = done.into_iter().filter(|_| is_confirmed).flat_map(|it| it.messages);
        ledger.completed.extend(confirmed.map(|(_, id)| id));
    }

    async fn poll_for_spares(&self) -> Option<PopAnswer> {
        let mut request = leased_pop(QUEUE, GROUP, 2, 2);
        (request.wait, request.timeout) = (true, Duration::from_millis(40));
        (request.per_partition, request.takes_spares) = (Some(1), true);
        let consumed = self.pop_on(&*self.leader().await?, request).await?;
        if consumed.allows_spares {
            self.judge().count("spare leases allowed");
        }
        Some(consumed)
    }

    /// Returns whether the ack was confirmed, and the next jobs.
    async fn ack_and_pop(&self, done: Option<&Held>) -> Option<(bool, Option<PopAnswer>)> {
        let acks = Acks::new(Tenant::DEFAULT, GROUP.to_owned(), ack_items(done?, usize::MAX));
        let mut request = leased_pop(QUEUE, GROUP, 2, 2);
        (request.per_partition, request.follows_write, request.may_wait) = (Some(1), true, true);
        let node = self.leader().await?;
        let mut both = pin!(async {
            let ack = self.wait(&node, "an ack", node.api.ack(acks, CALL_MAX));
            tokio::join!(biased; ack, self.pop_on(&node, request))
        });
        let submitted = |cx: &mut std::task::Context<'_>| -> Poll<_> {
            together::submit(|| both.as_mut().poll(cx))
        };
        let (answers, next) = std::future::poll_fn(submitted).await;
        let is_confirmed = answers.is_some_and(|all| all.iter().all(|it| it.result.is_ok()));
        if is_confirmed {
            self.judge().count("acks that may wait");
        }
        Some((is_confirmed, next))
    }
}
