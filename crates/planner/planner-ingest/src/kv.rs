//! Keys and their values: every condition is judged here, once, on what stands at that instant.
//!
//! A call is judged as a whole first and changes nothing; only when no required condition is lost, its changes become
//! effects. So a transaction can judge the keys that ride in it last and still leave nothing behind.

mod overlay;
mod page;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use queen_model::{Effect, KvPut};
use queen_ops::kv::{
    Expiry, KvAction, KvLost, KvOp, KvRead, KvRefused, KvResult, Number, READ_BYTES_MAX,
};
use queen_record::ids::{Micros, Tenant};
use queen_state::State;

use crate::draft::{Draft, Route};
pub use overlay::KvOverlay;
use page::Page;

/// A row as it stands, or as an entry in flight or an earlier operation leaves it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Standing {
    value: Bytes,
    version: u64,
    expires: Option<Micros>,
    created: Micros,
    updated: Micros,
}

impl Standing {
    fn is_live(&self, now: Micros) -> bool {
        self.expires.is_none_or(|at| at > now)
    }

    fn read(self, key: &str, with_value: bool) -> KvRead {
        let Self { value, version, expires, updated, .. } = self;
        let value = with_value.then_some(value);
        KvRead { key: key.to_owned(), value, version, expires, updated }
    }
}

/// Namespace and key.
type Name<'a> = (&'a str, &'a str);

/// A call that was judged, and what carrying it out changes.
#[derive(Debug)]
pub struct KvPlan<'a> {
    results: Vec<KvResult>,
    /// In the order of their versions.
    changes: Vec<(Name<'a>, Option<Standing>)>,
}

impl KvPlan<'_> {
    /// Makes its changes effects of the draft.
    pub fn carry_out(
        self,
        draft: &mut Draft<'_>,
        overlay: &mut KvOverlay,
        plan: u64,
        tenant: Tenant,
    ) -> Vec<KvResult> {
        for ((namespace, key), change) in self.changes {
            overlay.put(plan, tenant, namespace, key, change.clone());
            let bytes = 120 + namespace.len() + key.len();
            let (namespace, key) = (namespace.to_owned(), key.to_owned());
            let Some(Standing { value, version, expires, created, updated }) = change else {
                draft.add(Effect::KvDelete { tenant, namespace, key }, Route::Anywhere, bytes);
                continue;
            };
            let taken = draft.new_key_version();
            assert!(taken == version, "a key was judged to get version {version}, not {taken}");
            let bytes = bytes + value.len();
            let put = KvPut { tenant, namespace, key, value, version, expires, created, updated };
            draft.add(Effect::KvPut(put), Route::Anywhere, bytes);
        }
        self.results
    }

    /// The results of a call that only reads.
    pub fn into_results(self) -> Vec<KvResult> {
        self.results
    }

    /// Whether nothing changes.
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }
}

/// Judges the operations of a call; nothing changes until the plan is carried out, in the same draft with nothing between.
///
/// # Errors
/// The first required condition that is lost, in the order in which the operations are carried out.
pub fn judge<'a>(
    state: &State,
    overlay: &KvOverlay,
    draft: &Draft<'_>,
    tenant: Tenant,
    ops: &'a [KvOp],
) -> Result<KvPlan<'a>, KvRefused> {
    let (now, next) = (draft.now(), draft.next_key_version());
    let mut call = Call { state, overlay, tenant, now, next, own: BTreeMap::new() };
    let mut order: Vec<(usize, &KvOp)> = ops.iter().enumerate().collect();
    order.sort_by_key(|(at, op)| (rank(op), *at));
    let mut results: Vec<Option<KvResult>> = vec![None; ops.len()];
    let (mut changed, mut left) = (Vec::new(), READ_BYTES_MAX);
    for (at, op) in order {
        let (result, change) = call.operation(op, &mut left);
        if let KvResult::Judged { done: Err(lost), value, version } = &result
            && op.is_required
        {
            let (lost, version, value) = (*lost, *version, value.clone());
            return Err(KvRefused { at, lost, version, value });
        }
        if let Some(change) = change {
            let name = (&*op.namespace, op.key());
            changed.push((name, change.clone()));
            call.own.insert(name, change);
        }
        if let Some(slot) = results.get_mut(at) {
            *slot = Some(result);
        }
    }
    Ok(KvPlan { results: results.into_iter().flatten().collect(), changes: changed })
}

