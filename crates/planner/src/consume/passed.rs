//! Records the messages that a cursor passes although its group has not completed them, so that a lookup can say so.
//!
//! A part collects the ranges, and they follow its next row into the entry. Below cluster version 8 they are discarded.

use std::sync::Arc;

use queen_model::{ExtensionEffect, PassReason, PassedRange};
use queen_record::ids::{Micros, Offset, PartitionId, QueueId};
use queen_state::State;

use super::backoff::queue_of;
use super::part::Part;
use super::{Engine, EngineGroup, PartKey, PartitionAcks, Start};
use crate::ack::{AckDecision, Place, Verdict};
use crate::draft::{Draft, Route};

/// Adds the effect that records a range.
pub fn add_passed(
    draft: &mut Draft<'_>,
    (route, id): (QueueId, PartitionId),
    group: Arc<str>,
    range: PassedRange,
) {
    let bytes = 40 + group.len();
    draft.add(
        ExtensionEffect::CursorPassed { id, group, range }.into(),
        Route::Partition(route, id),
        bytes,
    );
}

/// The failed messages of a call that the cursor passes without a dead letter.
pub(super) fn dropped(
    call: &PartitionAcks,
    places: &[Place],
    decision: &AckDecision,
) -> Vec<Offset> {
    let is_filed =
        |offset: &Offset| decision.dead.binary_search_by_key(offset, |(dead, _)| *dead).is_ok();
    let failed = call.items.iter().zip(places).filter_map(|(item, place)| match place {
        Place::InRange(offset) if item.verdict == Verdict::Failed => Some(*offset),
        _ => None,
    });
    failed
        .filter(|offset| offset.0.cast_signed() <= decision.committed && !is_filed(offset))
        .collect()
}

impl Part {
    /// Records the messages above the cursor and below `end`. Call before the cursor moves.
    pub(super) fn note_passed(&mut self, end: Offset, reason: PassReason) {
        self.passed.extend(PassedRange::between(self.committed, end.0.cast_signed() - 1, reason));
    }

    /// Records what an acknowledgment passes. Call before the cursor moves.
    pub(super) fn note_settled(&mut self, decision: &AckDecision, dropped: &[Offset]) {
        if let Some(lease) =
            self.lease.filter(|lease| lease.conflated && decision.committed > self.committed)
        {
            self.note_passed(lease.batch_end, PassReason::Conflated);
        }
        self.passed
            .extend(dropped.iter().map(|offset| PassedRange::one(*offset, PassReason::Dropped)));
    }

    /// The log has shown where the group starts.
    pub(super) fn start_at(&mut self, first: Offset) {
        self.note_passed(first, PassReason::BeforeStart);
        self.committed = self.committed.max(first.0.cast_signed() - 1);
    }
}

impl Engine {
    /// Like [`Engine::move_cursor`], but the messages that the cursor passes count as skipped instead of completed.
    pub fn seek_cursor(
        &mut self,
        state: &State,
        key: (PartitionId, EngineGroup),
        route: QueueId,
        place: super::Place,
        now: Micros,
    ) {
        let before =
            self.load_part(state, key.0, key.1, Start::All).map_or(-1, |part| part.committed);
        self.move_cursor(state, key, route, (place, None), now);
        if let Some(part) = self.parts.get_mut(&key) {
            part.passed.extend(PassedRange::between(before, part.committed, PassReason::Seek));
        }
    }

    /// Records what the cursor passes when the broker gives up a message that nobody holds. Call before the cursor moves.
    pub(super) fn note_given_up(
        &mut self,
        state: &State,
        key: PartKey,
        offset: Offset,
        is_dropped: bool,
    ) {
        let group =
            queue_of(state, key.0).and_then(|queue| queue.group(&self.state_of(key.1).name));
        let conflates =
            group.and_then(|group| group.subscription.as_ref()).is_some_and(|it| it.conflation);
        let Some(part) = self.parts.get_mut(&key) else { return };
        if conflates {
            part.note_passed(offset, PassReason::Conflated);
        }
        part.passed.extend(is_dropped.then(|| PassedRange::one(offset, PassReason::Dropped)));
    }
}
