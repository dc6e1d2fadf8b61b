//! Keys and their values, by key and by expiry.
//!
//! A row is one allocation that both indexes share: two ordered sets of thin pointers cost less than a copy of the key.

#[cfg(any(test, feature = "invariants"))]
mod check;

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use queen_model::{KvPut, LOCK_NAMESPACE};
use queen_record::ids::{Micros, Tenant};
use triomphe::ThinArc;

use crate::Keyspace;
use crate::clock::Step;
use crate::cut::{RowKey, Rows};
use crate::tables::State;

/// The expiry of a row that has none.
const NEVER: i64 = i64::MAX;

/// What a row has beside its key and its value.
#[derive(Clone, Copy, Debug)]
struct Head {
    version: u64,
    expires: i64,
    created: Micros,
    updated: Micros,
    /// Number of the namespace.
    space: u32,
    key_len: u16,
}

/// One row: its head, the bytes of its key, those of its value.
#[derive(Clone, Debug)]
pub(crate) struct Row(ThinArc<Head, u8>);

impl Row {
    fn new(space: u32, put: &KvPut) -> Result<Self, String> {
        let key_len = u16::try_from(put.key.len())
            .map_err(|_| format!("a key has {} bytes", put.key.len()))?;
        let head = Head {
            version: put.version,
            expires: put.expires.map_or(NEVER, |at| at.0),
            created: put.created,
            updated: put.updated,
            space,
            key_len,
        };
        let bytes = [put.key.as_bytes(), &put.value].concat();
        Ok(Self(ThinArc::from_header_and_slice(head, &bytes)))
    }

    fn head(&self) -> &Head {
        &self.0.header.header
    }

    /// Bytes of key and value.
    fn len(&self) -> usize {
        self.0.slice.len()
    }

    fn key(&self) -> &[u8] {
        self.0.slice.get(..usize::from(self.head().key_len)).unwrap_or_default()
    }

    fn value(&self) -> &[u8] {
        self.0.slice.get(usize::from(self.head().key_len)..).unwrap_or_default()
    }
}

/// A row in the order of keys.
#[derive(Clone, Debug)]
pub(crate) struct ByKey(Row);

impl ByKey {
    pub(crate) fn view(&self) -> KvView<'_> {
        KvView { row: &self.0 }
    }
}

impl std::borrow::Borrow<[u8]> for ByKey {
    fn borrow(&self) -> &[u8] {
        self.0.key()
    }
}

impl PartialEq for ByKey {
    fn eq(&self, other: &Self) -> bool {
        self.0.key() == other.0.key()
    }
}

impl Eq for ByKey {}

impl PartialOrd for ByKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ByKey {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.key().cmp(other.0.key())
    }
}

/// A row in the order of expiry; of two that expire together, in that of their places.
#[derive(Clone, Debug)]
struct ByExpiry(Row);

impl ByExpiry {
    fn rank(&self) -> (i64, u32, &[u8]) {
        (self.0.head().expires, self.0.head().space, self.0.key())
    }
}

impl PartialEq for ByExpiry {
    fn eq(&self, other: &Self) -> bool {
        self.rank() == other.rank()
    }
}

impl Eq for ByExpiry {}

impl PartialOrd for ByExpiry {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ByExpiry {
    fn cmp(&self, other: &Self) -> Ordering {
        self.rank().cmp(&other.rank())
    }
}

/// The tables whose rows are kept like keys, in stored order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Keyed {
    Kv,
    Timers,
    Queries,
    QueryState,
}

impl Keyed {
    pub(crate) const ALL: [Self; 4] = [Self::Kv, Self::Timers, Self::Queries, Self::QueryState];

    pub(crate) fn keyspace(self) -> Keyspace {
        match self {
            Self::Kv => Keyspace::Kv,
            Self::Timers => Keyspace::Timers,
            Self::Queries => Keyspace::Queries,
            Self::QueryState => Keyspace::QueryState,
        }
    }
}

/// Whose keys, and which namespace of theirs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SpaceName {
    pub(crate) tenant: Tenant,
    pub(crate) namespace: Arc<str>,
}

