//! Finds the duplicates of a part that has links.
//!
//! The link of an older Kafka producer's record gets a longer ID than its source. A link of the
//! same record that was stored below cluster version 10 has the source's ID, which records of other
//! partitions share, so only its message ID shows that it is the same record.

use queen_cycle_core::Table;
use queen_kafka_wire::record_id;
use queen_planner_ingest::push::{
    Omission, PushContext, PushFacts, PushJudged, PushPart, PushPartItem,
};
use queen_record::frame::FrameReader;
use queen_record::hash::tx_hash;
use queen_record::ids::Micros;

/// Like [`PushContext::judge`]. A link also repeats a copy that has the ID of its source.
pub(super) fn judge(
    context: &PushContext<'_>,
    now: Micros,
    part: &PushPart,
    facts: &PushFacts,
    is_link: impl Fn(usize) -> bool,
) -> PushJudged {
    // Each former ID is looked up as one more item, behind those of the part.
    let (mut added, mut positions, mut renamed) = (Vec::new(), Table::default(), Vec::new());
    for ((at, item), frame) in (0..).zip(&part.items).zip(FrameReader::new(&part.frames)) {
        let id = frame.ok().filter(|_| is_link(at) && item.leader.is_none());
        let Some(former) = id.and_then(|it| record_id::before_copy(it.transaction_id)) else {
            continue;
        };
        let position = *positions.entry(former).or_insert_with(|| {
            added.push(PushPartItem { hash: tx_hash(former), ..*item });
            part.items.len() + added.len() - 1
        });
        renamed.push((at, item.id, position));
    }
    if added.is_empty() {
        return context.judge(now, part, facts);
    }
    let mut extended = part.clone();
    extended.items.extend(added);
    let mut judged = context.judge(now, &extended, facts);
    if let PushJudged::Decided(omitted) = &mut judged {
        for (at, id, position) in renamed {
            let earlier = omitted.original(position).filter(|copy| copy.id == id);
            if let (None, Some(earlier)) = (omitted.get(at), earlier) {
                omitted.set(at, Omission::Duplicate(earlier));
            }
        }
        omitted.truncate(part.items.len());
    }
    judged
}
