//! Timers that are never due in the run, and what queries keep: rows that only the digests tell of.

use bytes::Bytes;
use queen_broker::api::{QueryCycle, Registered, Registration, StateOp, TimerAction, TimerOp};
use queen_broker::cycle::{
    Command, PreparedTransaction, RegisterCommand, TimersCommand, TransactionOutcome,
};
use queen_record::ids::{PartitionId, Tenant, Uuid};
use queen_state::State;
use tokio::sync::oneshot::{Receiver, channel};

use super::Script;
use crate::node::SimNode;

type Answered<T> = Receiver<Result<T, queen_broker::api::CallError>>;

/// The answer to what was settled.
fn answer<T>(mut answered: Answered<T>) -> Result<T, String> {
    match answered.try_recv() {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(error)) => Err(error.to_string()),
        Err(error) => Err(format!("no answer: {error}")),
    }
}

fn set(queue: &str, key: &str, payload: &'static [u8]) -> TimerOp {
    let action = TimerAction::Set {
        delay_us: 86_400_000_000,
        partition: "p0".to_owned(),
        payload: Bytes::from_static(payload),
        encrypted: false,
        is_raw: false,
        transaction_id: format!("later-{key}"),
        producer_sub: None,
    };
    TimerOp { queue: queue.to_owned(), key: key.to_owned(), action }
}

impl Script {
    /// Timers are set, moved and taken back; a query is registered, keeps things, and begins anew, also in a checkpoint's way.
    pub(super) fn later(node: &mut SimNode) -> Result<(), String> {
        let cancel = |key: &str| TimerOp {
            queue: "orders".to_owned(),
            key: key.to_owned(),
            action: TimerAction::Cancel,
        };
        let calls = [
            vec![
                set("orders", "a", b"1"),
                set("orders", "b", b"{\"n\":2}"),
                set("none", "a", b"3"),
            ],
            vec![set("orders", "a", b"[4]"), cancel("b")],
        ];
        for ops in calls {
            let (tenant, request, (reply, done)) = (Tenant::DEFAULT, None, channel());
            node.send(Command::Timers(TimersCommand { tenant, ops, request, reply }));
            node.settle()?;
            answer(done)?;
        }
        let partition = node.with_state(|state: &State| {
            let queue = state.queue(Tenant::DEFAULT, "orders")?;
            state.partition_named(queue, "p0").or_else(|| state.partition_named(queue, "p1"))
        });
        let partition = partition.ok_or("the queue has no partition")?;
        let query = Self::register(node, "1", false)?;
        let put = |key: &str, value: &'static [u8]| StateOp::Put {
            key: key.to_owned(),
            value: Bytes::from_static(value),
        };
        let delete = |key: &str| StateOp::Delete { key: key.to_owned() };
        Self::keep(
            node,
            (query, partition),
            vec![put("x", b"1"), put("y", b"{}"), put("z", b"0")],
        )?;
        Self::keep(node, (query, partition), vec![put("x", b"2"), delete("z")])?;
        node.begin_checkpoint();
        Self::register(node, "2", true)?;
        Self::keep(node, (query, partition), vec![put("x", b"3")])?;
        node.write_checkpoint()?;
        let left =
            node.with_state(|state: &State| (state.query_state_totals().rows, state.has_garbage()));
        if left != (1, false) {
            return Err(format!("a query that began anew has {left:?}"));
        }
        Ok(())
    }

    fn register(node: &mut SimNode, hash: &str, reset: bool) -> Result<Uuid, String> {
        let registration = Registration {
            name: "totals".to_owned(),
            source: "orders".to_owned(),
            sink: None,
            config_hash: hash.to_owned(),
            reset,
        };
        let (tenant, (reply, done)) = (Tenant::DEFAULT, channel());
        node.send(Command::Register(RegisterCommand { tenant, registration, reply }));
        node.settle()?;
        match answer(done)? {
            Registered::Fresh(id) | Registered::Reset(id) => Ok(id),
            other => Err(format!("a registration came to {other:?}")),
        }
    }

    fn keep(
        node: &mut SimNode,
        (query, partition): (Uuid, PartitionId),
        ops: Vec<StateOp>,
    ) -> Result<(), String> {
        let (reply, done) = channel();
        let cycle = Some(QueryCycle { query, partition, settle: None, ops });
        let mut transaction = PreparedTransaction::new(Tenant::DEFAULT, Vec::new());
        transaction.cycle = cycle;
        node.send(Command::Commit(Box::new(transaction), reply));
        node.settle()?;
        match answer(done)? {
            TransactionOutcome::Committed { .. } => Ok(()),
            other => Err(format!("a cycle came to {other:?}")),
        }
    }
}