/// The identity of a row, alive beyond it.
#[derive(Clone, Debug)]
pub(crate) struct KvName {
    pub(crate) space: Arc<SpaceName>,
    /// A row of this key, not necessarily the one that stands there.
    row: Row,
}

impl KvName {
    /// The write that made the row from which this name was taken.
    pub(crate) fn to_put(&self) -> KvPut {
        let row = KvView { row: &self.row };
        KvPut {
            tenant: self.space.tenant,
            namespace: self.space.namespace.to_string(),
            key: row.key().to_owned(),
            value: row.value().to_vec().into(),
            version: row.version(),
            expires: row.expires(),
            created: row.created(),
            updated: row.updated(),
        }
    }

    pub(crate) fn key(&self) -> &[u8] {
        self.row.key()
    }
}

impl PartialEq for KvName {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for KvName {}

impl PartialOrd for KvName {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for KvName {
    fn cmp(&self, other: &Self) -> Ordering {
        self.space.cmp(&other.space).then_with(|| self.key().cmp(other.key()))
    }
}

#[derive(Debug)]
struct Space {
    name: Arc<SpaceName>,
    rows: BTreeSet<ByKey>,
}

/// The keys of all tenants.
#[derive(Debug, Default)]
pub(crate) struct KvTable {
    names: BTreeMap<Tenant, BTreeMap<Arc<str>, u32>>,
    /// By number. Numbers of empty namespaces are given out again: no row refers to them.
    spaces: Vec<Option<Space>>,
    free: Vec<u32>,
    expiring: BTreeSet<ByExpiry>,
    totals: BTreeMap<Tenant, KvTotals>,
}

impl KvTable {
    pub(crate) fn number(&self, tenant: Tenant, namespace: &str) -> Option<u32> {
        self.names.get(&tenant)?.get(namespace).copied()
    }

    fn space(&self, number: u32) -> Option<&Space> {
        self.spaces.get(number as usize)?.as_ref()
    }

    /// A tenant's namespaces by name, each with the number of its rows.
    pub(crate) fn namespaces(&self, tenant: Tenant) -> impl Iterator<Item = (&str, u64)> + '_ {
        self.names.get(&tenant).into_iter().flatten().filter_map(|(name, number)| {
            let space = self.space(*number)?;
            Some((&**name, space.rows.len() as u64))
        })
    }

    fn space_named(&self, tenant: Tenant, namespace: &str) -> Option<&Space> {
        self.space(self.number(tenant, namespace)?)
    }

    fn space_of_new(&mut self, tenant: Tenant, namespace: &str) -> u32 {
        if let Some(number) = self.number(tenant, namespace) {
            return number;
        }
        let namespace: Arc<str> = Arc::from(namespace);
        let name = Arc::new(SpaceName { tenant, namespace: namespace.clone() });
        let space = Some(Space { name, rows: BTreeSet::new() });
        let number = if let Some(number) = self.free.pop() {
            if let Some(slot) = self.spaces.get_mut(number as usize) {
                *slot = space;
            }
            number
        } else {
            self.spaces.push(space);
            // A namespace takes more than a byte: there are never this many.
            u32::try_from(self.spaces.len() - 1).unwrap_or(u32::MAX)
        };
        self.names.entry(tenant).or_default().insert(namespace, number);
        number
    }

    /// A row of this key, and the name of the key.
    pub(crate) fn made(&mut self, put: &KvPut) -> Result<(u32, Row, KvName), String> {
        let number = self.space_of_new(put.tenant, &put.namespace);
        let row = Row::new(number, put)?;
        let space = self.space(number).ok_or("the namespace was just made")?;
        let name = KvName { space: space.name.clone(), row: row.clone() };
        Ok((number, row, name))
    }

