//! A page of keys: what is applied, and over it what is in flight.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use queen_record::ids::{Micros, Tenant};
use queen_state::{KvView, State};

use super::Standing;

/// Which keys.
pub(super) struct Page<'a> {
    pub(super) prefix: &'a str,
    pub(super) after: Option<&'a str>,
    pub(super) limit: usize,
    /// What has expired by then is not there: it is not even copied, for there may be much of it.
    pub(super) now: Micros,
}

/// A stored row, copied.
pub(super) fn of_view(view: KvView<'_>) -> Standing {
    Standing {
        value: Bytes::copy_from_slice(view.value()),
        version: view.version(),
        expires: view.expires(),
        created: view.created(),
        updated: view.updated(),
    }
}

impl Page<'_> {
    fn from(&self) -> Bound<&str> {
        match self.after {
            Some(after) if after >= self.prefix => Bound::Excluded(after),
            _ => Bound::Included(self.prefix),
        }
    }

    /// Every row from there on, in the order of the keys; `pending` says what becomes of some, the last of equals counts.
    pub(super) fn rows<'v>(
        &self,
        state: &'v State,
        tenant: Tenant,
        namespace: &str,
        pending: &BTreeMap<&'v str, Option<&'v Standing>>,
    ) -> impl Iterator<Item = (String, Standing)> {
        let from = self.from();
        let mut pending: BTreeMap<&str, Option<Standing>> = pending
            .range::<str, _>((from, Bound::Unbounded))
            .take_while(|(key, _)| key.starts_with(self.prefix))
            .map(|(key, row)| (*key, row.cloned()))
            .collect();
        let stored = state.kv_from(tenant, namespace, from);
        let stored = stored.take_while(|view| view.key().starts_with(self.prefix));
        let is_live = |view: &KvView<'_>| view.expires().is_none_or(|at| at > self.now);
        let mut stored = stored.filter(is_live).peekable();
        std::iter::from_fn(move || {
            loop {
                let next = stored.peek().map(KvView::key);
                let first = pending.first_key_value().map(|(key, _)| *key);
                match (next, first) {
                    (Some(key), Some(changed)) if changed > key => {
                        return stored.next().map(|view| (view.key().to_owned(), of_view(view)));
                    }
                    (Some(_), None) => {
                        return stored.next().map(|view| (view.key().to_owned(), of_view(view)));
                    }
                    (None, None) => return None,
                    (next, Some(changed)) => {
                        if next == Some(changed) {
                            stored.next();
                        }
                        let (key, row) = pending.pop_first()?;
                        if let Some(row) = row {
                            return Some((key.to_owned(), row));
                        }
                    }
                }
            }
        })
    }
}
