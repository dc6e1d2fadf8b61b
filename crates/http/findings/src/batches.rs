//! Findings about batches of jobs that will not finish before their deadlines unless somebody acts.

use queen_api::BatchStall;
use queen_model::Batch;
use queen_record::ids::Micros;
use queen_shell::{abridged, quoted};

use crate::words::{counted, group_of};
use crate::{Code, Finding};

/// The finding about one batch.
pub fn of_batch(batch: &Batch, stall: &BatchStall, now: Micros) -> Finding {
    let named = format!(
        "The batch {} of the kind {} in queue {}",
        abridged(&batch.name),
        abridged(&batch.kind),
        abridged(&batch.queue)
    );
    let pending = counted(batch.counts.pending(), "pending part");
    let (cause, next_step) = match stall {
        BatchStall::Unsealed => (
            format!("{named} has not been sealed for over an hour."),
            "Run its producer again with the same ID, or cancel the batch.",
        ),
        BatchStall::Held(queue) => (
            format!(
                "{named} has {pending}, which wait for held messages, as in queue {}.",
                abridged(queue)
            ),
            "Retry or dead-letter the held messages with queen unblock, or cancel the batch.",
        ),
        BatchStall::NoGroup(queue, group) => (
            format!(
                "{named} has {pending}, and waits for {}, which does not exist.",
                group_of(queue, group)
            ),
            "Start a worker of that group, or cancel the batch.",
        ),
    };
    let seconds = u64::try_from((now.0 - batch.opened.0) / 1_000_000).unwrap_or(0);
    let texts = [&*cause, "Its finishing job does not run before its deadline.", next_step];
    let command = format!(
        "queen job --partition={} -- {} {}",
        quoted(&batch.partition),
        quoted(&batch.queue),
        quoted(&batch.name)
    );
    Finding {
        queue: Some(batch.queue.clone()),
        key: batch.key.clone(),
        ..Finding::of_wait(Code::StalledBatch, seconds, texts).with_command(command)
    }
}
