//! Reads the batches of jobs, and their parts, from the lines of an export.

use queen_api::{NewPart, PartIdentity, TimerChange, former_beside};
use queen_cycle::{ImportStep, ImportedPart};
use queen_model::Batch;
use queen_transfer::{BatchPart, Item};

/// `None` unless the message is a part of an unfinished batch.
pub(super) fn part(queue: &str, item: &Item, place: (u32, u32)) -> Option<ImportedPart> {
    let is_pending = item.batch_part? == BatchPart::Pending;
    let level = item.traits().priority;
    let former =
        item.line.then(|| former_beside(&item.partition, &item.transaction_id, level)).flatten();
    let part = NewPart {
        batch: item.job().part_of()?,
        identity: PartIdentity::new(
            queue,
            former.as_ref().unwrap_or(&item.partition),
            level,
            item.job().kind()?,
            &item.transaction_id,
        ),
        group: item.job().group()?.to_owned(),
        is_from_part: false,
    };
    Some(ImportedPart { place, part, is_pending })
}

/// Adds a timer to a step, as a batch if it is the finishing job of one.
pub(super) fn add_timer(step: &mut ImportStep, item: &Item, timer: TimerChange) {
    let batch = || {
        Some(Batch {
            tenant: step.tenant,
            id: item.job().finishes()?,
            queue: timer.op.queue.clone(),
            partition: item.partition.clone(),
            kind: item.job().kind().unwrap_or_default().to_owned(),
            name: item.transaction_id.clone(),
            producer: item.producer_sub.clone(),
            deadline: item.due()?,
            ..item.batch.as_ref()?.batch()?
        })
    };
    match batch() {
        Some(batch) => step.batches.batches.push((batch, timer)),
        None => step.timers.push(timer),
    }
}
