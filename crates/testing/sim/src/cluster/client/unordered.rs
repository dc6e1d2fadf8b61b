//! A worker with many leases on two lines, and on few `spread` partitions whose queue is at times
//! unordered.
//!
//! - N1: a job whose completion was confirmed is never delivered again.
//! - N2: no job is settled unless its completion was sent.
//! - N3: in the end the queue drains.

use std::collections::BTreeSet;
use std::time::Duration;

use queen_broker::api::prelude::*;
use queen_broker::api::subjects::Jobs as _;
use queen_broker::api::{AckStatus, LimitScope, NewJob};
use queen_model::{DeliveryLimits, OptionChanges, PartitionName, Share};
use queen_record::ids::Tenant;
use queen_sim_node::jobs::{BuiltJob, HeaderTerms};
use tokio::time::{Instant, sleep};

use super::calls::new_request;
use super::control::{DRAIN_WITHIN, is_drained};
use super::{CALL_MAX, Client, Held, PUSH_WITHIN, ack_items, held_of, leased_pop};

const QUEUE: &str = "unordered";
const GROUP: &str = "slots";
const JOBS: u64 = 72;
const LEASES_MAX: usize = 6;
/// Enough failures in a row to stop a partition, and to make it try new jobs.
const OUTAGE: u32 = 24;
/// Retries go before trials, so they must leave gaps.
const OUTAGE_DELAY_MS: u32 = 8000;

#[derive(Default)]
struct Ledger {
    pushed: u64,
    enqueued: u64,
    /// Whether the option is known to be on.
    is_unordered: bool,
    held: Vec<Held>,
    /// The leases that will still fail in the run's outage, once that has begun.
    outage: Option<u32>,
    /// The confirmed jobs whose completion has not been sent.
    open: BTreeSet<String>,
    completed: BTreeSet<String>,
}

impl Client {
    /// Works until the run has ended and the queue is drained.
    pub(crate) async fn work_unordered(mut self) {
        let options = OptionChanges::default().retry_limit(1000).retry_delay(700);
        while !self.configure(QUEUE, options.clone()).await {
            if self.world.is_over() {
                return;
            }
            sleep(Duration::from_millis(200)).await;
        }
        let (mut ledger, mut ended) = (Ledger::default(), None);
        loop {
            if !self.world.is_over() {
                self.switch_order(&mut ledger).await;
                self.push_jobs(&mut ledger).await;
                self.enqueue_jobs(&mut ledger).await;
            } else if let Some(node) = self.current_leader().await
                && is_drained(&node.state.read(), QUEUE, GROUP)
            {
                return self.require(
                    ledger.open.is_empty(),
                    "N2 jobs are lost",
                    &format!("{:?}", ledger.open),
                );
            } else if ended.get_or_insert_with(Instant::now).elapsed()
                > DRAIN_WITHIN + self.world.clocks_apart()
            {
                return self.judge().violated("N3 the unordered queue never drains".to_owned());
            }
            self.lease_jobs(&mut ledger).await;
            while !ledger.held.is_empty()
                && (self.world.is_over()
                    || ledger.held.len() > LEASES_MAX
                    || self.rng.below(3) == 0)
            {
                self.settle_jobs(&mut ledger).await;
            }
            sleep(Duration::from_millis(50 + self.rng.below(300))).await;
        }
    }

    async fn switch_order(&mut self, ledger: &mut Ledger) {
        let wanted = !ledger.is_unordered;
        if self.rng.below(if wanted { 4 } else { 40 }) > 0 || self.world.leader().is_none() {
            return;
        }
        let is_confirmed =
            self.configure(QUEUE, OptionChanges::default().unordered_spread(wanted)).await;
        ledger.is_unordered = wanted && is_confirmed;
        let mut limits = DeliveryLimits::default();
        (limits.separator, limits.share) = (Some("/".to_owned()), Share::Time);
        let limits = (self.rng.below(2) == 0).then_some(limits);
        let scope = LimitScope::new(Tenant::DEFAULT, QUEUE.to_owned(), None);
        self.call("limits", |api| async move { api.set_limits(scope, limits, CALL_MAX).await })
            .await;
    }

    async fn push_jobs(&mut self, ledger: &mut Ledger) {
        if ledger.pushed >= JOBS || self.rng.below(8) > 0 {
            return;
        }
        let mut items = Vec::new();
        let starts_outage = ledger.is_unordered && ledger.outage.is_none();
        ledger.outage = ledger.outage.or(starts_outage.then_some(OUTAGE));
        let (count, lanes) = if starts_outage { (16, 1) } else { (8, 2) };
        for _ in 0..count {
            ledger.pushed += 1;
            let lane = format!("{}/spread-0", self.rng.below(lanes));
            items.push((lane, format!("job {}", self.rng.draw()), vec![1]));
        }
        if self.push_once(QUEUE, &items).await {
            ledger.open.extend(items.into_iter().map(|(_, id, _)| id));
        }
    }