/// What an operation leaves: a row, none, or all as it was.
type Change = Option<Option<Standing>>;

struct Call<'a, 'v> {
    state: &'v State,
    overlay: &'v KvOverlay,
    tenant: Tenant,
    now: Micros,
    /// The version that the next written key gets.
    next: u64,
    /// What the call's own operations left.
    own: BTreeMap<Name<'a>, Option<Standing>>,
}

impl Call<'_, '_> {
    fn operation(&mut self, op: &KvOp, left: &mut usize) -> (KvResult, Change) {
        let namespace = &*op.namespace;
        match &op.action {
            KvAction::Get { key } => {
                let found = self.live(namespace, key).map(|row| row.read(key, true));
                (KvResult::Got(found), None)
            }
            KvAction::GetMany { keys } => (self.many(namespace, keys, left), None),
            KvAction::GetPrefix { prefix, after, limit, keys_only } => {
                let (after, limit, now) = (after.as_deref(), *limit, self.now);
                let page = Page { prefix, after, limit, now };
                (self.page(namespace, &page, *keys_only, left), None)
            }
            KvAction::Put { key, value, expires, expect } => {
                let live = self.live(namespace, key);
                if let Some(lost) = expect.and_then(|expect| lost(expect, live.as_ref())) {
                    return lost_to(lost, live);
                }
                let expires = expiry_time(*expires, self.now);
                self.written(value.clone(), expires, live.as_ref())
            }
            KvAction::Delete { key, expect } => self.delete(namespace, key, *expect),
            KvAction::Incr { key, delta, min, max, expires } => {
                let bounds = (min.as_ref(), max.as_ref());
                self.add(namespace, key, delta, bounds, *expires)
            }
            KvAction::Check { key, expect } => {
                let live = self.live(namespace, key);
                match lost(*expect, live.as_ref()) {
                    Some(lost) => lost_to(lost, live),
                    None => {
                        (KvResult::Judged { done: Ok(()), value: None, version: *expect }, None)
                    }
                }
            }
        }
    }

    /// The row of a key, expired or not.
    fn standing(&self, namespace: &str, key: &str) -> Option<Standing> {
        if let Some(own) = self.own.get(&(namespace, key)) {
            return own.clone();
        }
        if let Some(pending) = self.overlay.get(self.tenant, namespace, key) {
            return pending.clone();
        }
        self.state.kv(self.tenant, namespace, key).map(page::of_view)
    }

    fn live(&self, namespace: &str, key: &str) -> Option<Standing> {
        self.standing(namespace, key).filter(|row| row.is_live(self.now))
    }

    fn written(
        &mut self,
        value: Bytes,
        expires: Option<Micros>,
        live: Option<&Standing>,
    ) -> (KvResult, Change) {
        let (version, updated) = (self.next, self.now);
        self.next += 1;
        let created = live.map_or(updated, |row| row.created);
        let result = KvResult::Judged { done: Ok(()), value: Some(value.clone()), version };
        (result, Some(Some(Standing { value, version, expires, created, updated })))
    }

    fn delete(&self, namespace: &str, key: &str, expect: Option<u64>) -> (KvResult, Change) {
        let standing = self.standing(namespace, key);
        let was_there = standing.is_some();
        let live = standing.filter(|row| row.is_live(self.now));
        // What has expired goes with the call that met it.
        let gone = was_there.then_some(None);
        match (expect, live) {
            (None, None) => (lost_to(KvLost::Absent, None).0, gone),
            (Some(expect), live) if lost(expect, live.as_ref()).is_some() => {
                let lost = lost(expect, live.as_ref()).unwrap_or(KvLost::Version);
                lost_to(lost, live)
            }
            (_, live) => {
                let (value, version) = live.map_or((None, 0), |row| (Some(row.value), row.version));
                (KvResult::Judged { done: Ok(()), value, version }, gone)
            }
        }
    }

