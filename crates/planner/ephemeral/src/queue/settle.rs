//! What consumers say about the messages that they hold.

use std::sync::Arc;

use queen_record::ids::Micros;

use super::Queue;
use crate::ring::Delivered;

/// What a consumer says about a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It is done.
    Completed,
    /// It is to be delivered again.
    Failed,
}

/// What that came to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The group is done with it: also with one that failed for the last time.
    Acked,
    /// It is delivered again.
    Redelivered,
    /// It is of another life of the engine.
    Stale,
    /// The group does not hold it.
    Unknown,
}

impl Queue {
    pub(crate) fn settle(
        &mut self,
        now: Micros,
        group: &str,
        (partition, number): (&str, u64),
        verdict: Verdict,
    ) -> Outcome {
        self.used = now;
        let Some(group) = self.numbers.get(group).copied() else { return Outcome::Unknown };
        let ring = self.rings.get_key_value(partition);
        let Some((partition, (_, lease))) =
            ring.and_then(|(name, ring)| Some((name.clone(), ring.leased(group, number)?)))
        else {
            return Outcome::Unknown;
        };
        self.leases.release(lease, number);
        match verdict {
            Verdict::Completed => self.finish(group, &partition, number),
            Verdict::Failed => {
                if self.fail(group, &partition, number) {
                    self.waiters.wake_for(&partition, group);
                    return Outcome::Redelivered;
                }
            }
        }
        Outcome::Acked
    }

    /// Ends the lease under which `message` was handed out, as if its messages had not been.
    pub(crate) fn revoke(&mut self, group: &str, message: &Delivered) -> Option<()> {
        let (group, partition) = (*self.numbers.get(group)?, &message.partition);
        let ring = self.rings.get_mut(partition)?;
        let leased = ring.leased(group, message.number);
        let (_, key) = leased.filter(|(held, _)| held.attempts == message.attempts)?;
        for (number, ()) in self.leases.take(key)?.numbers.from(0) {
            ring.revoke(group, number);
        }
        let ready = self.groups.get_mut(group as usize).and_then(|group| group.ready.as_mut());
        if let Some(ready) = ready {
            ready.insert(partition.clone());
        }
        self.waiters.wake_for(partition, group);
        Some(())
    }

    /// A delivery came to nothing; whether there is another one. The caller has ended its lease.
    pub(super) fn fail(&mut self, group: u32, partition: &Arc<str>, number: u64) -> bool {
        let Some(ring) = self.rings.get_mut(partition) else { return false };
        let Some((held, _)) = ring.leased(group, number) else { return false };
        if held.attempts >= self.options.retry_limit {
            self.drops.retry += 1;
            self.finish(group, partition, number);
            return false;
        }
        ring.give_back(group, number);
        let ready = self.groups.get_mut(group as usize).and_then(|group| group.ready.as_mut());
        if let Some(ready) = ready {
            ready.insert(partition.clone());
        }
        true
    }

    /// A group is done with a message that it held.
    fn finish(&mut self, group: u32, partition: &Arc<str>, number: u64) {
        let before = self.extent(partition);
        let groups = self.readers.count(partition);
        if let Some(ring) = self.rings.get_mut(partition) {
            ring.let_go(group, number);
            ring.pass(number, groups);
            self.changed(partition, before);
        }
    }
}
