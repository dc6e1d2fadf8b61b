//! Keys that entries in flight change.

use std::collections::BTreeMap;
use std::ops::Bound;

use queen_model::{Effect, LOCK_NAMESPACE};
use queen_record::ids::{Micros, Tenant};
use queen_state::State;

use super::{Standing, page};
use crate::draft::{Draft, Route};

/// The changed keys of a namespace: the plan that changes each last, and what it leaves.
type Changed = BTreeMap<String, (u64, Option<Standing>)>;

/// What plans that are not applied leave of the keys that they change.
#[derive(Debug, Default)]
pub struct KvOverlay {
    rows: BTreeMap<(Tenant, String), Changed>,
}

impl KvOverlay {
    /// What becomes of a key, if a plan changes it.
    pub(super) fn get(
        &self,
        tenant: Tenant,
        namespace: &str,
        key: &str,
    ) -> Option<&Option<Standing>> {
        if self.rows.is_empty() {
            return None;
        }
        let space = self.rows.get(&(tenant, namespace.to_owned()))?;
        space.get(key).map(|(_, row)| row)
    }

    /// The changed keys of a namespace.
    pub(super) fn of<'a>(
        &'a self,
        tenant: Tenant,
        namespace: &str,
    ) -> impl Iterator<Item = (&'a str, Option<&'a Standing>)> + use<'a> {
        let space = self.rows.get(&(tenant, namespace.to_owned()));
        let rows = space.map(|space| space.range::<str, _>((Bound::Unbounded, Bound::Unbounded)));
        rows.into_iter().flatten().map(|(key, (_, row))| (&**key, row.as_ref()))
    }

    pub(super) fn put(
        &mut self,
        plan: u64,
        tenant: Tenant,
        namespace: &str,
        key: &str,
        row: Option<Standing>,
    ) {
        let space = self.rows.entry((tenant, namespace.to_owned())).or_default();
        space.insert(key.to_owned(), (plan, row));
    }

    /// Extends every lock, applied or in flight, by the size of a forward clock step. Tokens stay valid.
    pub fn extend_locks(&mut self, state: &State, draft: &mut Draft<'_>, plan: u64, by_us: i64) {
        for (tenant, row) in state.locks() {
            if self.get(tenant, LOCK_NAMESPACE, row.key()).is_none() {
                self.put(plan, tenant, LOCK_NAMESPACE, row.key(), Some(page::of_view(row)));
            }
        }
        let mut has_locks = false;
        let spaces = self.rows.iter_mut().filter(|((_, name), _)| name == LOCK_NAMESPACE);
        for (changed_by, row) in spaces.flat_map(|(_, space)| space.values_mut()) {
            let Some(row) = row else { continue };
            row.expires = row.expires.map(|at| Micros(at.0.saturating_add(by_us)));
            (*changed_by, has_locks) = (plan, true);
        }
        if has_locks {
            draft.add(Effect::LocksExtend { by_us }, Route::Anywhere, 16);
        }
    }

    /// Forgets what plans up to `plan` noted: they are applied.
    pub fn retire(&mut self, plan: u64) {
        for space in self.rows.values_mut() {
            space.retain(|_, (of, _)| *of > plan);
        }
        self.rows.retain(|_, space| !space.is_empty());
    }
}
