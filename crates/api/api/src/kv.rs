//! Keys as a person looks through them.

use bytes::Bytes;
use queen_record::ids::{Micros, Tenant};

/// A namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KvNamespace {
    /// Its name.
    pub name: String,
    /// Its keys, expired ones included until they are removed.
    pub keys: u64,
}

/// Which keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KvQuery {
    /// Whose.
    pub tenant: Tenant,
    /// Namespace.
    pub namespace: String,
    /// What the keys begin with; it may be empty.
    pub prefix: String,
    /// Only keys above this one.
    pub after: Option<String>,
    /// Keys at most.
    pub limit: usize,
    /// Whether values are left out.
    pub keys_only: bool,
    /// Whether keys that have expired are shown too.
    pub include_expired: bool,
}

/// A key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KvRow {
    /// The key.
    pub key: String,
    /// Its value; `None` when it was not asked for.
    pub value: Option<Bytes>,
    /// Its version.
    pub version: u64,
    /// When it expires.
    pub expires: Option<Micros>,
    /// When it was written.
    pub updated: Micros,
    /// Whether it has expired.
    pub is_expired: bool,
}

/// A page of keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KvPage {
    /// In the order of their bytes.
    pub rows: Vec<KvRow>,
    /// Whether there are more behind them.
    pub is_cut: bool,
    /// Bytes of the keys and values shown.
    pub bytes: u64,
}
