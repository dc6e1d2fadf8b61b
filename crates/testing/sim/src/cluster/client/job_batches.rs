//! A producer of batches of jobs, which repeats every call until it has a response, and their worker.
//!
//! The ID of a part says what the worker does with it, so its ending is known beforehand.
//!
//! - F1: each part, each finishing job and each failure job is stored once.
//! - F2: a finishing job gets the counts of its parts' first endings.
//! - F3: in the end every batch has finished, and every dead letter has had its failure job.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use queen_broker::api::prelude::*;
use queen_broker::api::subjects::Jobs as _;
use queen_broker::api::{
    Ack, AckStatus, ClaimedMessages, GroupAck, NewBatch, NewJob, PushStatus, Pushes, Transaction,
    TransactionAnswer, batch_id,
};
use queen_model::{
    Batch, BatchCounts, BatchEnd, BatchResult, Features, OptionChanges, Priority, Sealer,
};
use queen_record::ids::{Offset, PartitionId, Tenant, Uuid};
use queen_sim_node::jobs::{BuiltJob, FAILURE, GROUP, HeaderTerms};
use tokio::time::{Instant, sleep};

use super::calls::new_request;
use super::control::{DRAIN_WITHIN, is_drained};
use super::{CALL_MAX, Client, leased_pop, text};

pub(crate) const QUEUE: &str = "batched";
const PART: &str = "part";
const FINISH: &str = "finish";
/// The batches of one client.
const BATCHES: usize = 4;
/// What the worker does with a part whose ID ends so. The last two fail.
const FATES: [&str; 6] = ["completes", "is retried", "is abandoned", "adds", "fails", "expires"];
/// The end of the ID of a part that another has added.
const ADDED: &str = "completes later";

struct Planned {
    name: String,
    parts: Vec<String>,
    /// Known once the batch is open.
    message_id: Option<Uuid>,
    is_sealed: bool,
    may_be_cancelled: bool,
    result: Option<BatchResult>,
}

#[derive(Default)]
struct Ledger {
    batches: Vec<Planned>,
    /// Where the jobs that were delivered are stored, by kind and ID.
    places: BTreeMap<(String, String), (PartitionId, Offset)>,
}

fn id_of(batch: &str) -> Uuid {
    batch_id(QUEUE, FINISH, None, batch)
}

fn fails(part: &str) -> bool {
    part.ends_with("fails") || part.ends_with("expires")
}

/// The payload of a part is the name of its batch.
fn part(batch: &str, id: &str, is_from_part: bool, features: Features) -> Result<BuiltJob, String> {
    let mut job = NewJob { queue: QUEUE, kind: PART, id, ..NewJob::default() };
    if id.ends_with("fails") {
        job.priority = Priority::High;
    } else if id.len().is_multiple_of(2) {
        job.partition = Some("ordered");
    }
    let expiry_ms = id.ends_with("expires").then_some(1);
    let part_of = Some((id_of(batch), is_from_part));
    BuiltJob::new(
        job,
        &HeaderTerms { has_failure_job: true, expiry_ms, part_of, ..HeaderTerms::default() },
        batch.to_owned(),
        features,
    )
}

impl Planned {
    /// The first call opens the batch with half of its parts. The second sends all, and seals it.
    fn next_call(&self, features: Features) -> Result<Vec<BuiltJob>, String> {
        let job = NewJob { queue: QUEUE, kind: FINISH, id: &self.name, ..NewJob::default() };
        let finishes = Some(NewBatch {
            id: id_of(&self.name),
            key: None,
            other_partitions: Vec::new(),
            deadline_us: Batch::DEADLINE_S * 1_000_000,
            sealed_by: self.message_id.map(|_| Sealer::Unnamed),
            message_id: self.message_id,
        });
        let finishing = BuiltJob::new(
            job,
            &HeaderTerms { finishes, ..HeaderTerms::default() },
            self.name.clone(),
            features,
        );
        let count = self.parts.len() / if self.message_id.is_some() { 1 } else { 2 };
        let parts = self.parts.iter().take(count).map(|id| part(&self.name, id, false, features));
        [finishing].into_iter().chain(parts).collect()
    }

