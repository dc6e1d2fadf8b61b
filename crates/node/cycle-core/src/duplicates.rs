//! Duplicates within one push.

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use queen_planner_ingest::push::PushPartItem;
use queen_record::ids::TxHash;

/// Marks items that repeat a transactionId of the same part.
pub fn note_leaders(items: &mut [PushPartItem]) {
    let mut first: HashMap<TxHash, u32, FixedState> = HashMap::default();
    first.reserve(items.len());
    for (at, item) in (0..).zip(items) {
        let leader = *first.entry(item.hash).or_insert(at);
        item.leader = (leader != at).then_some(leader);
    }
}
