//! Keys for a person who looks through them: as of the last applied entry.

use std::ops::Bound;

use bytes::Bytes;
use queen_api::{KvNamespace, KvPage, KvQuery, KvRow};
use queen_ops::kv::READ_BYTES_MAX;
use queen_record::ids::Tenant;

use crate::Views;

/// Rows looked at under one hold of the state.
const HELD_ROWS: usize = 2000;

/// The namespaces of a tenant, in the order of their names.
pub fn kv_namespaces(views: &Views, tenant: Tenant) -> Vec<KvNamespace> {
    let state = views.state.read();
    let spaces = state.kv_namespaces(tenant);
    spaces.map(|(name, keys)| KvNamespace { name: name.to_owned(), keys }).collect()
}

/// A page of a namespace. Keys that change while it is made are in it as they were or as they are.
pub fn kv_page(views: &Views, query: &KvQuery) -> KvPage {
    let mut page = KvPage { rows: Vec::new(), is_cut: false, bytes: 0 };
    let (now, most) = (views.clock.now(), READ_BYTES_MAX as u64);
    let mut last = query.after.clone().filter(|after| *after >= query.prefix);
    loop {
        let state = views.state.read();
        let from = match &last {
            Some(last) => Bound::Excluded(&**last),
            None => Bound::Included(&*query.prefix),
        };
        let (mut looked, mut next) = (0, None);
        for view in state.kv_from(query.tenant, &query.namespace, from) {
            if looked >= HELD_ROWS {
                break;
            }
            looked += 1;
            if !view.key().starts_with(&query.prefix) {
                return page;
            }
            let is_expired = view.expires().is_some_and(|at| at <= now);
            next = Some(view.key().to_owned());
            if is_expired && !query.include_expired {
                continue;
            }
            let value = (!query.keys_only).then(|| Bytes::copy_from_slice(view.value()));
            let bytes = (view.key().len() + value.as_ref().map_or(0, Bytes::len)) as u64;
            let is_full = page.rows.len() >= query.limit || page.bytes + bytes > most;
            if is_full && !page.rows.is_empty() {
                page.is_cut = true;
                return page;
            }
            page.bytes += bytes;
            page.rows.push(KvRow {
                key: view.key().to_owned(),
                value,
                version: view.version(),
                expires: view.expires(),
                updated: view.updated(),
                is_expired,
            });
        }
        if looked < HELD_ROWS {
            return page;
        }
        last = next;
    }
}
