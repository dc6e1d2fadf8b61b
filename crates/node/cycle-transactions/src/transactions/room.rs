//! Admits the commit or the checkpoint of a job although the disk refuses pushes.
//!
//! It must write no more payload than it acknowledges, and fit the consumers' allowance. The job of
//! a checkpoint counts as acknowledged. Only the log has the sizes of those messages, so they are
//! read until they suffice.

use queen_cycle_core::Round;
use queen_lookup::{Known, Lookup, LookupError};
use queen_planner::consume::{AckQuestion, BundleStep, DeadMessage, FILED_FROM_AT_ONCE, Passes};
use queen_record::ids::{Offset, PartitionId, Tenant};

/// These reads are numbered from here, after all other lookups of their transaction.
pub(super) const FIRST_READ: usize = usize::MAX / 2;

/// What a transaction adds to the disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Writes {
    /// The bytes of its payloads and values, without the renewals of locks and a job's note.
    pub payload_bytes: usize,
    /// An estimate of the space that it takes.
    pub stored_bytes: usize,
    /// Whether there is no room for that below the disk limit.
    pub is_over_limit: bool,
}

/// The admission of one transaction.
pub(super) struct Admission {
    writes: Writes,
    /// The payload bytes of the acknowledged messages that have been read.
    acknowledged_bytes: usize,
    /// The other acknowledged messages; `None` until they are needed.
    unread: Option<Vec<(PartitionId, Vec<Offset>)>>,
}

pub(super) enum Room {
    Taken,
    Lacking,
    NeedLog(Vec<Lookup>),
}

impl Admission {
    pub(super) fn new(writes: Writes) -> Self {
        Self { writes, acknowledged_bytes: 0, unread: None }
    }

    /// Whether a job that was to be given up would run again after its writes have committed.
    pub(super) fn repeats_writes(&self, steps: &[BundleStep]) -> bool {
        self.writes.stored_bytes > 0 && steps.iter().any(BundleStep::waits_for_disk)
    }

    /// Call it last, when nothing else can roll the transaction back.
    pub(super) fn take_room(
        &mut self,
        round: &mut Round<'_>,
        tenant: Tenant,
        ticket: u64,
        passes: impl FnOnce() -> Passes,
    ) -> Room {
        let Writes { payload_bytes, stored_bytes, is_over_limit } = self.writes;
        if !is_over_limit {
            return Room::Taken;
        }
        if !round.engine.disk().fits_commit(stored_bytes as u64) {
            return Room::Lacking;
        }
        if payload_bytes <= self.acknowledged_bytes {
            round.engine.disk_mut().spend(stored_bytes as u64);
            return Room::Taken;
        }
        let unread = self.unread.get_or_insert_with(|| {
            let all = passes().into_iter();
            all.map(|(key, passed)| (key.0, round.engine.unsettled_in(round.state, key, &passed)))
                .collect()
        });
        let open = (FIRST_READ..).zip(&*unread).filter(|(_, (_, offsets))| !offsets.is_empty());
        let reads = open.filter_map(|(at, (partition, offsets))| {
            let (_, queue) = round.queue_of_partition(tenant, *partition)?;
            let question = AckQuestion::Messages { route: queue.route, offsets: offsets.clone() };
            Some(Lookup::Ack {
                ack: (ticket, at),
                of: Known::of(round.state, *partition),
                question,
            })
        });
        let reads: Vec<Lookup> = reads.take(FILED_FROM_AT_ONCE).collect();
        if reads.is_empty() { Room::Lacking } else { Room::NeedLog(reads) }
    }

    /// Takes the result of a read: the first of its messages, or none if they have been removed.
    pub(super) fn add_read(
        &mut self,
        at: usize,
        found: Result<Vec<(Offset, DeadMessage)>, LookupError>,
    ) -> Result<(), LookupError> {
        let found = found?;
        self.acknowledged_bytes +=
            found.iter().map(|(_, message)| message.payload.len()).sum::<usize>();
        if let Some((_, offsets)) = self.unread.as_mut().and_then(|it| it.get_mut(at - FIRST_READ))
        {
            offsets.retain(|offset| found.last().is_some_and(|(last, _)| offset > last));
        }
        Ok(())
    }
}
