//! Reads and changes the broker's own tables in a round. The reads include the plans in flight.

use std::marker::PhantomData;

use bytes::Bytes;
use queen_model::INTERNAL_TENANT;
use queen_ops::kv::{KvAction, KvOp, KvRead, KvResult};
use queen_planner_ingest::kv;
use queen_record::ids::Tenant;
use queen_state::State;
use queen_state::internal::{InternalTable, ListedTable, Prefix, RowChange};

use crate::Round;

/// The memory of a row besides its key and value.
const ROW_OVERHEAD_BYTES: u64 = 128;

/// The memory that the stored outcomes of one owner's idempotency keys and enqueues take.
pub fn bytes_of_outcomes(state: &State, owner: Tenant) -> u64 {
    let stored = state.kv_totals(owner);
    stored.bytes + stored.rows * ROW_OVERHEAD_BYTES
}

/// A row as this plan leaves it. It has not expired.
pub struct PlannedRow<T> {
    read: KvRead,
    table: PhantomData<T>,
}

impl<T: InternalTable> PlannedRow<T> {
    fn new(read: KvRead) -> Self {
        Self { read, table: PhantomData }
    }

    /// The value. `None` if it does not decode, or if only the keys were read.
    pub fn value(&self) -> Option<T::Value<'_>> {
        T::decode(self.read.value.as_ref()?)
    }

    /// The stored form of the value.
    pub fn into_bytes(self) -> Option<Bytes> {
        self.read.value
    }
}

impl<T: ListedTable> PlannedRow<T> {
    /// The key. `None` if it does not decode.
    pub fn key(&self) -> Option<T::Key<'_>> {
        T::decode_key(&self.read.key)
    }
}

impl Round<'_> {
    /// Plans operations on a tenant's keys, of which none is required.
    pub fn change_keys(&mut self, tenant: Tenant, ops: &[KvOp]) {
        let Ok(judged) = kv::judge(self.state, self.kv, &self.draft, tenant, ops) else {
            unreachable!("only a required operation can be refused")
        };
        judged.carry_out(&mut self.draft, self.kv, self.plan, tenant);
    }

    /// Plans changes of rows that have the same tenant. No two may name the same row.
    pub fn change_rows(&mut self, changes: impl IntoIterator<Item = RowChange>) {
        let mut changes = changes.into_iter().peekable();
        let Some(tenant) = changes.peek().map(|first| first.tenant) else { return };
        let same = changes.inspect(|change| debug_assert_eq!(change.tenant, tenant));
        self.change_keys(tenant, &same.map(KvOp::from).collect::<Vec<_>>());
    }

    /// The row with this key.
    pub fn row<T: InternalTable>(&self, key: T::Key<'_>) -> Option<PlannedRow<T>> {
        let get = KvAction::Get { key: T::encode_key(key).into_owned() };
        let KvResult::Got(row) = self.read(T::tenant(key), T::NAMESPACE, get) else {
            unreachable!("a read of a key returns a row or none")
        };
        row.map(PlannedRow::new)
    }

    /// The rows with a prefix, in the order of their stored keys.
    pub fn rows<T: ListedTable>(&self, prefix: &Prefix<T>) -> Vec<PlannedRow<T>> {
        self.list(T::NAMESPACE, prefix.as_str(), false).into_iter().map(PlannedRow::new).collect()
    }

    /// The same rows without their values.
    pub fn keys<T: ListedTable>(&self, prefix: &Prefix<T>) -> Vec<PlannedRow<T>> {
        self.list(T::NAMESPACE, prefix.as_str(), true).into_iter().map(PlannedRow::new).collect()
    }

    fn list(&self, namespace: &str, prefix: &str, keys_only: bool) -> Vec<KvRead> {
        let mut all: Vec<KvRead> = Vec::new();
        loop {
            let after = all.last().map(|row| row.key.clone());
            let page = KvAction::GetPrefix {
                prefix: prefix.to_owned(),
                after,
                limit: usize::MAX,
                keys_only,
            };
            let KvResult::Page { rows, is_cut } = self.read(INTERNAL_TENANT, namespace, page)
            else {
                unreachable!("a read of a prefix returns a page")
            };
            all.extend(rows);
            if !is_cut {
                return all;
            }
        }
    }

    fn read(&self, tenant: Tenant, namespace: &str, action: KvAction) -> KvResult {
        let ops = [KvOp { namespace: namespace.to_owned(), action, is_required: false }];
        let judged = kv::judge(self.state, self.kv, &self.draft, tenant, &ops);
        let Ok(Some(result)) = judged.map(|it| it.into_results().pop()) else {
            unreachable!("a read is never refused, and has one result")
        };
        result
    }
}
