//! Keeps compaction away from the messages that consumers are using.

use std::ops::Range;

use queen_model::{Failures, Lease, RetryState};
use queen_record::ids::{Micros, Offset, PartitionId};
use queen_state::{Queue, State};

use super::Engine;

impl Engine {
    /// The offsets that are leased, are being read for a pop, or have failed: as applied, and as planned.
    pub(crate) fn in_use(
        &self,
        state: &State,
        (queue, id): (&Queue, PartitionId),
        now: Micros,
    ) -> Vec<Range<Offset>> {
        let mut used = Vec::new();
        for cursor in queue.groups().flat_map(|group| state.cursors_of(id, group.number)) {
            let failures = cursor.failures().map(|failures| &**failures);
            let lease = cursor.live_lease(now);
            add_used(&mut used, cursor.wanted(), lease, cursor.retry_state(), failures);
        }
        for part in self.parts_in(queue, id) {
            let failures = part.failures.as_deref();
            add_used(&mut used, part.wanted(), part.live_lease(now), part.retry, failures);
            // Only the read tells where a claim ends.
            used.extend(part.reserved.map(|_| part.wanted()..Offset(u64::MAX)));
        }
        used
    }
}

fn add_used(
    used: &mut Vec<Range<Offset>>,
    wanted: Offset,
    lease: Option<&Lease>,
    retry: RetryState,
    failures: Option<&Failures>,
) {
    let mut add = |first: Offset, last: Offset| used.push(first.max(wanted)..Offset(last.0 + 1));
    if let Some(lease) = lease {
        add(wanted, lease.batch_end);
    }
    let failed = failures.and_then(|failures| failures.last.as_ref()).map(|last| last.offset);
    let waiting = retry.not_before.map(|_| wanted);
    for offset in [failed, retry.final_delivery, waiting].into_iter().flatten() {
        add(offset, offset);
    }
    for range in failures.into_iter().flat_map(|failures| failures.counts.ranges()) {
        add(range.first, range.last);
    }
}
