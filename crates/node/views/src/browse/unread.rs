//! Messages of a page that cannot be read: they are named instead of shown, and the rest of the page stays.

use std::ops::Range;

use queen_api::{CallError, DamagedMessages};
use queen_record::ids::{Offset, PartitionId};

use super::super::walk::{At, Target};
use crate::Views;

#[derive(Default)]
pub(super) struct Unread(Vec<Part>);

struct Part {
    queue: usize,
    id: PartitionId,
    offsets: Range<u64>,
    left_out: usize,
    reason: String,
}

impl Unread {
    /// Whether a message is known to be unread: it is left out then.
    pub(super) fn leave_out(&mut self, id: PartitionId, offset: u64) -> bool {
        let mut parts = self.0.iter_mut();
        let part = parts.find(|part| part.id == id && part.offsets.contains(&offset));
        part.map(|part| part.left_out += 1).is_some()
    }

    /// Notes offsets that damage keeps from being read.
    ///
    /// # Errors
    /// Any other error, as it is.
    pub(super) fn add(
        &mut self,
        (queue, id): (usize, PartitionId),
        offsets: Range<u64>,
        error: CallError,
    ) -> Result<(), CallError> {
        let CallError::Internal(reason) = error else { return Err(error) };
        self.0.push(Part { queue, id, offsets, left_out: 0, reason });
        Ok(())
    }

    /// Notes the whole record that holds an offset; returns its bytes.
    ///
    /// # Errors
    /// As [`Unread::add`].
    pub(super) fn add_record(
        &mut self,
        views: &Views,
        target: &Target,
        (queue, id): (usize, PartitionId),
        offset: u64,
        error: CallError,
    ) -> Result<usize, CallError> {
        let _fatal = queen_api::panic::fatal();
        let qlog = views.reader.qlog();
        let log = qlog.log_of(target.route(), Some(id));
        // The index may be damaged as well, or know of no such record.
        let place = qlog.place_of(log, id, Offset(offset)).ok().flatten();
        let place = place.filter(|place| place.base.0 <= offset);
        let offsets = place.map_or(offset..offset + 1, |place| place.base.0..place.end.0);
        self.add((queue, id), offsets, error)?;
        self.leave_out(id, offset);
        Ok(place.map_or(0, |place| place.bytes as usize))
    }

    /// The same with names; without those that were removed since.
    pub(super) fn named(self, views: &Views, targets: &[Target]) -> Vec<DamagedMessages> {
        let state = views.state.read();
        let named = self.0.into_iter().filter_map(|part| {
            let Part { queue, id, offsets, left_out, reason } = part;
            let target = targets.get(queue)?;
            let (queue, row) = (target.queue(&state)?, state.partition(id)?);
            let start = offsets.start.max(row.log_start().0);
            Some(DamagedMessages {
                queue: target.name.clone(),
                partition: At { state: &state, queue, id, row }.name().to_owned(),
                partition_uuid: row.uuid,
                offsets: start..offsets.end,
                left_out,
                reason,
            })
        });
        named.filter(|part| !part.offsets.is_empty()).collect()
    }
}