    pub(crate) fn put(&mut self, number: u32, row: Row) {
        let Some(Some(space)) = self.spaces.get_mut(number as usize) else { return };
        let tenant = space.name.tenant;
        let old = space.rows.replace(ByKey(row.clone()));
        if let Some(ByKey(old)) = old {
            self.forget(tenant, &old);
        }
        let totals = self.totals.entry(tenant).or_default();
        totals.rows += 1;
        totals.bytes += row.len() as u64;
        if row.head().expires != NEVER {
            self.expiring.insert(ByExpiry(row));
        }
    }

    pub(crate) fn remove(&mut self, name: &KvName) {
        let (tenant, namespace) = (name.space.tenant, &name.space.namespace);
        let Some(number) = self.number(tenant, namespace) else { return };
        let Some(slot) = self.spaces.get_mut(number as usize) else { return };
        let Some(space) = slot else { return };
        let Some(ByKey(old)) = space.rows.take(name.key()) else { return };
        if space.rows.is_empty() {
            *slot = None;
            self.free.push(number);
            if let Some(names) = self.names.get_mut(&tenant) {
                names.remove(namespace);
                if names.is_empty() {
                    self.names.remove(&tenant);
                }
            }
        }
        self.forget(tenant, &old);
    }

    fn forget(&mut self, tenant: Tenant, old: &Row) {
        let totals = self.totals.entry(tenant).or_default();
        totals.rows -= 1;
        totals.bytes -= old.len() as u64;
        if totals.rows == 0 {
            self.totals.remove(&tenant);
        }
        if old.head().expires != NEVER {
            self.expiring.remove(&ByExpiry(old.clone()));
        }
    }

    /// The row of a key.
    pub(crate) fn get(&self, tenant: Tenant, namespace: &str, key: &str) -> Option<KvView<'_>> {
        let space = self.space_named(tenant, namespace)?;
        space.rows.get(key.as_bytes()).map(|row| KvView { row: &row.0 })
    }

    /// The name of a key that is there.
    pub(crate) fn name(&self, tenant: Tenant, namespace: &str, key: &str) -> Option<KvName> {
        let space = self.space_named(tenant, namespace)?;
        let row = space.rows.get(key.as_bytes())?;
        Some(KvName { space: space.name.clone(), row: row.0.clone() })
    }

