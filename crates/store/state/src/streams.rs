//! What stream processors keep: their queries, and the state of each by partition and key.
//!
//! Both are kept like keys. The state of a query lies in one namespace for each partition, named
//! `partition | query | generation`, so that a partition takes its state along. A reset begins a new generation; what the
//! older ones left is removed in steps, and the query's row says how far that has come.

use std::collections::BTreeSet;

use bytes::Bytes;
use queen_model::{KvPut, NIL, QuerySet, QueryStatePut};
use queen_record::ids::{Micros, PartitionId, Tenant, Uuid};

use crate::Keyspace;
use crate::cut::RowKey;
use crate::describe::{Field, number, text};
use crate::kv::{Keyed, KvTable, KvView};
use crate::rows::{PutRow, RowError, TakeRow, VERSION};
use crate::tables::State;

/// Ids of queries are unique: their rows are nobody's in particular.
const NOBODY: Tenant = Tenant(NIL);
/// Characters of a partition's number, of a query's id and of a generation in a namespace.
const PARTITION_CHARS: usize = 16;
const QUERY_CHARS: usize = 36;
const GENERATION_CHARS: usize = 8;

/// Bytes of a key of a query's state at most: a store's key of 511 less tenant, length and namespace.
pub const QUERY_KEY_BYTES_MAX: usize = 511 - 17 - PARTITION_CHARS - QUERY_CHARS - GENERATION_CHARS;

/// The tables of stream processors.
#[derive(Debug, Default)]
pub(crate) struct Streams {
    pub(crate) queries: KvTable,
    pub(crate) rows: KvTable,
    /// Queries of which older generations may have rows.
    stale: BTreeSet<Uuid>,
}

impl Streams {
    pub(crate) fn has_garbage(&self) -> bool {
        !self.stale.is_empty()
    }

    /// Takes a query's row of the checkpoint.
    pub(crate) fn load_query(&mut self, put: &KvPut) -> Result<(), String> {
        self.queries.load(put)?;
        let row = self.queries.get(NOBODY, "", &put.key).ok_or("the row was just taken")?;
        let query = QueryView::of(row).map_err(|error| error.to_string())?;
        if query.swept.is_some() {
            self.stale.insert(query.id);
        }
        Ok(())
    }
}

/// A query as it is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueryView<'a> {
    /// Its id.
    pub id: Uuid,
    /// Whose.
    pub tenant: Tenant,
    /// Its name; unique among its tenant's.
    pub name: &'a str,
    /// The queue that it reads.
    pub source: &'a str,
    /// The queue that it writes, if it named one.
    pub sink: Option<&'a str>,
    /// Stands for what it does.
    pub config_hash: &'a str,
    /// When it was registered first.
    pub created: Micros,
    /// When it was registered last.
    pub updated: Micros,
    generation: u32,
    /// Older generations have no rows below this namespace; `None` when they have none at all.
    swept: Option<&'a str>,
}

impl<'a> QueryView<'a> {
    fn of(row: KvView<'a>) -> Result<Self, RowError> {
        let id = Uuid::parse(row.key())
            .ok_or_else(|| RowError("the key is not a valid id".to_owned()))?;
        let mut take = TakeRow::versioned(row.value())?;
        let query = Self {
            id,
            tenant: Tenant(take.uuid()?),
            name: take.text()?,
            source: take.text()?,
            sink: if take.byte()? == 0 { None } else { Some(take.text()?) },
            config_hash: take.text()?,
            created: row.created(),
            updated: row.updated(),
            generation: take.narrow("a generation")?,
            swept: if take.byte()? == 0 { None } else { Some(take.text()?) },
        };
        take.end()?;
        Ok(query)
    }

    fn row(&self) -> KvPut {
        let mut value = vec![VERSION];
        value.extend_from_slice(&self.tenant.0.0);
        value.put_text(self.name);
        value.put_text(self.source);
        put_option(&mut value, self.sink);
        value.put_text(self.config_hash);
        value.put_number(self.generation.into());
        put_option(&mut value, self.swept);
        KvPut {
            tenant: NOBODY,
            namespace: String::new(),
            key: self.id.to_string(),
            value: Bytes::from(value),
            version: 0,
            expires: None,
            created: self.created,
            updated: self.updated,
        }
    }
}

fn put_option(row: &mut Vec<u8>, text: Option<&str>) {
    row.push(u8::from(text.is_some()));
    if let Some(text) = text {
        row.put_text(text);
    }
}

/// Where the state of a query lies for a partition.
fn space(partition: PartitionId, query: Uuid, generation: u32) -> String {
    format!("{:016x}{query}{generation:08x}", partition.0)
}

