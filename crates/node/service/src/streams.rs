//! Queries of stream processors, and their cycles.

use std::time::Duration;

use queen_api::{
    CallError, CycleAnswer, Pushes, QueryCycle, Registered, Registration, RequestId, StateOp,
};
use queen_cycle::{
    Command, Missing, PartAnswer, Purpose, RegisterCommand, StreamCycle, TransactionOutcome,
};
use queen_model::Refusal;
use queen_planner_ingest::limits::check_names;
use queen_record::ids::{Micros, Tenant};
use queen_state::QUERY_KEY_BYTES_MAX;

use crate::handed::{Handed, push_answer};
use crate::room::RoomCheck;
use crate::{Node, Service};

#[expect(clippy::missing_errors_doc, reason = "as `Api`")]
impl<N: Node> Service<N> {
    /// Registers the query of a stream processor.
    pub async fn register_query(
        &self,
        tenant: Tenant,
        registration: Registration,
        deadline: Duration,
    ) -> Result<Registered, CallError> {
        self.check_growth(Some(0))?;
        for queue in registration.sink.iter().chain([&registration.source]) {
            check_names(queue, "")?;
        }
        let command = |reply| Command::Register(RegisterCommand { tenant, registration, reply });
        self.call(deadline, command).await
    }

    /// Commits a cycle. A flush has its group, and may have the time of its read.
    pub async fn commit_cycle(
        &self,
        tenant: Tenant,
        (cycle, flush_group, flush_read_at): (QueryCycle, Option<String>, Option<Micros>),
        pushes: Pushes<'_>,
        request: RequestId,
        deadline: Duration,
    ) -> Result<CycleAnswer, CallError> {
        let request = self.shared_request(request);
        let mut room = RoomCheck::new(cycle.settle.is_some());
        for op in &cycle.ops {
            if let StateOp::Put { value, .. } = op {
                room.add_row(value.len());
            }
        }
        for StateOp::Put { key, .. } | StateOp::Delete { key } in &cycle.ops {
            if key.len() > QUERY_KEY_BYTES_MAX {
                let (bytes, max) = (key.len(), QUERY_KEY_BYTES_MAX);
                return Err(Refusal::NameTooLong { bytes, max }.into());
            }
        }
        let sealing = self.sealing().derived_from(std::iter::once(cycle.partition));
        let (mut transaction, Handed { minted, places, .. }, _admission) =
            self.prepare_transaction(tenant, pushes, room, sealing).await?;
        self.check_topics(tenant, &transaction.parts, &[])?;
        let outcome = self.call(deadline, |reply| {
            let stream = StreamCycle { cycle, flush_group, flush_read_at };
            transaction.purpose = Purpose::Stream(Box::new(stream));
            transaction.identity = request.into();
            Command::Transaction(Box::new(transaction), reply)
        });
        Ok(match outcome.await? {
            TransactionOutcome::Committed { parts, cycle: Some(done), .. } => {
                let parts: Vec<PartAnswer> = parts.into_iter().map(Ok).collect();
                let answer = |place: &(u32, u32)| push_answer(*place, &minted, &parts);
                CycleAnswer::Committed { done: *done, pushes: places.iter().map(answer).collect() }
            }
            TransactionOutcome::NotThere(Missing::Query) => CycleAnswer::NoQuery,
            TransactionOutcome::NotThere(Missing::Partition) => CycleAnswer::NoPartition,
            TransactionOutcome::RolledBack(rollback)
            | TransactionOutcome::Duplicate(rollback, _) => CycleAnswer::RolledBack(rollback),
            TransactionOutcome::Committed { cycle: None, .. }
            | TransactionOutcome::KeyRefused(_)
            | TransactionOutcome::LetterGone => unreachable!("a cycle goes with it, and no more"),
        })
    }
}