    /// The rows of a namespace from a key on, in the order of the keys' bytes.
    pub(crate) fn rows_from<'a>(
        &'a self,
        tenant: Tenant,
        namespace: &str,
        from: Bound<&str>,
    ) -> impl Iterator<Item = KvView<'a>> + use<'a> {
        let space = self.space_named(tenant, namespace);
        let range = (from.map(str::as_bytes), Bound::Unbounded);
        let rows = space.map(|space| space.rows.range::<[u8], _>(range));
        rows.into_iter().flatten().map(|row| KvView { row: &row.0 })
    }

    /// The namespaces of a tenant from a name on.
    pub(crate) fn spaces_from(
        &self,
        tenant: Tenant,
        from: &str,
    ) -> impl Iterator<Item = &Arc<str>> + '_ {
        let range = (Bound::Included(from), Bound::Unbounded);
        let names = self.names.get(&tenant).map(|names| names.range::<str, _>(range));
        names.into_iter().flatten().map(|(name, _)| name)
    }

    pub(crate) fn first_expiry(&self) -> Option<Micros> {
        self.expiring.first().map(|row| Micros(row.0.head().expires))
    }

    /// The rows that expire at `now` or before, first those that did first: tenant, namespace and row.
    pub(crate) fn expired(
        &self,
        now: Micros,
    ) -> impl Iterator<Item = (Tenant, &str, KvView<'_>)> + '_ {
        self.expired_after(now, None)
    }

    /// The rows whose expiry a step moves, each with its new one. `may_move` gets the namespace.
    pub(crate) fn moved_by(
        &self,
        step: Step,
        may_move: impl Fn(&str, KvView<'_>) -> bool,
    ) -> Vec<(KvName, Micros)> {
        let rows = self.expired(Micros(NEVER)).filter(|(_, space, row)| may_move(space, *row));
        let moved = rows.filter_map(|(tenant, namespace, row)| {
            let expires = step.moved(row.updated(), row.expires()?)?;
            Some((self.name(tenant, namespace, row.key())?, expires))
        });
        moved.collect()
    }

    pub(crate) fn namespace_of(&self, row: KvView<'_>) -> Option<&str> {
        Some(&self.space(row.row.head().space)?.name.namespace)
    }

    /// [`Self::expired`] behind a row that may be gone.
    pub(crate) fn expired_after(
        &self,
        now: Micros,
        after: Option<Row>,
    ) -> impl Iterator<Item = (Tenant, &str, KvView<'_>)> + '_ {
        let from = after.map_or(Bound::Unbounded, |row| Bound::Excluded(ByExpiry(row)));
        let later = self.expiring.range((from, Bound::Unbounded));
        later.take_while(move |row| row.0.head().expires <= now.0).filter_map(|row| {
            let name = &self.space(row.0.head().space)?.name;
            Some((name.tenant, &*name.namespace, KvView { row: &row.0 }))
        })
    }

    pub(crate) fn tenants(&self) -> impl Iterator<Item = Tenant> + '_ {
        self.totals.iter().filter(|(_, totals)| totals.rows > 0).map(|(tenant, _)| *tenant)
    }

    pub(crate) fn totals(&self, tenant: Tenant) -> KvTotals {
        self.totals.get(&tenant).copied().unwrap_or_default()
    }

    /// Puts a row of the checkpoint.
    pub(crate) fn load(&mut self, put: &KvPut) -> Result<(), String> {
        let (number, row, _) = self.made(put)?;
        self.put(number, row);
        Ok(())
    }

    /// The row of a name.
    pub(crate) fn view(&self, name: &KvName) -> Option<KvView<'_>> {
        let space = self.space_named(name.space.tenant, &name.space.namespace)?;
        space.rows.get(name.key()).map(|row| KvView { row: &row.0 })
    }

    /// The names of all rows above one, in the order of their names.
    pub(crate) fn names_above<'a>(
        &'a self,
        last: Option<&KvName>,
    ) -> impl Iterator<Item = KvName> + use<'a> {
        let from = last.map(|last| (last.space.clone(), last.clone()));
        let spaces = self.names.values().flat_map(BTreeMap::values);
        let spaces = spaces.filter_map(|number| self.space(*number));
        spaces.flat_map(move |space| {
            let low = match &from {
                Some((at, _)) if space.name < *at => None,
                Some((at, last)) if space.name == *at => Some(Bound::Excluded(last.key().to_vec())),
                _ => Some(Bound::Unbounded),
            };
            let rows = low.map(|low| {
                let low = match &low {
                    Bound::Excluded(key) => Bound::Excluded(&**key),
                    _ => Bound::Unbounded,
                };
                space.rows.range::<[u8], _>((low, Bound::Unbounded))
            });
            rows.into_iter()
                .flatten()
                .map(|row| KvName { space: space.name.clone(), row: row.0.clone() })
        })
    }
}

/// A key as it is stored. It may have expired: whether it counts is its reader's to say.
#[derive(Clone, Copy, Debug)]
pub struct KvView<'a> {
    row: &'a Row,
}

impl<'a> KvView<'a> {
    /// The key.
    pub fn key(&self) -> &'a str {
        // Only text becomes a key.
        std::str::from_utf8(self.row.key()).unwrap_or_default()
    }

    /// The value's JSON.
    pub fn value(&self) -> &'a [u8] {
        self.row.value()
    }

    /// The version.
    pub fn version(&self) -> u64 {
        self.row.head().version
    }

    /// The number of its namespace, and the row in the order of keys.
    pub(crate) fn place(self) -> (u32, ByKey) {
        (self.row.head().space, ByKey(self.row.clone()))
    }

    pub(crate) fn to_row(self) -> Row {
        self.row.clone()
    }

    /// From then on it counts as absent.
    pub fn expires(&self) -> Option<Micros> {
        Some(self.row.head().expires).filter(|at| *at != NEVER).map(Micros)
    }

    /// When the key came to be.
    pub fn created(&self) -> Micros {
        self.row.head().created
    }

    /// When it was written.
    pub fn updated(&self) -> Micros {
        self.row.head().updated
    }
}