    fn is_right(&self, BatchResult { reason, counts }: BatchResult) -> bool {
        let count = |has: fn(&str) -> bool| self.parts.iter().filter(|id| has(id)).count() as u64;
        let (listed, failed) = (self.parts.len() as u64, count(fails));
        let total = listed + count(|id| id.ends_with("adds"));
        let all = BatchCounts { total, completed: total - failed, failed, cancelled: 0 };
        match reason {
            BatchEnd::Done => counts == all,
            BatchEnd::Cancelled => {
                self.may_be_cancelled
                    && (listed..=total).contains(&counts.total)
                    && counts.completed + counts.failed + counts.cancelled == counts.total
                    && counts.completed <= all.completed
                    && counts.failed <= failed
            }
            BatchEnd::Deadline => false,
        }
    }
}

impl Client {
    /// Works until the run has ended and every batch has finished.
    pub(crate) async fn run_batches(mut self) {
        let options = OptionChanges::default().retry_limit(1000).retry_delay(50);
        while !self.configure(QUEUE, options.clone().unordered_spread(true)).await {
            if self.world.is_over() {
                return;
            }
            sleep(Duration::from_millis(200)).await;
        }
        let (mut ledger, mut ended) = (Ledger::default(), None);
        loop {
            if let Err(error) = self.batch_step(&mut ledger).await {
                return self.judge().violated(format!("the client of batches: {error}"));
            }
            if self.world.is_over() {
                if self.are_batches_done(&ledger).await {
                    return;
                }
                let limit = DRAIN_WITHIN + self.world.clocks_apart();
                if ended.get_or_insert_with(Instant::now).elapsed() > limit {
                    return self.require(false, "F3 a batch or a failure job is missing", QUEUE);
                }
            }
            sleep(Duration::from_millis(50 + self.rng.below(400))).await;
        }
    }

    async fn batch_step(&mut self, ledger: &mut Ledger) -> Result<(), String> {
        let has_room = !self.world.is_over() && ledger.batches.len() < BATCHES;
        match ledger.batches.last_mut() {
            Some(last) if !last.is_sealed => self.fill_batch(last).await?,
            _ if has_room && self.rng.below(4) == 0 => ledger.batches.push(self.plan_batch()),
            _ => {}
        }
        let hurries = self.world.is_over();
        let Some(node) = self.leader().await else { return Ok(()) };
        let mut request = leased_pop(QUEUE, GROUP, 4, 4);
        (request.per_partition, request.shares_partitions) = (Some(1), true);
        let Some(popped) = self.pop_on(&node, request).await else { return Ok(()) };
        for claim in &popped.claims {
            self.run_job(ledger, claim, popped.lease, hurries).await?;
        }
        Ok(())
    }

    fn plan_batch(&mut self) -> Planned {
        let name = format!("batch {:x}", self.rng.draw());
        let parts = (0..self.rng.below(7))
            .map(|at| format!("{name} {at} {}", self.rng.pick(&FATES).unwrap_or(&ADDED)))
            .collect();
        let may_be_cancelled = self.rng.below(4) == 0;
        Planned { name, parts, message_id: None, is_sealed: false, may_be_cancelled, result: None }
    }

    /// `build` gets the features of the node that takes the jobs.
    async fn commit_jobs(
        &self,
        build: impl FnOnce(Features) -> Result<Vec<BuiltJob>, String>,
        ack: Option<Ack>,
    ) -> Result<Option<TransactionAnswer>, String> {
        let Some(node) = self.leader().await else { return Ok(None) };
        let jobs = build(node.api.job_queue(Tenant::DEFAULT, QUEUE).features)?;
        let messages: Vec<_> = jobs.iter().map(BuiltJob::message).collect();
        let mut request =
            Transaction::new(Tenant::DEFAULT, Pushes::Items(&messages), new_request(&node));
        request.acks.extend(ack.map(|ack| GroupAck::new(GROUP.to_owned(), ack)));
        Ok(self.wait(&node, "a commit of jobs", node.api.transaction(request, CALL_MAX)).await)
    }

