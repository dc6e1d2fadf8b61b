//! Two workers of one client that keep a poll open, lease ahead, and let their acks wait for other
//! requests' entries. Their acks and pops share a request, and some of its responses are lost.
//!
//! - S1: a job whose completion was confirmed is never delivered again.
//! - S2: a partition's job is delivered only after the completions of the earlier ones were sent.
//! - S3: in the end the queues drain.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use queen_broker::api::prelude::*;
use queen_broker::api::{Acks, LeaseRelease, Operation, PopAnswer, Submitted, Write, Written};
use queen_record::ids::Tenant;
use tokio::time::{Instant, sleep};

use super::control::{DRAIN_WITHIN, is_drained};
use super::{CALL_MAX, Client, Held, ack_items, held_of, leased_pop};

const QUEUES: [&str; 2] = ["spares", "more-spares"];
const GROUP: &str = "riders";
/// Of each queue.
const JOBS: u64 = 20;

#[derive(Default)]
struct Ledger {
    pushed: u64,
    /// The leased jobs that have not begun, oldest first.
    spares: VecDeque<Held>,
    /// For each partition, the offset after the last job whose completion was sent.
    sent: BTreeMap<String, u64>,
    completed: BTreeSet<String>,
}

/// Whether an ack was confirmed, and the next jobs.
type Acked = (bool, Option<PopAnswer>);

impl Ledger {
    /// Takes the next job, whose completion is about to be sent.
    fn finish_job(&mut self) -> Option<Held> {
        let held = self.spares.pop_front()?;
        let end = held.messages.last().map_or(0, |(offset, _)| offset + 1);
        let sent = self.sent.entry(held.name.clone()).or_default();
        *sent = end.max(*sent);
        Some(held)
    }
}

impl Client {
    /// Works until the run has ended and the queues are drained.
    pub(crate) async fn lease_ahead(mut self) {
        let (mut ledgers, mut ended) = (<[Ledger; 2]>::default(), None);
        loop {
            if self.world.is_over() {
                let leader = self.current_leader().await;
                let is_done = |(queue, ledger): (&&str, &Ledger)| {
                    ledger.pushed == 0
                        || leader
                            .as_ref()
                            .is_some_and(|it| is_drained(&it.state.read(), queue, GROUP))
                };
                if QUEUES.iter().zip(&ledgers).all(is_done) {
                    return;
                }
                let patience = DRAIN_WITHIN + self.world.clocks_apart();
                if ended.get_or_insert_with(Instant::now).elapsed() > patience {
                    return self.judge().violated("S3 spare leases keep their jobs".to_owned());
                }
            }
            Box::pin(self.ride(&mut ledgers)).await;
            for ledger in &mut ledgers {
                if self.rng.below(8) == 0 {
                    self.release_spare(ledger).await;
                }
            }
            if ledgers.iter().all(|it| it.spares.is_empty()) {
                sleep(Duration::from_millis(50 + self.rng.below(600))).await;
            }
        }
    }

    /// Returns the newest spare, alone or with its whole lease.
    async fn release_spare(&mut self, ledger: &mut Ledger) {
        let Some(Held { lease: Some(lease), partition, .. }) = ledger.spares.pop_back() else {
            return;
        };
        let mut release = LeaseRelease::new(Tenant::DEFAULT, lease);
        if self.rng.below(2) == 0 {
            release.partitions = Some([partition].into());
        } else {
            ledger.spares.retain(|it| it.lease != Some(lease));
        }
        self.call("a release", |api| async move { api.release_lease(release, CALL_MAX).await })
            .await;
    }

