//! A queue is compacted while checkpoints are written, and its files are rewritten without the removed messages.

use queen_record::ids::{Offset, Tenant};

use super::Script;
use crate::client::Item;
use crate::compaction::{self, QUEUE};
use crate::node::SimNode;

impl Script {
    pub(super) fn compact(&mut self, node: &mut SimNode) -> Result<(), String> {
        self.client.configure(node, QUEUE, compaction::options());
        self.client.settle(node)?;
        let mut cleaner = compaction::cleaner();
        for round in 0..3 {
            for _ in 0..if round == 0 { 3 } else { 1 } {
                let items = (0..8).map(|_| self.keyed()).collect();
                self.push(node, items)?;
            }
            while node.background()? {}
            node.begin_checkpoint();
            node.advance_us(6_000_000);
            node.compact(&mut cleaner)?;
            // The plan is made from gaps that this checkpoint does not have.
            node.reclaim()?;
            node.write_checkpoint()?;
            node.reclaim()?;
        }
        node.checkpoint()?;
        node.reclaim()?;
        let place = node.with_state(|state| {
            let queue = state.queue(Tenant::DEFAULT, QUEUE)?;
            Some((queue.route, queue.partitions().next()?))
        });
        let (route, id) = place.ok_or("the compacted queue has no partition")?;
        let first = node.qlog().place_of(node.qlog().log_of(route, Some(id)), id, Offset(0));
        match first.map_err(|error| error.to_string())? {
            Some(place) if place.base > Offset(0) => Ok(()),
            other => Err(format!("compaction has freed nothing: the first record is {other:?}")),
        }
    }

    fn keyed(&mut self) -> Item {
        let payload = compaction::record(&mut self.rng);
        Item { partition: "p0".to_owned(), payload, ..self.item(QUEUE, 0) }
    }
}