    async fn fill_batch(&self, batch: &mut Planned) -> Result<(), String> {
        let answer = self.commit_jobs(|features| batch.next_call(features), None).await?;
        let Some(answer) = answer else { return Ok(()) };
        let TransactionAnswer::Committed { pushes, .. } = &answer else {
            return Err(format!("a call on {} gave {answer:?}", batch.name));
        };
        let Some(PushStatus::Timer(own)) = pushes.first().map(|it| &it.status) else {
            return Err(format!("the finishing job of {} gave {answer:?}", batch.name));
        };
        batch.is_sealed = batch.message_id.replace(own.id).is_some();
        if batch.is_sealed && batch.may_be_cancelled {
            let named = Batch { id: id_of(&batch.name), message_id: own.id, ..Batch::default() };
            self.call("a cancel", |api| async move { api.cancel_batch(&named, CALL_MAX).await })
                .await;
        }
        Ok(())
    }

    async fn run_job(
        &self,
        ledger: &mut Ledger,
        claim: &ClaimedMessages,
        lease: Option<Uuid>,
        hurries: bool,
    ) -> Result<(), String> {
        let [message] = &*claim.messages else { return Err("a claim is not one job".to_owned()) };
        let (id, batch) = (text(&message.transaction_id), text(&message.data));
        let job = message.headers.job();
        let kind = job.kind().unwrap_or_default();
        let place = (claim.partition_id, message.offset);
        let earlier = ledger.places.insert((kind.to_owned(), id.clone()), place);
        self.require(earlier.is_none_or(|it| it == place), "F1 a job is stored twice", &id);
        let lease = lease.map(|lease| lease.to_string());
        let mut ack = Ack::new(id.clone(), Some(place.0), lease, AckStatus::Completed);
        let is_first = earlier.is_none() && !hurries;
        match kind {
            FAILURE => self.require(fails(&id), "F1 a failure job follows no failure", &id),
            FINISH => self.note_result(ledger, &id, job.result()),
            _ if fails(&id) => ack.status = AckStatus::DeadLetter,
            _ if is_first && id.ends_with("is retried") => ack.status = AckStatus::Failed,
            _ if is_first && id.ends_with("is abandoned") => return Ok(()),
            _ if id.ends_with("adds") => {
                // If the commit is rolled back, the part is delivered again.
                let added = format!("{id} {ADDED}");
                let build = |features| Ok(vec![part(&batch, &added, true, features)?]);
                self.commit_jobs(build, Some(ack)).await?;
                return Ok(());
            }
            _ => {}
        }
        self.ack(GROUP, vec![ack]).await;
        Ok(())
    }

    fn note_result(&self, ledger: &mut Ledger, name: &str, result: Option<BatchResult>) {
        // After a failover, the batch can be that of an earlier client.
        let Some(batch) = ledger.batches.iter_mut().find(|it| it.name == name) else { return };
        batch.result = result;
        let is_right = batch.result.is_some_and(|result| batch.is_right(result));
        self.require(is_right, "F2 wrong counts", &format!("{result:?} for {:?}", batch.parts));
        self.judge().count("batches finished");
    }

    async fn are_batches_done(&self, ledger: &Ledger) -> bool {
        if ledger.batches.iter().any(|batch| batch.result.is_none()) {
            return false;
        }
        let Some(letters) = self.dead_letters(QUEUE).await else { return false };
        let dead: BTreeSet<_> = letters.iter().map(|letter| &letter.transaction_id).collect();
        self.require(dead.len() == letters.len(), "F1 a part has two dead letters", QUEUE);
        let followed = ledger.places.keys().filter(|(kind, _)| kind == FAILURE).map(|(_, id)| id);
        let is_done = dead.iter().copied().eq(followed)
            && self.on_leader(|state| is_drained(state, QUEUE, GROUP)) == Some(true);
        if is_done && !dead.is_empty() {
            self.judge().count("failure jobs compared");
        }
        is_done
    }
}