    /// Runs the polls, the acks with their pops, and a push side by side.
    async fn ride(&mut self, ledgers: &mut [Ledger; 2]) {
        let (is_calm, is_first) = (self.world.is_over(), self.rng.below(2) == 0);
        let done = ledgers.each_mut().map(Ledger::finish_job);
        let (queue, pushed) = if is_first {
            (QUEUES[0], &mut ledgers[0].pushed)
        } else {
            (QUEUES[1], &mut ledgers[1].pushed)
        };
        let pushes = !is_calm && *pushed < JOBS && self.rng.below(2) == 0;
        let job = (format!("{}", self.rng.below(4)), format!("job {}", self.rng.draw()), vec![1]);
        let (delay_ms, is_lost) = (self.rng.below(8), !is_calm && self.rng.below(8) == 0);
        let push = async {
            sleep(Duration::from_millis(delay_ms)).await;
            pushes && self.push_once(queue, &[job]).await
        };
        let [first, second] = QUEUES.map(|queue| self.poll_for_spares(queue));
        let (first, second, acked, has_pushed) =
            tokio::join!(biased; first, second, self.ack_parts(&done), push);
        *pushed += u64::from(has_pushed);
        let results = [first, second].into_iter().zip(acked.unwrap_or_default());
        for ((ledger, done), (polled, (is_confirmed, next))) in
            ledgers.iter_mut().zip(done).zip(results)
        {
            for held in polled.iter().chain(&next).flat_map(held_of) {
                for (offset, id) in &held.messages {
                    self.require(
                        !ledger.completed.contains(id),
                        "S1 a completed job is delivered",
                        id,
                    );
                    let sent = ledger.sent.get(&held.name).copied().unwrap_or(0);
                    self.require(*offset <= sent, "S2 a job overtakes an earlier one", id);
                }
            }
            let received = polled.iter().chain(next.iter().filter(|_| !is_lost));
            ledger.spares.extend(received.flat_map(held_of));
            let confirmed = done.into_iter().filter(|_| is_confirmed).flat_map(|it| it.messages);
            ledger.completed.extend(confirmed.map(|(_, id)| id));
        }
    }

    async fn poll_for_spares(&self, queue: &str) -> Option<PopAnswer> {
        let mut request = leased_pop(queue, GROUP, 2, 2);
        (request.wait, request.timeout) = (true, Duration::from_millis(40));
        (request.per_partition, request.takes_spares) = (Some(1), true);
        let consumed = self.pop_on(&*self.leader().await?, request).await?;
        if consumed.allows_spares {
            self.judge().count("spare leases allowed");
        }
        Some(consumed)
    }

    /// Submits an ack and a pop for each queue that has a finished job, all in one step.
    async fn ack_parts(&self, done: &[Option<Held>; 2]) -> Option<[Acked; 2]> {
        let parts = done.iter().flatten().count() as u64;
        let node = &if parts > 0 { self.leader().await? } else { return None };
        let operation = |(queue, held): (&str, &Held)| {
            let acks = Acks::new(Tenant::DEFAULT, GROUP.to_owned(), ack_items(held, usize::MAX));
            let mut request = leased_pop(queue, GROUP, 2, 2);
            (request.per_partition, request.response_shares) = (Some(1), parts);
            (request.follows_write, request.may_wait) = (true, true);
            Operation { write: Some(Write::Ack(acks)), pop: Some(request) }
        };
        let finished =
            QUEUES.into_iter().zip(done).filter_map(|(queue, it)| Some((queue, it.as_ref()?)));
        let mut submitted =
            node.api.submit(finished.map(operation).collect(), CALL_MAX).await.into_iter();
        let [first, second] = done.each_ref().map(|done| {
            let outcomes = done.as_ref().and_then(|_| submitted.next());
            async move {
                let Some(Submitted { write: Some(write), pop }) = outcomes else {
                    return Acked::default();
                };
                let pop = async { self.wait(node, "a pop", pop?).await };
                let (written, next) = tokio::join!(biased; self.wait(node, "an ack", write), pop);
                let is_confirmed = matches!(written, Some(Written::Ack(all)) if all.iter().all(|it| it.result.is_ok()));
                (is_confirmed, next)
            }
        });
        let acked = <[Acked; 2]>::from(tokio::join!(biased; first, second));
        match acked.iter().filter(|(is_confirmed, _)| *is_confirmed).count() {
            0 => {}
            1 => self.judge().count("acks that may wait"),
            _ => self.judge().count("acks that share a request"),
        }
        Some(acked)
    }
}
