//! Checks and prepares a transaction before it reaches the core thread.

use std::time::Duration;

use queen_api::{CallError, Transaction, TransactionAnswer};
use queen_cycle::{Command, PartAnswer, TransactionOutcome};

use crate::handed::{Handed, push_answer};
use crate::room::RoomCheck;
use crate::{Node, Service, timers};

#[expect(clippy::missing_errors_doc, reason = "as `Api`")]
impl<N: Node> Service<N> {
    /// Commits a transaction.
    pub async fn transaction(
        &self,
        request: Transaction<'_>,
        deadline: Duration,
    ) -> Result<TransactionAnswer, CallError> {
        let idempotency =
            request.idempotency_key.map(|key| (key, self.settings.idempotency_bytes_max));
        let positions_may_pass_end = request.positions_may_pass_end;
        let Transaction {
            tenant,
            acks,
            pushes,
            positions,
            kv,
            mut timers,
            request,
            step,
            member,
            ..
        } = request;
        self.throttle_failures(&acks, |ack| ack.item.status).await;
        let request = self.shared_request(request);
        let mut room = RoomCheck::new(!acks.is_empty());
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
        timers::prepare(tenant, &mut timers, sealing)?;
        let (mut transaction, Handed { minted, places, .. }, _admission) =
            self.prepare_transaction(tenant, pushes, room, sealing).await?;
        self.check_topics(tenant, &transaction.parts, &timers)?;
        (transaction.acks, transaction.positions) = (acks, positions);
        (transaction.kv, transaction.timers, transaction.request) = (kv, timers, request);
        (transaction.idempotency, transaction.step) = (idempotency, step);
        (transaction.positions_may_pass_end, transaction.member) = (positions_may_pass_end, member);
        let command = |reply| Command::Transaction(Box::new(transaction), reply);
        let outcome = self.call(deadline, command).await?;
        Ok(match outcome {
            TransactionOutcome::Committed { acks, parts, kv, timers, .. } => {
                let parts: Vec<PartAnswer> = parts.into_iter().map(Ok).collect();
                let answer = |place: &(u32, u32)| push_answer(*place, &minted, &parts);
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
}
