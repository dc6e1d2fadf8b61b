//! Enqueues jobs. They are pushes whose items have terms, and only the leader prepares them.

use std::time::Duration;

use queen_api::{CallError, JobQueue, NewJob, NewMessage, PushAnswer, Pushes, RequestId};
use queen_cycle::{BatchCommand, Command, awaits_jobs_preset};
use queen_model::{Batch, DeliveryLimits, Features, OWN_TIMER_PREFIX, PartitionName, Refusal};
use queen_planner_ingest::push::{PushPart, lines_named};
use queen_record::ids::{Tenant, UUID_TEXT_LEN};
use queen_state::internal::{LimitKey, LimitTable};
use queen_state::{Queue, State};
use tokio::time::Instant;

use crate::handed::{Handed, hand_over, push_answers};
use crate::timers::check_key_length;
use crate::{Node, Service};

/// The length of the timer key of a finishing job.
const OWN_KEY_BYTES: usize = 1 + UUID_TEXT_LEN;

/// The limits of a queue, without those of single keys.
fn limits_of(state: &State, queue: &Queue) -> Option<DeliveryLimits> {
    let row = state.value::<LimitTable>(LimitKey::new(queue.id, ""))?;
    Some(LimitTable::limits_in(row, [].into_iter()).1)
}

#[expect(clippy::missing_errors_doc, reason = "as `Api`")]
impl<N: Node> Service<N> {
    /// What an enqueue needs to know about a queue.
    pub fn job_queue(&self, tenant: Tenant, name: &str) -> JobQueue {
        let state = self.data.state.read();
        let features = state.features();
        let Some(queue) = state.queue(tenant, name) else {
            return JobQueue { awaits_preset: true, separator: None, features };
        };
        let limits = limits_of(&state, queue);
        JobQueue {
            awaits_preset: awaits_jobs_preset(
                &state,
                (tenant, name),
                &queue.options,
                limits.as_ref(),
            ),
            separator: limits.and_then(|limits| limits.separator),
            // Compaction relies on order, so such a queue has no lines.
            features: if queue.options.cleanup.compaction { Features::default() } else { features },
        }
    }

    /// See [`queen_api::Jobs::replace_lines`].
    pub fn replace_lines(&self, tenant: Tenant, jobs: &mut [NewJob<'_>]) {
        for job in jobs {
            let Some(name) = job.partition.filter(|it| PartitionName::new(it).looks_like_line())
            else {
                continue;
            };
            let state = self.data.state.read();
            let own = state.queue(tenant, job.queue).and_then(|it| state.partition_named(it, name));
            // The application has chosen the same name, and relies on the order of its messages.
            if own.and_then(|id| state.partition(id)).is_some_and(|row| !row.is_line()) {
                continue;
            }
            if let Some((queue, _)) = lines_named(&state, tenant, name).next() {
                let separator = limits_of(&state, queue).and_then(|limits| limits.separator);
                let key = name.split_once(separator.as_deref().unwrap_or("/")).map(|(key, _)| key);
                let has_customer = PartitionName::new(name).prefix_of_line() != Some("");
                (job.key, job.partition) = (job.key.or(key.filter(|_| has_customer)), None);
            }
        }
    }

    /// Stores jobs.
    pub async fn enqueue(
        &self,
        tenant: Tenant,
        jobs: &[NewMessage<'_>],
        request: RequestId,
        deadline: Duration,
    ) -> Result<Vec<PushAnswer>, CallError> {
        let (batch, came) = (Pushes::Items(jobs), Instant::now());
        if let Some(before) = request.asked_before {
            Box::pin(self.await_safe_repeat(tenant, batch, (before, came), came + deadline))
                .await?;
        }
        let Handed { mut parts, minted, places } = hand_over(self.prepare(tenant, batch)?);
        self.check_topics(tenant, &parts, &[])?;
        self.complete_jobs(&mut parts)?;
        let pushed = self.call(deadline, |reply| Command::Push(parts, reply)).await?;
        Ok(push_answers(&places, &minted, &pushed))
    }

    /// Seals a batch, and begins to cancel its pending parts.
    pub async fn cancel_batch(&self, batch: &Batch, deadline: Duration) -> Result<(), CallError> {
        let command = BatchCommand::Cancel(batch.tenant, batch.id, batch.message_id);
        self.call(deadline, |reply| Command::Batches(command, reply)).await
    }

    /// Checks the keys of the jobs' timers, and adds what depends on the node to their calls.
    pub(crate) fn complete_jobs(&self, parts: &mut [PushPart]) -> Result<(), Refusal> {
        for PushPart { queue, jobs, .. } in parts {
            for job in jobs.iter_mut().flatten() {
                if job.batch.is_some() {
                    check_key_length(queue, OWN_KEY_BYTES)?;
                }
                if let Some(timer) = &job.timer {
                    if timer.key.starts_with(OWN_TIMER_PREFIX) {
                        return Err(Refusal::BadRequest(
                            "a name must not start with a NUL character".to_owned(),
                        ));
                    }
                    check_key_length(queue, timer.second_key.as_ref().unwrap_or(&timer.key).len())?;
                }
                // Nothing forwards a request to a single node.
                job.call.take_if(|call| call.is_internal && !self.settings.is_member);
                if let Some(call) = &mut job.call {
                    call.bytes_max = self.settings.idempotency_bytes_max;
                }
            }
        }
        Ok(())
    }
}
