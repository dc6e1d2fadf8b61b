//! Timers that are never due in the run, and what queries keep: rows that only the digests tell of.

use bytes::Bytes;
use queen_broker::api::{
    QueryCycle, Registered, Registration, StateOp, TimerAction, TimerChange, TimerOp,
};
use queen_broker::cycle::{
    Command, PreparedTransaction, Purpose, RegisterCommand, TimerChanges, TransactionOutcome,
};
use queen_record::ids::{PartitionId, Tenant, Uuid};
use queen_state::State;

use super::Script;
use crate::calls::{message, timer};
use crate::node::SimNode;

fn set(queue: &str, key: &str, payload: &[u8]) -> TimerChange {
    timer(key, 86_400_000_000, message(queue, "p0", &format!("later-{key}"), payload))
}

impl Script {
    /// Timers are set, moved and taken back; a query is registered, keeps things, and begins anew, also in a checkpoint's way.
    pub(super) fn later(node: &mut SimNode) -> Result<(), String> {
        let cancel =
            |key| TimerOp { action: TimerAction::Cancel, ..set("orders", key, b"").op }.into();
        let calls = [
            vec![
                set("orders", "a", b"1"),
                set("orders", "b", b"{\"n\":2}"),
                set("none", "a", b"3"),
            ],
            vec![set("orders", "a", b"[4]"), cancel("b")],
        ];
        for ops in calls {
            let (tenant, request) = (Tenant::DEFAULT, None);
            node.ask(|reply| Command::Timers(TimerChanges::new(tenant, ops, request), reply))?;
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
        let tenant = Tenant::DEFAULT;
        match node
            .ask(|reply| Command::Register(RegisterCommand { tenant, registration, reply }))?
        {
            Registered::Fresh(id) | Registered::Reset(id) => Ok(id),
            other => Err(format!("a registration came to {other:?}")),
        }
    }

    fn keep(
        node: &mut SimNode,
        (query, partition): (Uuid, PartitionId),
        ops: Vec<StateOp>,
    ) -> Result<(), String> {
        let cycle = QueryCycle { query, partition, settle: None, ops };
        let mut transaction = PreparedTransaction::new(Tenant::DEFAULT, Vec::new());
        transaction.purpose = Purpose::Stream(Box::new(cycle.into()));
        match node.ask(|reply| Command::Transaction(Box::new(transaction), reply))? {
            TransactionOutcome::Committed { .. } => Ok(()),
            other => Err(format!("a cycle came to {other:?}")),
        }
    }
}
