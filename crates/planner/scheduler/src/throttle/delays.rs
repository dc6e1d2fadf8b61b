//! Delays of customer keys. The scheduler obeys one at once, and the current plan stores it.

use queen_record::ids::{Micros, TxHash};
use queen_state::State;

use super::{PartKey, Throttles};
use crate::{EngineGroup, Offer};

/// A change of a key's delay, to be stored in the current plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyDelay {
    /// The group.
    pub group: EngineGroup,
    /// The hash of the key.
    pub key: TxHash,
    /// The end of the delay; `None` ends it now.
    pub until: Option<Micros>,
}

impl Throttles {
    /// Delays the key of a partition, unless it is already delayed for longer. The group needs a
    /// scheduler. A keyless line is not delayed, because its other jobs belong to no such customer.
    pub fn delay_key(&mut self, state: &State, part: PartKey, until: Micros) {
        if let Some((scheduler, Offer { key, is_keyless: false, .. }, now)) =
            self.keyed(state, part)
            && scheduler.delay_of(key, now).unwrap_or(now) < until
        {
            scheduler.delay(key, until, now);
            self.delays.push(KeyDelay { group: part.1, key, until: Some(until) });
        }
    }

    /// Ends the delay of the key that a partition of this name has. Returns whether it had one.
    pub fn end_key_delay(&mut self, group: EngineGroup, partition: &str) -> bool {
        let Some((scheduler, now)) = self.scheduler_mut(group) else { return false };
        let key = scheduler.key_of(partition);
        let is_delayed = scheduler.delay_of(key, now).is_some();
        if is_delayed {
            scheduler.delay(key, Micros(0), now);
            self.delays.push(KeyDelay { group, key, until: None });
        }
        is_delayed
    }

    /// Gives a stored delay a new end. A group without a scheduler reads its stored delays when it
    /// gets one.
    pub fn move_key_delay(&mut self, group: EngineGroup, key: TxHash, until: Micros) {
        if let Some((scheduler, now)) = self.scheduler_mut(group) {
            scheduler.delay(key, until, now);
        }
    }

    /// The changes of delays since the last call, in order.
    #[inline]
    pub fn take_key_delays(&mut self) -> Vec<KeyDelay> {
        std::mem::take(&mut self.delays)
    }
}