    async fn enqueue_jobs(&mut self, ledger: &mut Ledger) {
        if ledger.enqueued >= JOBS || self.rng.below(8) > 0 {
            return;
        }
        let Some(node) = self.leader().await else { return };
        let features = node.api.job_queue(Tenant::DEFAULT, QUEUE).features;
        let (key, ids) =
            (self.rng.below(2).to_string(), [(); 6].map(|()| format!("job {}", self.rng.draw())));
        let build = |id: &String| {
            let job = NewJob { queue: QUEUE, kind: "k", id, key: Some(&key), ..NewJob::default() };
            BuiltJob::new(job, &HeaderTerms::default(), "1".to_owned(), features)
        };
        let jobs = match ids.iter().map(build).collect::<Result<Vec<_>, _>>() {
            Ok(jobs) => jobs,
            Err(error) => return self.judge().violated(format!("a job of a line: {error}")),
        };
        ledger.enqueued += jobs.len() as u64;
        let messages: Vec<_> = jobs.iter().map(BuiltJob::message).collect();
        let lanes = messages.iter().map(|job| (QUEUE.to_owned(), job.partition.to_owned()));
        let lanes: Vec<_> = lanes.zip(&ids).collect();
        for (lane, id) in &lanes {
            self.judge().push_begins(lane, id, b"1");
        }
        let push = node.api.enqueue(Tenant::DEFAULT, &messages, new_request(&node), PUSH_WITHIN);
        let answers = self.wait_within(&node, "an enqueue", PUSH_WITHIN, push).await;
        for ((lane, id), answer) in lanes.iter().zip(answers.iter().flatten()) {
            self.note_push(lane, id, answer);
            ledger.open.insert((*id).clone());
        }
    }

    async fn lease_jobs(&mut self, ledger: &mut Ledger) {
        let batch = if self.world.is_over() || self.rng.below(3) == 0 { 4 } else { 1 };
        let mut request = leased_pop(QUEUE, GROUP, batch, 2);
        request.shares_partitions = self.rng.below(5) > 0;
        let separates = self.rng.below(2) == 0;
        if separates {
            (request.separates_jobs, request.batch, request.partitions) = (true, Some(4), Some(4));
        }
        let Some(node) = self.leader().await else { return };
        let Some(consumed) = self.pop_on(&node, request).await else { return };
        let mut claims = Vec::new();
        for held in held_of(&consumed) {
            if separates && PartitionName::new(&held.name).looks_like_line() {
                if held.messages.len() > 1 {
                    self.judge().count("separate jobs");
                }
                let alone = |job| Held { messages: vec![job], name: held.name.clone(), ..held };
                claims.extend(held.messages.iter().cloned().map(alone));
            } else {
                claims.push(held);
            }
        }
        for held in claims {
            for (_, id) in &held.messages {
                self.require(!ledger.completed.contains(id), "N1 a completed job is delivered", id);
            }
            let state = node.state.read();
            let group = state.queue(Tenant::DEFAULT, QUEUE).and_then(|queue| queue.group(GROUP));
            let spans =
                group.and_then(|group| state.progress().spans(held.partition, group.number));
            if spans.is_some_and(|spans| spans.count() > 1) {
                self.judge().count("jobs beside open ones");
            }
            if spans.is_some_and(|it| it.open().any(|it| it.1.retry_state().trial.is_some())) {
                self.judge().count("jobs beside trials");
            }
            ledger.held.push(held);
        }
    }

    /// Completes any one lease, or fails one of its jobs and completes those before that.
    async fn settle_jobs(&mut self, ledger: &mut Ledger) {
        let mut index = |count: usize| usize::try_from(self.rng.below(count as u64)).unwrap_or(0);
        let held = ledger.held.swap_remove(index(ledger.held.len()));
        ledger.outage = ledger.outage.map(|left| left.saturating_sub(1));
        let is_outage = ledger.outage > Some(0);
        let done = match held.messages.len() {
            all if self.world.is_over() => all,
            _ if is_outage => 0,
            all if index(4) == 0 => index(all),
            all => all,
        };
        let mut items = ack_items(&held, done + 1);
        if let Some(failed) = items.get_mut(done) {
            failed.status = AckStatus::Failed;
            failed.delay_ms = is_outage.then_some(OUTAGE_DELAY_MS);
        }
        let results = self.ack(GROUP, items).await.unwrap_or_default();
        for (at, (_, id)) in held.messages.into_iter().enumerate().take(done) {
            // A refused completion leaves its job open.
            if !matches!(results.get(at), Some(Err(_))) {
                ledger.open.remove(&id);
            }
            ledger.completed.extend(matches!(results.get(at), Some(Ok(_))).then_some(id));
        }
    }
}
