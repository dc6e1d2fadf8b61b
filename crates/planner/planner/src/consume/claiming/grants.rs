//! What a claim becomes once its messages are read: a lease, a commit, or a finding about the log.

use foldhash::fast::FixedState;
use hashbrown::HashSet;
use queen_ops::consume::QuietStatus;
use queen_planner_ingest::consume::{Claim, ClaimFrom};
use queen_record::ids::{Micros, Offset, TxHash, Uuid};
use queen_state::{Next, Terms};

use crate::consume::readiness::Finding;
use crate::consume::{Part, Reservation, View};

/// What was read for a claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivered {
    /// Offset of the first message that may be delivered; where the group stands when there is none.
    pub first: Offset,
    /// Hashes of the deliverable messages from `first` on, in order.
    pub hashes: Vec<TxHash>,
    /// When the first message that is too young was appended.
    pub too_young: Option<Micros>,
}

impl Delivered {
    /// Ends the batch before the first message that has the ID of an earlier one, such as a
    /// replayed copy. An ack names its message by ID, so a repeated ack would otherwise complete
    /// the later message, and everything before it.
    pub fn end_before_repeated_id(&mut self) {
        if self.hashes.len() < 2 {
            return;
        }
        let mut seen = HashSet::with_capacity_and_hasher(self.hashes.len(), FixedState::default());
        let repeated = self.hashes.iter().position(|hash| !seen.insert(*hash));
        self.hashes.truncate(repeated.unwrap_or(usize::MAX));
    }
}

/// What the claimed messages are held under.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseTerms {
    /// A lease under this id until then.
    Lease {
        /// The pop's lease id.
        id: Uuid,
        /// When it ends.
        expires: Micros,
    },
    /// Committed at delivery.
    Commit,
}

/// What a claim became.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grant {
    /// 1, or one more than the previous leased delivery that started at the same offset.
    pub attempt: u32,
    /// Messages that the granted one stands for, besides itself.
    pub passed_over: u64,
    /// How many of the messages that were read it has. Of separate jobs, the last ones may be missing.
    pub messages: usize,
}

/// The end of a grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Taken {
    /// Messages are held or committed.
    Granted(Grant),
    /// There was nothing to deliver; the reservation is given back.
    Nothing,
    /// The reservation is gone: the queue or group was deleted meanwhile.
    Lost,
}

/// A claim with the result of its read.
pub(crate) struct Read<'a> {
    pub(crate) claim: &'a Claim,
    pub(crate) reservation: Reservation,
    pub(crate) delivered: &'a Delivered,
    /// The queue's `delayedProcessing`.
    pub(crate) delay_us: i64,
}

/// What follows from a read.
pub(crate) enum Reading {
    /// Its messages are delivered.
    Deliver,
    /// The partition is claimed again, with what is now known about it.
    Found(Finding),
    /// The next message is too young until then.
    Wait(Micros),
    /// Its messages have been removed, which offers the partition again.
    Removed,
}

impl Read<'_> {
    /// Whether the partition has changed during the read, so that it must be claimed anew.
    pub(crate) fn is_outdated(&self, view: &View<'_>) -> bool {
        // A read from a time has no fixed end, so it may have reached messages appended since.
        let is_unbounded =
            matches!(self.claim.from, ClaimFrom::Time(_)) && self.reservation.probe_us.is_none();
        !self.delivered.hashes.is_empty()
            && (self.delivered.first < view.start || is_unbounded && view.is_interrupted())
    }

    /// `known` gives the earlier finding about the partition.
    pub(crate) fn decide(
        &self,
        view: &View<'_>,
        part: &Part,
        known: impl Fn() -> Finding,
    ) -> Reading {
        let Delivered { first, ref hashes, too_young } = *self.delivered;
        let probe_us = self.reservation.probe_us;
        let age_us = probe_us.unwrap_or(self.delay_us);
        let due = too_young.map(|created| Micros(view.state.real_time(created).0 + age_us));
        let is_replaced = view.is_conflating_pop
            && first > part.wanted()
            && (hashes.is_empty() || view.log(part).skip(first).is_some());
        match (due, probe_us) {
            _ if is_replaced => {
                Reading::Found(Finding { newest_below: due.map(|until| (first, until)), ..known() })
            }
            (_, None) if !hashes.is_empty() => Reading::Deliver,
            (Some(due), _) => Reading::Wait(due),
            (None, Some(_)) => {
                let appended_by = self.claim.deliver_until.map(|time| (first, time));
                Reading::Found(Finding { appended_by, ..known() })
            }
            (None, None) => Reading::Removed,
        }
    }
}

/// A probe for the offset at which a group starts in a partition, if only the log can tell.
pub(crate) fn start_probe(view: &View<'_>, part: &Part) -> Option<Claim> {
    let since = part.cursor().since()?;
    (view.log(part).first(part.wanted()) < view.row.next_offset()).then(|| Claim {
        partition: view.key.0,
        route: part.route,
        from: ClaimFrom::Time(since),
        start: view.state.next_stored(view.key.0, view.start),
        messages_max: 1,
        // No message is that old, so none is returned.
        deliver_until: Some(Micros(0)),
        is_separate: false,
    })
}

/// The offset at which a lease without messages can begin, or else the status for its caller.
pub(crate) fn quiet_start(
    view: &View<'_>,
    part: &Part,
    lease: Uuid,
    now: Micros,
) -> Result<Offset, QuietStatus> {
    let verdict = view.log(part).next(&part.progress(), &Terms::new(now, 0, 0));
    match verdict.next {
        Next::Leased(_) if part.lease.is_some_and(|it| it.worker == lease) => {
            Err(QuietStatus::Claimed)
        }
        _ if part.is_taken() => Err(QuietStatus::Busy),
        Next::Nothing => Ok(verdict.first),
        _ => Err(QuietStatus::Backlog),
    }
}