    fn add(
        &mut self,
        namespace: &str,
        key: &str,
        delta: &Number,
        (min, max): (Option<&Number>, Option<&Number>),
        expires: Expiry,
    ) -> (KvResult, Change) {
        let live = self.live(namespace, key);
        let old = match &live {
            None => Some(Number::default()),
            Some(row) => std::str::from_utf8(&row.value).ok().and_then(Number::stored),
        };
        let Some(old) = old else { return lost_to(KvLost::Type, live) };
        let sum = old.plus(delta);
        if min.is_some_and(|min| sum < *min) || max.is_some_and(|max| sum > *max) {
            let version = live.map_or(0, |row| row.version);
            let (done, value) = (Err(KvLost::Limit), Some(Bytes::from(old.text())));
            return (KvResult::Judged { done, value, version }, None);
        }
        let expires = match &live {
            Some(row) => row.expires,
            None => expiry_time(expires, self.now),
        };
        self.written(Bytes::from(sum.text()), expires, live.as_ref())
    }

    fn many(&self, namespace: &str, keys: &[String], left: &mut usize) -> KvResult {
        let (mut rows, mut missing, mut is_cut) = (BTreeMap::new(), Vec::new(), false);
        let mut seen = BTreeSet::new();
        for key in keys {
            if !seen.insert(key) {
                continue;
            }
            let Some(row) = self.live(namespace, key) else {
                missing.push(key.clone());
                continue;
            };
            let bytes = key.len() + row.value.len();
            if bytes > *left && !rows.is_empty() {
                is_cut = true;
                continue;
            }
            *left = left.saturating_sub(bytes);
            rows.insert(key, row.read(key, true));
        }
        KvResult::Many { rows: rows.into_values().collect(), missing, is_cut }
    }

    fn page(
        &self,
        namespace: &str,
        page: &Page<'_>,
        keys_only: bool,
        left: &mut usize,
    ) -> KvResult {
        let own = self.own.iter().filter(|((of, _), _)| *of == namespace);
        let own = own.map(|((_, key), row)| (*key, row.as_ref()));
        let pending = self.overlay.of(self.tenant, namespace).chain(own).collect();
        let mut rows = Vec::new();
        for (key, row) in page.rows(self.state, self.tenant, namespace, &pending) {
            if !row.is_live(self.now) {
                continue;
            }
            let bytes = key.len() + if keys_only { 0 } else { row.value.len() };
            if rows.len() >= page.limit || (bytes > *left && !rows.is_empty()) {
                return KvResult::Page { rows, is_cut: true };
            }
            *left = left.saturating_sub(bytes);
            rows.push(row.read(&key, !keys_only));
        }
        KvResult::Page { rows, is_cut: false }
    }
}

/// What is lost when a key must have this version and this stands there.
fn lost(expect: u64, live: Option<&Standing>) -> Option<KvLost> {
    match (expect, live) {
        (0, None) => None,
        (0, Some(_)) => Some(KvLost::Exists),
        (_, None) => Some(KvLost::Absent),
        (expect, Some(row)) => (row.version != expect).then_some(KvLost::Version),
    }
}

/// A condition lost to what stands there.
fn lost_to(lost: KvLost, live: Option<Standing>) -> (KvResult, Change) {
    let (value, version) = live.map_or((None, 0), |row| (Some(row.value), row.version));
    (KvResult::Judged { done: Err(lost), value, version }, None)
}

/// Removes keys that have expired, at most `limit`, and none that an entry in flight changes; returns how many.
pub fn sweep(
    state: &State,
    overlay: &mut KvOverlay,
    draft: &mut Draft<'_>,
    plan: u64,
    limit: usize,
) -> usize {
    let now = draft.now();
    let mut removed = 0;
    for (tenant, namespace, row) in state.kv_expired(now) {
        if removed >= limit {
            break;
        }
        if overlay.get(tenant, namespace, row.key()).is_some() {
            continue;
        }
        overlay.put(plan, tenant, namespace, row.key(), None);
        let (namespace, key) = (namespace.to_owned(), row.key().to_owned());
        let bytes = 64 + namespace.len() + key.len();
        draft.add(Effect::KvDelete { tenant, namespace, key }, Route::Anywhere, bytes);
        removed += 1;
    }
    removed
}

fn expiry_time(expiry: Expiry, now: Micros) -> Option<Micros> {
    match expiry {
        Expiry::Never => None,
        Expiry::After(seconds) => Some(now.plus_seconds(seconds)),
    }
}

/// Operations run in key order. Reads of several keys come last, to see what the call writes.
fn rank(op: &KvOp) -> (bool, &str, &str) {
    let is_last = matches!(op.action, KvAction::GetMany { .. } | KvAction::GetPrefix { .. });
    (is_last, &op.namespace, op.key())
}
