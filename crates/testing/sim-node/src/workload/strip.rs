//! Messages expire within their deduplication window: their records are stripped, and the small files that remain are merged.

use queen_model::OptionChanges;
use queen_record::ids::{Offset, Tenant};

use super::Script;
use crate::node::SimNode;

const QUEUE: &str = "stripped";

impl Script {
    pub(super) fn strip(&mut self, node: &mut SimNode) -> Result<(), String> {
        let options = OptionChanges::default().retention_enabled(true).retention_seconds(5);
        self.client.configure(node, QUEUE, options);
        self.client.settle(node)?;
        let mut first = None;
        for _ in 0..8 {
            let item = self.item(QUEUE, 1100);
            first.get_or_insert_with(|| item.clone());
            self.push(node, vec![item])?;
        }
        node.advance_us(6_000_000);
        self.remove_old(node)?;
        let mut has_merged = false;
        for _ in 0..4 {
            while node.background()? {}
            node.checkpoint()?;
            let before = node.qlog().stats().files;
            let done = node.reclaim()?.reclaimed;
            has_merged |= done.rewrites > 0 && done.files > 0 && node.qlog().stats().files < before;
        }
        let place = node.with_state(|state| {
            let queue = state.queue(Tenant::DEFAULT, QUEUE)?;
            Some((queue.route, queue.partitions().next()?))
        });
        let (route, id) = place.ok_or("the stripped queue has no partition")?;
        let record = node.qlog().record_at(node.qlog().log_of(route, Some(id)), id, Offset(0));
        let record = record.map_err(|error| error.to_string())?;
        if !has_merged || record.is_none_or(|it| queen_record::stripped::ids(&it.payload).is_none())
        {
            return Err(format!(
                "the first record is not stripped, or no files were merged ({has_merged})"
            ));
        }
        // The client checks that this is a duplicate of the original.
        self.push(node, first.into_iter().collect())
    }
}
