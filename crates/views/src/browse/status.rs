//! What messages of a partition are doing, told from its cursors.

use queen_api::{MessageStatus, QUEUE_MODE};
use queen_record::ids::{Micros, Offset};
use queen_state::Group;

use super::super::message::status_of;
use super::super::walk::At;

/// How far the groups are in one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Consumed {
    /// Last offset done of each named group.
    pub(super) named: Vec<i64>,
    /// The same of queue mode.
    pub(super) unnamed: Option<i64>,
    /// When queue mode's live lease ends.
    pub(super) unnamed_lease: Option<Micros>,
    /// When the last live lease ends.
    pub(super) lease_expires: Option<Micros>,
}

impl Consumed {
    /// Valid for one message only. Its time tells on which side of a group's start it is, without a lookup.
    pub(super) fn around(at: At<'_>, now: Micros, (position, created): (i64, Micros)) -> Self {
        Self::of(at, now, |group| match at.state.unresolved_start(group, (at.id, at.row)) {
            Some(start) => Some(position - i64::from(created >= start)),
            None => at.state.done_by(at.queue, group, (at.id, at.row)),
        })
    }

    pub(super) fn of(at: At<'_>, now: Micros, done_by: impl Fn(&Group) -> Option<i64>) -> Self {
        let mut consumed = Self::default();
        for group in at.queue.groups() {
            let Some(done) = done_by(group) else { continue };
            let wanted = Offset(done.saturating_add(1).cast_unsigned());
            let done =
                at.state.next_for_group(&group.name, (at.id, at.row), wanted).0.cast_signed() - 1;
            let cursor = at.state.cursor(at.id, group.number);
            let lease = cursor.and_then(|cursor| cursor.live_lease(now)).map(|lease| lease.expires);
            consumed.lease_expires = consumed.lease_expires.max(lease);
            if &*group.name == QUEUE_MODE {
                (consumed.unnamed, consumed.unnamed_lease) = (Some(done), lease);
            } else {
                consumed.named.push(done);
            }
        }
        consumed
    }

    /// The last offset that is completed, -1 for none: of every named group, or of queue mode when there is none.
    pub(super) fn floor(&self) -> i64 {
        self.named.iter().min().copied().or(self.unnamed).unwrap_or(-1)
    }

    pub(super) fn status(&self, position: i64, is_dead: bool) -> MessageStatus {
        status_of(is_dead, position <= self.floor(), self.lease_expires.is_some())
    }

    /// The same for queue mode alone.
    pub(super) fn queue_status(&self, position: i64, is_dead: bool) -> Option<MessageStatus> {
        Some(status_of(is_dead, position <= self.unnamed?, self.unnamed_lease.is_some()))
    }

    /// The offsets of a partition, first and last, that have this status but for dead letters; all for those.
    pub(super) fn offsets(
        &self,
        status: Option<MessageStatus>,
        first: i64,
        last: i64,
    ) -> (i64, i64) {
        let leased = self.lease_expires.is_some();
        let nothing = (first, first - 1);
        match status {
            None | Some(MessageStatus::DeadLetter) => (first, last),
            Some(MessageStatus::Completed) => (first, last.min(self.floor())),
            Some(MessageStatus::Processing) if !leased => nothing,
            Some(MessageStatus::Pending) if leased => nothing,
            Some(MessageStatus::Processing | MessageStatus::Pending) => {
                (first.max(self.floor().saturating_add(1)), last)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn offsets_are_those_with_the_status(
            named in proptest::collection::vec(-1i64..9, 0..3),
            unnamed in proptest::option::of(-1i64..9),
            leased: bool,
            (first, count) in (0i64..5, 0i64..6),
        ) {
            let lease_expires = leased.then_some(Micros(1));
            let consumed = Consumed { named, unnamed, unnamed_lease: None, lease_expires };
            let last = first + count - 1;
            let all = [MessageStatus::Completed, MessageStatus::Processing, MessageStatus::Pending];
            for status in all {
                let (from, to) = consumed.offsets(Some(status), first, last);
                for position in first..=last {
                    let is = consumed.status(position, false) == status;
                    prop_assert_eq!((from..=to).contains(&position), is, "{} {:?}", position, status);
                }
            }
        }
    }
}
