//! Reads the broker's own tables, which `queen-internal-tables` defines.
//!
//! Read a table with [`State::row`] and [`State::rows`]. To change it, plan the [`RowChange`] that
//! [`InternalTable::put`] or [`InternalTable::delete`] returns.

mod clock;
#[cfg(test)]
mod tests;

use std::marker::PhantomData;
use std::ops::Bound;

pub use queen_internal_tables::*;
use queen_model::INTERNAL_TENANT;
use queen_record::ids::Micros;

use crate::{KvView, State};
pub(crate) use clock::{ClockDoubtTable, ClockStepTable, Doubt, Steps};

/// An applied row. It may have expired, because such rows are removed only now and then.
pub struct Row<'a, T> {
    view: KvView<'a>,
    table: PhantomData<T>,
}

impl<'a, T: InternalTable> Row<'a, T> {
    fn new(view: KvView<'a>) -> Self {
        Self { view, table: PhantomData }
    }

    /// The value. `None` if it does not decode.
    pub fn value(&self) -> Option<T::Value<'a>> {
        T::decode(self.view.value())
    }

    /// The version of its last write.
    pub fn version(&self) -> u64 {
        self.view.version()
    }

    /// The time of its first write.
    pub fn created(&self) -> Micros {
        self.view.created()
    }

    /// The time of its last write.
    pub fn updated(&self) -> Micros {
        self.view.updated()
    }
}

impl State {
    /// The row with this key.
    pub fn row<T: InternalTable>(&self, key: T::Key<'_>) -> Option<Row<'_, T>> {
        self.kv(T::tenant(key), T::NAMESPACE, &T::encode_key(key)).map(Row::new)
    }

    /// The value of the row with this key.
    pub fn value<T: InternalTable>(&self, key: T::Key<'_>) -> Option<T::Value<'_>> {
        self.row::<T>(key)?.value()
    }

    /// The rows with a prefix, in the order of their stored keys.
    pub fn rows<T: ListedTable>(
        &self,
        prefix: Prefix<T>,
    ) -> impl Iterator<Item = (T::Key<'_>, Row<'_, T>)> + use<'_, T> {
        let rows = self.kv_from(INTERNAL_TENANT, T::NAMESPACE, Bound::Included(prefix.as_str()));
        rows.take_while(move |row| row.key().starts_with(prefix.as_str())).filter_map(with_key)
    }

    /// The rows from a key on, or all rows, in the order of their stored keys.
    pub fn rows_from<T: ListedTable>(
        &self,
        first: Option<T::Key<'_>>,
    ) -> impl Iterator<Item = (T::Key<'_>, Row<'_, T>)> + use<'_, T> {
        let first = first.map(T::encode_key).unwrap_or_default();
        self.kv_from(INTERNAL_TENANT, T::NAMESPACE, Bound::Included(&first)).filter_map(with_key)
    }

    /// Whether any row has this prefix.
    pub fn has_rows<T: ListedTable>(&self, prefix: Prefix<T>) -> bool {
        self.rows(prefix).next().is_some()
    }
}

fn with_key<T: ListedTable>(view: KvView<'_>) -> Option<(T::Key<'_>, Row<'_, T>)> {
    Some((T::decode_key(view.key())?, Row::new(view)))
}