/// How much the keys of a tenant are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KvTotals {
    /// Keys, expired ones included until they are removed.
    pub rows: u64,
    /// Bytes of keys and values.
    pub bytes: u64,
}

impl Rows for KvTable {
    fn encode(&self, key: &RowKey) -> Option<Vec<u8>> {
        let RowKey::Keyed(_, name) = key else { return None };
        self.view(name).map(crate::rows::kv_row)
    }
}

impl State {
    /// The row of a key.
    pub fn kv(&self, tenant: Tenant, namespace: &str, key: &str) -> Option<KvView<'_>> {
        self.kv.get(tenant, namespace, key)
    }

    /// The rows of a namespace from a key on, in the order of the keys' bytes.
    pub fn kv_from<'a>(
        &'a self,
        tenant: Tenant,
        namespace: &str,
        from: Bound<&str>,
    ) -> impl Iterator<Item = KvView<'a>> + use<'a> {
        self.kv.rows_from(tenant, namespace, from)
    }

    /// The namespaces of a tenant with the number of their keys, in the order of their names.
    pub fn kv_namespaces(&self, tenant: Tenant) -> impl Iterator<Item = (&str, u64)> + '_ {
        self.kv.namespaces(tenant)
    }

    /// The tenants that have keys in a namespace.
    pub fn kv_tenants<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = Tenant> + 'a {
        let all = self.kv.names.iter();
        all.filter(move |(_, names)| names.contains_key(namespace)).map(|(tenant, _)| *tenant)
    }

    /// When the first key expires.
    pub fn kv_first_expiry(&self) -> Option<Micros> {
        self.kv.first_expiry()
    }

    /// The keys that expire at `now` or before, first those that did first: tenant, namespace and row.
    pub fn kv_expired(&self, now: Micros) -> impl Iterator<Item = (Tenant, &str, KvView<'_>)> + '_ {
        self.kv.expired(now)
    }

    /// How much the keys of a tenant are.
    pub fn kv_totals(&self, tenant: Tenant) -> KvTotals {
        self.kv.totals(tenant)
    }

    /// The lock permits of all tenants, including expired ones.
    pub fn locks(&self) -> impl Iterator<Item = (Tenant, KvView<'_>)> + '_ {
        self.kv.names.keys().flat_map(|tenant| {
            self.kv_from(*tenant, LOCK_NAMESPACE, Bound::Unbounded).map(|row| (*tenant, row))
        })
    }

    pub(crate) fn extend_locks(&mut self, by_us: i64) -> Result<(), String> {
        let extended = self.locks().map(|(tenant, row)| KvPut {
            tenant,
            namespace: LOCK_NAMESPACE.to_owned(),
            key: row.key().to_owned(),
            value: row.value().to_vec().into(),
            version: row.version(),
            expires: row.expires().map(|at| Micros(at.0.saturating_add(by_us))),
            created: row.created(),
            updated: row.updated(),
        });
        extended.collect::<Vec<_>>().iter().try_for_each(|put| self.put_kv(put))
    }

    /// Writes a key; the caller has checked the version.
    pub(crate) fn put_kv(&mut self, put: &KvPut) -> Result<(), String> {
        let (number, row, name) = self.kv.made(put)?;
        self.changes.touch(&RowKey::Keyed(Keyed::Kv, name), &self.kv);
        self.kv.put(number, row);
        Ok(())
    }

    pub(crate) fn delete_kv(
        &mut self,
        tenant: Tenant,
        namespace: &str,
        key: &str,
    ) -> Result<(), String> {
        let name = self.kv.name(tenant, namespace, key);
        let name =
            name.ok_or_else(|| format!("key {key} of namespace {namespace} does not exist"))?;
        self.changes.touch(&RowKey::Keyed(Keyed::Kv, name.clone()), &self.kv);
        self.kv.remove(&name);
        Ok(())
    }
}