/// Whether a namespace holds what a query kept before this generation.
fn is_older(space: &str, query: &str, generation: u32) -> bool {
    let rest = space.get(PARTITION_CHARS..).unwrap_or_default();
    rest.strip_prefix(query).is_some_and(|of| *of < *format!("{generation:08x}"))
}

/// The fields of a row of either table.
pub(crate) fn describe(keyspace: Keyspace, put: &KvPut) -> Result<Vec<Field>, RowError> {
    if keyspace == Keyspace::Queries {
        let mut alone = Streams::default();
        alone.load_query(put).map_err(RowError)?;
        let row = alone.queries.get(NOBODY, "", &put.key);
        let row = row.ok_or_else(|| RowError("the row was just taken".to_owned()))?;
        let query = QueryView::of(row)?;
        return Ok(vec![
            ("id", text(query.id)),
            ("tenant", text(query.tenant)),
            ("name", text(query.name)),
            ("source", text(query.source)),
            ("sink", text(query.sink.unwrap_or_default())),
            ("configHash", text(query.config_hash)),
            ("generation", number(query.generation)),
            ("createdUs", number(query.created.0)),
            ("updatedUs", number(query.updated.0)),
        ]);
    }
    let parts = put.namespace.split_at_checked(PARTITION_CHARS);
    let parts = parts.and_then(|(id, rest)| {
        let (query, generation) = rest.split_at_checked(QUERY_CHARS)?;
        Some((u64::from_str_radix(id, 16).ok()?, query, generation))
    });
    let (id, query, generation) =
        parts.ok_or_else(|| RowError("the key names no partition and query".to_owned()))?;
    Ok(vec![
        ("partition", number(id)),
        ("query", text(query)),
        ("generation", text(generation)),
        ("key", text(&put.key)),
        ("updatedUs", number(put.updated.0)),
        ("valueBytes", number(put.value.len() as u64)),
    ])
}

