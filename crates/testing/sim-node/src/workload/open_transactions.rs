//! Transactions that stay open across a checkpoint, and then commit, abort or time out.

use std::time::Duration;

use queen_broker::api::TransactionStep;
use queen_model::OpenTransactionId;
use queen_record::ids::Tenant;
use queen_state::State;

use super::Script;
use crate::client::Item;
use crate::node::SimNode;

const QUEUE: &str = "open";

impl Script {
    /// Three transactions interleave their messages. The digests show whether a recovered node has them as they were.
    pub(super) fn open_transactions(&mut self, node: &mut SimNode) -> Result<(), String> {
        for (id, seconds) in [(1, 3600), (2, 3600), (3, 1)] {
            let begin =
                TransactionStep::Begin(format!("producer {id}"), Duration::from_secs(seconds));
            self.step(node, id, begin, Vec::new())?;
        }
        for id in [1, 2, 3, 1] {
            let items = vec![self.item(QUEUE, 40), self.item(QUEUE, 20)];
            self.step(node, id, TransactionStep::Add, items)?;
        }
        node.begin_checkpoint();
        self.step(node, 2, TransactionStep::Abort, Vec::new())?;
        node.write_checkpoint()?;
        node.advance_us(1_000_000);
        self.step(node, 1, TransactionStep::Commit, Vec::new())?;
        let left = node.with_state(|state: &State| {
            let partitions = state
                .queue(Tenant::DEFAULT, QUEUE)
                .into_iter()
                .flat_map(queen_state::Queue::partitions);
            let counts = partitions
                .filter_map(|id| Some(state.removals().message_count(id, state.partition(id)?)));
            (state.open_transactions().len(), counts.sum::<u64>())
        });
        if left != (0, 4) {
            return Err(format!("the open transactions and the messages left are {left:?}"));
        }
        Ok(())
    }

    fn step(
        &mut self,
        node: &mut SimNode,
        id: u64,
        step: TransactionStep,
        items: Vec<Item>,
    ) -> Result<(), String> {
        self.client.step = Some((OpenTransactionId(id), step));
        self.client.transact(node, 0, items, false)?;
        self.client.settle(node)
    }
}
