//! Checks and prepares a transaction before it reaches the core thread.

use std::time::Duration;

use queen_api::{
    Admission, CallError, JobNote, KvResult, NoteKind, Transaction, TransactionAnswer,
};
use queen_cycle::{
    Command, Identity, KafkaCommit, PartAnswer, PreparedTransaction, Purpose, TransactionOutcome,
};
use queen_record::ids::Tenant;
use queen_views_jobs::open_results;

use crate::handed::{Handed, push_answer};
use crate::prepare::sealed;
use crate::results::has_results;
use crate::room::RoomCheck;
use crate::{Node, Service, timers};

/// What turns the outcome of a transaction into its result. Keep it until that has arrived.
pub struct CommitContext {
    handed: Handed,
    has_results: bool,
    /// The room that its links take.
    _admission: Admission,
}

#[expect(clippy::missing_errors_doc, reason = "as `Api`")]
impl<N: Node> Service<N> {
    /// Commits a transaction.
    pub async fn transaction(
        &self,
        request: Transaction<'_>,
        deadline: Duration,
    ) -> Result<TransactionAnswer, CallError> {
        let (transaction, context) = self.prepare_commit(request).await?;
        let outcome = self.call(deadline, |reply| Command::Transaction(transaction, reply)).await?;
        self.finish_commit(&context, outcome)
    }

    /// Checks a transaction, and prepares it for the core thread.
    pub async fn prepare_commit(
        &self,
        request: Transaction<'_>,
    ) -> Result<(Box<PreparedTransaction>, CommitContext), CallError> {
        let Transaction {
            tenant,
            acks,
            pushes,
            positions,
            mut kv,
            mut job,
            mut timers,
            request,
            step,
            member,
            idempotency_key,
            positions_may_pass_end,
            ..
        } = request;
        self.throttle_failures(&acks, |ack| ack.item.status).await;
        let request = self.shared_request(request);
        let has_results = has_results(&kv);
        if has_results {
            self.tie_results(tenant, &mut kv, acks.iter().filter_map(|it| it.item.partition_id))?;
        }
        let is_checkpoint = job.as_ref().is_some_and(|note| note.kind == NoteKind::Checkpoint);
        let mut room = RoomCheck::new(!acks.is_empty() || is_checkpoint);
        if let Some(note) = &mut job {
            self.seal_note(tenant, note)?;
            room.add_note(note.value.len());
        }
        for op in &kv {
            room.add_key(op);
        }
        let notes = positions
            .iter()
            .filter_map(|set| set.note.as_ref().map(String::len))
            .filter(|bytes| *bytes > 0);
        for bytes in notes.chain(timers.iter().filter_map(timers::value_bytes)) {
            room.add_row(bytes);
        }
        let sealing =
            self.sealing().derived_from(acks.iter().filter_map(|it| it.item.partition_id));
        let sealing = sealing.derived(job.as_ref().is_some_and(|note| note.is_encrypted));
        timers::prepare(tenant, &mut timers, sealing)?;
        let (mut transaction, handed, admission) =
            self.prepare_transaction(tenant, pushes, room, sealing).await?;
        self.check_topics(tenant, &transaction.parts, &timers)?;
        self.complete_jobs(&mut transaction.parts)?;
        (transaction.acks, transaction.positions) = (acks, positions);
        (transaction.kv, transaction.timers, transaction.member) = (kv, timers, member);
        let identity = match idempotency_key {
            Some(key) => Identity::Key { key, bytes_max: self.settings.idempotency_bytes_max },
            None => request.into(),
        };
        transaction.identify(identity, &handed.places);
        let is_kafka = step.is_some() || positions_may_pass_end;
        transaction.purpose = match (job, is_kafka) {
            (None, false) => Purpose::Plain,
            (Some(note), false) => Purpose::Note(note),
            (None, true) => Purpose::Kafka(KafkaCommit { step, positions_may_pass_end }),
            (Some(_), true) => unreachable!("the Kafka protocol has no notes of jobs"),
        };
        Ok((Box::new(transaction), CommitContext { handed, has_results, _admission: admission }))
    }

    /// The result of a transaction that the core thread has decided.
    pub fn finish_commit(
        &self,
        context: &CommitContext,
        mut outcome: TransactionOutcome,
    ) -> Result<TransactionAnswer, CallError> {
        let CommitContext { handed: Handed { minted, places, .. }, has_results, .. } = context;
        match &mut outcome {
            TransactionOutcome::Committed { kv, .. } if *has_results => {
                open_results(&self.data.views, kv.iter_mut().flat_map(KvResult::values_mut))?;
            }
            TransactionOutcome::KeyRefused(refused) if *has_results => {
                open_results(&self.data.views, &mut refused.value)?;
            }
            _ => {}
        }
        Ok(match outcome {
            TransactionOutcome::Committed { acks, parts, kv, timers, .. } => {
                let parts: Vec<PartAnswer> = parts.into_iter().map(Ok).collect();
                let answer = |place: &(u32, u32)| push_answer(*place, minted, &parts);
                let pushes = places.iter().map(answer).collect();
                TransactionAnswer::Committed { acks, pushes, kv, timers }
            }
            TransactionOutcome::KeyRefused(refused) => TransactionAnswer::KeyRefused(refused),
            TransactionOutcome::RolledBack(rollback)
            | TransactionOutcome::Duplicate(rollback, _) => TransactionAnswer::RolledBack(rollback),
            TransactionOutcome::LetterGone | TransactionOutcome::NotThere(_) => {
                unreachable!("no dead letter and no cycle goes with it")
            }
        })
    }

    fn seal_note(&self, tenant: Tenant, note: &mut JobNote) -> Result<(), CallError> {
        let queue = &note.place.queue;
        let stored = sealed(self.sealing().of(tenant, queue), queue, &note.value)?;
        if stored.encrypted {
            (note.value, note.is_encrypted) = (stored.data.into_owned().into(), true);
        }
        Ok(())
    }
}