impl State {
    /// The query of this id.
    pub fn query(&self, id: Uuid) -> Option<QueryView<'_>> {
        QueryView::of(self.streams.queries.get(NOBODY, "", &id.to_string())?).ok()
    }

    /// The query of this name; looks at all of them, of which there are few.
    pub fn query_named(&self, tenant: Tenant, name: &str) -> Option<QueryView<'_>> {
        self.queries(tenant).find(|query| query.name == name)
    }

    /// A tenant's queries, by id.
    pub fn queries(&self, tenant: Tenant) -> impl Iterator<Item = QueryView<'_>> {
        let rows = self.streams.queries.rows_from(NOBODY, "", std::ops::Bound::Unbounded);
        rows.filter_map(|row| QueryView::of(row).ok()).filter(move |query| query.tenant == tenant)
    }

    pub(crate) fn query_tenants(&self) -> impl Iterator<Item = Tenant> + '_ {
        let rows = self.streams.queries.rows_from(NOBODY, "", std::ops::Bound::Unbounded);
        rows.filter_map(|row| Some(QueryView::of(row).ok()?.tenant))
    }

    /// The first partition above `after` for which any query has state.
    pub fn next_partition_with_state(&self, after: PartitionId) -> Option<PartitionId> {
        let from = format!("{:016x}", after.0.checked_add(1)?);
        let space = self.streams.rows.spaces_from(NOBODY, &from).next()?;
        u64::from_str_radix(space.get(..PARTITION_CHARS)?, 16).ok().map(PartitionId)
    }

    /// Whether any query has state for a partition.
    pub fn has_query_state(&self, partition: PartitionId) -> bool {
        let prefix = format!("{:016x}", partition.0);
        self.streams
            .rows
            .spaces_from(NOBODY, &prefix)
            .next()
            .is_some_and(|it| it.starts_with(&prefix))
    }

    /// What a query keeps for a partition, from a key on, in the order of the keys' bytes.
    pub fn query_state_from<'a>(
        &'a self,
        (query, partition): (Uuid, PartitionId),
        from: std::ops::Bound<&str>,
    ) -> impl Iterator<Item = KvView<'a>> + use<'a> {
        let generation = self.query(query).map_or(0, |query| query.generation);
        self.streams.rows.rows_from(NOBODY, &space(partition, query, generation), from)
    }

    /// Rows that all queries keep, and their bytes.
    pub fn query_state_totals(&self) -> crate::KvTotals {
        self.streams.rows.totals(NOBODY)
    }

    pub(crate) fn set_query(&mut self, set: &QuerySet) -> Result<(), String> {
        let before = self.query(set.id);
        let (mut generation, mut swept) = (0, None);
        if let Some(before) = before {
            (generation, swept) = (before.generation, before.swept.map(str::to_owned));
        }
        if set.reset {
            generation += 1;
            swept = Some(String::new());
        }
        if swept.is_some() {
            self.streams.stale.insert(set.id);
        }
        let row = QueryView {
            id: set.id,
            tenant: set.tenant,
            name: &set.name,
            source: &set.source,
            sink: set.sink.as_deref(),
            config_hash: &set.config_hash,
            created: set.created,
            updated: set.updated,
            generation,
            swept: swept.as_deref(),
        };
        self.put_query(&row.row())
    }

    fn put_query(&mut self, row: &KvPut) -> Result<(), String> {
        let (number, row, name) = self.streams.queries.made(row)?;
        self.changes.touch(&RowKey::Keyed(Keyed::Queries, name), &self.streams.queries);
        self.streams.queries.put(number, row);
        Ok(())
    }

    pub(crate) fn put_query_state(&mut self, put: &QueryStatePut) -> Result<(), String> {
        let query =
            self.query(put.query).ok_or_else(|| format!("query {} does not exist", put.query))?;
        let generation = query.generation;
        if self.partitions.get(put.partition).is_none() {
            return Err(format!("partition {} does not exist", put.partition));
        }
        let row = KvPut {
            tenant: NOBODY,
            namespace: space(put.partition, put.query, generation),
            key: put.key.clone(),
            value: put.value.clone(),
            version: 0,
            expires: None,
            created: put.updated,
            updated: put.updated,
        };
        let (number, row, name) = self.streams.rows.made(&row)?;
        self.changes.touch(&RowKey::Keyed(Keyed::QueryState, name), &self.streams.rows);
        self.streams.rows.put(number, row);
        Ok(())
    }

    /// Removes a row of a query's state; one that is not there is gone already.
    pub(crate) fn delete_query_state(
        &mut self,
        query: Uuid,
        partition: PartitionId,
        key: &str,
    ) -> Result<(), String> {
        let found = self.query(query).ok_or_else(|| format!("query {query} does not exist"))?;
        let space = space(partition, query, found.generation);
        self.drop_state_row(&space, key);
        Ok(())
    }

    fn drop_state_row(&mut self, space: &str, key: &str) {
        let Some(name) = self.streams.rows.name(NOBODY, space, key) else { return };
        self.changes.touch(&RowKey::Keyed(Keyed::QueryState, name.clone()), &self.streams.rows);
        self.streams.rows.remove(&name);
    }

    /// Removes one row of a namespace; an empty one is gone itself.
    fn drop_first_of(&mut self, space: &str) {
        let first = {
            let mut rows = self.streams.rows.rows_from(NOBODY, space, std::ops::Bound::Unbounded);
            rows.next().map(|row| row.key().to_owned())
        };
        if let Some(key) = first {
            self.drop_state_row(space, &key);
        }
    }

    /// A partition goes, and what queries keep for it.
    pub(crate) fn drop_query_state(&mut self, partition: PartitionId) {
        while self.drop_one_query_state(partition) {}
    }

    /// Removes one row of what queries keep for a partition; whether there was one.
    pub(crate) fn drop_one_query_state(&mut self, partition: PartitionId) -> bool {
        let prefix = format!("{:016x}", partition.0);
        let next = self.streams.rows.spaces_from(NOBODY, &prefix).next();
        let space = next.filter(|space| space.starts_with(&prefix)).cloned();
        if let Some(space) = &space {
            self.drop_first_of(space);
        }
        space.is_some()
    }

    /// Removes up to `left` rows of what queries kept before they were reset.
    pub(crate) fn sweep_queries(&mut self, left: &mut u32) {
        while *left > 0
            && let Some(id) = self.streams.stale.first().copied()
        {
            let Some(query) = self.query(id) else { return };
            let (generation, text) = (query.generation, id.to_string());
            let mut at = query.swept.map(str::to_owned);
            while let Some(from) = at.take_if(|_| *left > 0) {
                *left -= 1;
                let next = self.streams.rows.spaces_from(NOBODY, &from).next().cloned();
                at = next.map(|space| {
                    if is_older(&space, &text, generation) {
                        self.drop_first_of(&space);
                        return space.to_string();
                    }
                    // The first name above it.
                    format!("{space}\0")
                });
            }
            if at.is_none() {
                self.streams.stale.remove(&id);
            }
            let row = self.query(id).map(|query| QueryView { swept: at.as_deref(), ..query }.row());
            let put = row.map_or(Ok(()), |row| self.put_query(&row));
            debug_assert!(put.is_ok(), "the row was there before");
        }
    }
}
