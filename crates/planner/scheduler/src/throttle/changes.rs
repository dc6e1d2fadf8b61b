//! Changes of stored limits. A scheduler learns of one when its entry has been applied.

use std::sync::Arc;

use queen_model::KeyLimits;
use queen_record::ids::{Tenant, TxHash};
use queen_state::internal::{LimitChunkTable, LimitKey, LimitTable};
use queen_state::{Queue, State};

use super::Throttles;
use crate::EngineGroup;

/// The new settings of named keys, by the hash of their name. `None` removes them.
pub type KeyChanges = Vec<(TxHash, Option<KeyLimits>)>;

/// A change of a queue's limits by a plan in flight.
pub struct LimitsChange {
    plan: u64,
    /// The queue's tenant.
    pub tenant: Tenant,
    /// The queue's name.
    pub queue: Arc<str>,
    /// If only named keys change: the group, which is empty for the queue's limits, and those keys.
    keys: Option<(String, KeyChanges)>,
}

/// What a [`LimitsChange`] means for one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeOutcome {
    /// Other limits apply to the group, or it has not read any yet.
    Unaffected,
    /// Its named keys have their new settings.
    KeysChanged,
    /// The caller must call [`Throttles::read_limits`].
    MustRead,
}

/// Whose limits apply to a group: its own, or with an empty name the queue's.
fn scope_of<'a>(state: &State, queue: &Queue, group: &'a str) -> &'a str {
    let own = state.row::<LimitTable>(LimitKey::new(queue.id, group));
    if own.is_some() { group } else { "" }
}

/// Whether the limits that apply to a group have many named keys, and so take long to read.
pub fn has_many_named_keys(state: &State, queue: &Queue, group: &str) -> bool {
    let key = LimitKey::new(queue.id, scope_of(state, queue, group));
    state.has_rows(LimitChunkTable::of_limits(key))
}

impl Throttles {
    /// `plan` changes the limits of a queue. If only named keys change, `keys` has them and their
    /// group, which is empty for the queue's limits.
    pub fn note_change(
        &mut self,
        plan: u64,
        tenant: Tenant,
        queue: &str,
        keys: Option<(String, KeyChanges)>,
    ) {
        self.changing.push(LimitsChange { plan, tenant, queue: queue.into(), keys });
    }

    /// Takes the changes of the plans up to `plan`, in order.
    #[inline]
    pub fn take_changes(&mut self, plan: u64) -> Vec<LimitsChange> {
        self.changing.extract_if(.., |change| change.plan <= plan).collect()
    }

    /// Applies a change to the group `name` of its queue, if it changes only named keys.
    pub fn apply_change(
        &mut self,
        state: &State,
        group: EngineGroup,
        name: &str,
        change: &LimitsChange,
    ) -> ChangeOutcome {
        let Some((scope, keys)) = &change.keys else { return ChangeOutcome::MustRead };
        let Some(queue) = state.queue(change.tenant, &change.queue) else {
            return ChangeOutcome::MustRead;
        };
        if scope_of(state, queue, name) != scope || !self.is_loaded(group) {
            ChangeOutcome::Unaffected
        } else if self.change_keys(group, keys) {
            ChangeOutcome::KeysChanged
        } else {
            ChangeOutcome::MustRead
        }
    }

    /// Changes named keys of a group. Returns false if the group may have got its first limit or
    /// lost its last, which only [`Throttles::read_limits`] can tell.
    fn change_keys(&mut self, group: EngineGroup, keys: &KeyChanges) -> bool {
        let mut keys = keys.iter().map(|(id, own)| (*id, own.and_then(KeyLimits::without_cap)));
        let Some((scheduler, now)) = self.scheduler_mut(group) else {
            return keys.all(|(_, own)| own.is_none());
        };
        let mut has_changed = false;
        for (id, own) in keys {
            has_changed |= scheduler.set_key(id, own, now);
        }
        !(has_changed && scheduler.is_unlimited())
    }
}
