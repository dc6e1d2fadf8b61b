//! Queries of stream processors: registering them, and what they keep for a partition.

use std::collections::BTreeMap;
use std::ops::Bound;

use queen_model::{Effect, QuerySet, QueryStatePut};
use queen_ops::stream::{Registered, Registration, StateOp};
use queen_record::ids::{Micros, PartitionId, Tenant, Uuid};
use queen_state::State;

use crate::draft::{Draft, Route};

/// What plans not applied yet change of queries.
#[derive(Debug, Default)]
pub struct QueryOverlay {
    rows: BTreeMap<(Tenant, String), (u64, QuerySet)>,
    /// Whether a query keeps something under a key.
    kept: BTreeMap<(Uuid, PartitionId, String), (u64, bool)>,
}

impl QueryOverlay {
    fn named(&self, state: &State, tenant: Tenant, name: &str) -> Option<QuerySet> {
        if !self.rows.is_empty()
            && let Some((_, row)) = self.rows.get(&(tenant, name.to_owned()))
        {
            return Some(row.clone());
        }
        state.query_named(tenant, name).map(|query| QuerySet {
            id: query.id,
            tenant,
            name: name.to_owned(),
            source: query.source.to_owned(),
            sink: query.sink.map(str::to_owned),
            config_hash: query.config_hash.to_owned(),
            created: query.created,
            updated: query.updated,
            reset: false,
        })
    }

    /// Forgets what plans up to `plan` noted: they are applied.
    pub fn retire(&mut self, plan: u64) {
        self.rows.retain(|_, (of, _)| *of > plan);
        self.kept.retain(|_, (of, _)| *of > plan);
    }

    /// Whether a key of a query was written after the entry of the time `read_at`.
    pub fn is_written_after(
        &self,
        state: &State,
        of: (Uuid, PartitionId),
        key: &str,
        read_at: Micros,
    ) -> bool {
        if let Some((_, is_kept)) = self.kept.get(&(of.0, of.1, key.to_owned())) {
            return *is_kept;
        }
        let first = state.query_state_from(of, Bound::Included(key)).next();
        first.is_some_and(|row| row.key() == key && row.updated() > read_at)
    }

    /// Whether a query keeps something under a key for a partition.
    pub fn keeps(&self, state: &State, of: (Uuid, PartitionId), key: &str) -> bool {
        if !self.kept.is_empty()
            && let Some((_, is_kept)) = self.kept.get(&(of.0, of.1, key.to_owned()))
        {
            return *is_kept;
        }
        let first = state.query_state_from(of, Bound::Included(key)).next();
        first.is_some_and(|row| row.key() == key)
    }
}

/// Registers a query.
pub fn register(
    state: &State,
    overlay: &mut QueryOverlay,
    draft: &mut Draft<'_>,
    (plan, tenant): (u64, Tenant),
    registration: Registration,
) -> Registered {
    let Registration { name, source, sink, config_hash, reset } = registration;
    let before = overlay.named(state, tenant, &name);
    let (id, created) = match &before {
        Some(before) if before.config_hash != config_hash && !reset => {
            return Registered::Differs(before.id);
        }
        Some(before) if !reset && before.source == source && before.sink == sink => {
            return Registered::Known(before.id);
        }
        Some(before) => (before.id, before.created),
        None => (draft.mint(), draft.now()),
    };
    let is_reset = reset && before.is_some();
    let set = QuerySet {
        id,
        tenant,
        name: name.clone(),
        source,
        sink,
        config_hash,
        created,
        updated: draft.now(),
        reset: is_reset,
    };
    let texts = set.name.len() + set.source.len() + set.config_hash.len();
    let bytes = 128 + texts + set.sink.as_ref().map_or(0, String::len);
    overlay.rows.insert((tenant, name), (plan, set.clone()));
    draft.add(Effect::QuerySet(set), Route::Anywhere, bytes);
    match before {
        None => Registered::Fresh(id),
        Some(_) if is_reset => Registered::Reset(id),
        Some(_) => Registered::Known(id),
    }
}

/// Changes what a query keeps for a partition; both are there.
pub fn keep(
    overlay: &mut QueryOverlay,
    draft: &mut Draft<'_>,
    plan: u64,
    (query, partition): (Uuid, PartitionId),
    ops: Vec<StateOp>,
) {
    let updated: Micros = draft.now();
    for op in ops {
        let bytes = op.bytes();
        let (StateOp::Put { key, .. } | StateOp::Delete { key }) = &op;
        let is_put = matches!(op, StateOp::Put { .. });
        overlay.kept.insert((query, partition, key.clone()), (plan, is_put));
        let effect = match op {
            StateOp::Put { key, value } => {
                Effect::QueryStatePut(QueryStatePut { query, partition, key, value, updated })
            }
            StateOp::Delete { key } => Effect::QueryStateDelete { query, partition, key },
        };
        draft.add(effect, Route::Anywhere, bytes);
    }
}
