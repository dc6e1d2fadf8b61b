//! Restores batches from exports. Their parts can be in several files, which come in any order.
//!
//! Parts that come before their batch get a stub. A batch that comes before its parts awaits them.
//! A batch that exists otherwise is left as it is, and the imported parts are then ordinary jobs.

use queen_cycle_core::Round;
use queen_model::{Batch, BatchEffect, BatchNumber};
use queen_ops::enqueue::NewPart;
use queen_ops::timer::TimerChange;
use queen_planner_ingest::push::{PushPart, PushVerdict};
use queen_record::ids::{Offset, PartitionId, Tenant};

use super::Batches;
use crate::timers::Timers;

/// A message of an export that is a part of an unfinished batch.
#[derive(Debug)]
pub struct ImportedPart {
    /// The part and the item of its message in the step.
    pub place: (u32, u32),
    /// What it is to its batch.
    pub part: NewPart,
    /// Whether it had not ended.
    pub is_pending: bool,
}

/// What one step of an import has of batches.
#[derive(Debug, Default)]
pub struct ImportedBatches {
    /// In the order of their lines.
    pub parts: Vec<ImportedPart>,
    /// Each batch with the timer of its finishing job. The planner sets its timer key and message ID.
    pub batches: Vec<(Batch, TimerChange)>,
}

/// The partition of a part, and the verdicts on its items.
type Appended = (Option<PartitionId>, Vec<PushVerdict>);

impl Batches {
    /// Restores the batches of one step of an import. Call it after the messages were appended.
    pub fn import(
        &mut self,
        round: &mut Round<'_>,
        timers: &mut Timers,
        tenant: Tenant,
        imported: ImportedBatches,
        (parts, stored): (&[PushPart], &[Appended]),
    ) {
        let stored = |at: u32| Some((parts.get(at as usize)?, &stored.get(at as usize)?.1));
        for same in imported.parts.chunk_by(|one, next| {
            (one.place.0, one.part.batch, one.is_pending)
                == (next.place.0, next.part.batch, next.is_pending)
        }) {
            let Some((first, (part, verdicts))) =
                same.first().and_then(|it| Some((it, stored(it.place.0)?)))
            else {
                continue;
            };
            let number = BatchNumber::of(tenant, first.part.batch);
            if self.standing(round.state, number).is_none() {
                let (id, opened, deadline) =
                    (first.part.batch, round.now, round.now.plus_seconds(Batch::DEADLINE_S));
                self.plan(
                    round,
                    BatchEffect::Open(Box::new(Batch {
                        tenant,
                        id,
                        opened,
                        deadline,
                        ..Batch::default()
                    })),
                );
            }
            let takes_parts = |it: &super::Standing| {
                it.name == (tenant, first.part.batch)
                    && it.reopens.is_none()
                    && (it.is_stub || it.awaited > 0)
            };
            let Some(batch) = self.standing(round.state, number).filter(takes_parts) else {
                continue;
            };
            let new =
                same.iter().filter(|it| !self.has_identity(round.state, batch, it.part.identity));
            if first.is_pending {
                let appended = new.filter_map(|it| match verdicts.get(it.place.1 as usize)? {
                    PushVerdict::Queued { offset, .. } => Some((number, &it.part, *offset)),
                    _ => None,
                });
                self.add_parts(round, part, &appended.collect::<Vec<_>>(), true);
            } else if let (_, Some(id)) = round.push_context().known_place(part) {
                let (group, identities) = (
                    first.part.group.clone(),
                    new.map(|it| it.part.identity.stored(round.features())).collect(),
                );
                self.plan(
                    round,
                    BatchEffect::Parts {
                        number,
                        id,
                        group,
                        offsets: Offset(0)..Offset(0),
                        is_imported: true,
                        identities,
                    },
                );
            }
        }
        for (mut batch, timer) in imported.batches {
            let stub = self.standing(round.state, batch.number());
            if stub.is_some_and(|it| !it.is_stub || it.name != (tenant, batch.id)) {
                continue;
            }
            (batch.timer_key, batch.message_id) = timers.set_own(
                round,
                (tenant, &batch.queue),
                (timer.op.action, timer.options),
                batch.deadline,
            );
            // Its imported dead letters are listed from this time on.
            batch.opened = batch.opened.min(round.now);
            self.plan(round, BatchEffect::Open(Box::new(batch)));
        }
    }
}
