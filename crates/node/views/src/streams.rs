//! What a query keeps for a partition.

use std::collections::BTreeSet;
use std::ops::Bound;

use bytes::Bytes;
use queen_api::{CallError, QueryStateQuery, QueryStateRow};
use queen_model::Refusal;
use queen_state::KvView;

use crate::Views;

/// Rows looked at under one hold of the state.
const HELD_ROWS: usize = 2000;
/// Bytes of keys and values in one answer.
const BYTES_MAX: usize = 32 << 20;

/// The rows asked for, in the order of their keys' bytes; `None` without such a query or partition.
pub fn query_state(
    views: &Views,
    query: &QueryStateQuery,
) -> Result<Option<Vec<QueryStateRow>>, CallError> {
    let mut found = Found::default();
    // In their order, and none twice.
    let keys: Option<BTreeSet<&str>> =
        query.keys.as_ref().map(|keys| keys.iter().map(String::as_str).collect());
    let mut last: Option<String> = None;
    loop {
        let state = views.state.read();
        let of = (query.query, query.partition);
        let has_query = state.query(query.query).is_some_and(|known| known.tenant == query.tenant);
        let row = state.partition(query.partition);
        let queue = row.and_then(|row| state.queue_by_number(row.queue));
        if !has_query || queue.is_none_or(|queue| queue.tenant != query.tenant) {
            return Ok(None);
        }
        if let Some(keys) = &keys {
            let above = last.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
            let mut left = keys.range::<str, _>((above, Bound::Unbounded));
            for key in left.by_ref().take(HELD_ROWS) {
                let row = state.query_state_from(of, Bound::Included(key)).next();
                let row = row.filter(|row| row.key() == *key && key.starts_with(&query.prefix));
                row.map_or(Ok(()), |row| found.add(row))?;
                last = Some((*key).to_owned());
            }
            if left.next().is_none() {
                return Ok(Some(found.rows));
            }
            continue;
        }
        let from = last.as_deref().map_or(Bound::Included(&*query.prefix), Bound::Excluded);
        let mut looked = 0;
        for row in state.query_state_from(of, from).take(HELD_ROWS) {
            if !row.key().starts_with(&query.prefix) {
                return Ok(Some(found.rows));
            }
            looked += 1;
            found.add(row)?;
        }
        if looked < HELD_ROWS {
            return Ok(Some(found.rows));
        }
        last = found.rows.last().map(|row| row.key.clone());
    }
}

#[derive(Default)]
struct Found {
    rows: Vec<QueryStateRow>,
    bytes: usize,
}

impl Found {
    fn add(&mut self, row: KvView<'_>) -> Result<(), CallError> {
        self.bytes += row.key().len() + row.value().len();
        if self.bytes > BYTES_MAX {
            // The client wants all of a partition's state or none: a part of it would be taken for the whole.
            let text = format!(
                "the query state for this partition is larger than {BYTES_MAX} bytes: request specific keys or a key_prefix"
            );
            return Err(Refusal::BadRequest(text).into());
        }
        self.rows.push(QueryStateRow {
            key: row.key().to_owned(),
            value: Bytes::copy_from_slice(row.value()),
            updated: row.updated(),
        });
        Ok(())
    }
}
