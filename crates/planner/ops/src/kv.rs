//! Operations on keys, and their results.

mod number;

use bytes::Bytes;
use queen_record::ids::Micros;
use queen_state::internal::RowChange;

pub use number::Number;

/// Bytes of rows that the reads of one call take at most.
pub const READ_BYTES_MAX: usize = 4 << 20;

/// When a written key ceases to count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    /// Never.
    Never,
    /// So many seconds after the call's time.
    After(i64),
}

/// What one operation does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KvAction {
    /// Reads a key.
    Get {
        /// The key.
        key: String,
    },
    /// Reads several keys.
    GetMany {
        /// The keys.
        keys: Vec<String>,
    },
    /// Reads a page of the keys that begin with a text.
    GetPrefix {
        /// The text.
        prefix: String,
        /// Only keys above this one.
        after: Option<String>,
        /// Keys at most.
        limit: usize,
        /// Whether values are left out.
        keys_only: bool,
    },
    /// Writes a key.
    Put {
        /// The key.
        key: String,
        /// Its value: JSON without blanks.
        value: Bytes,
        /// When it expires.
        expires: Expiry,
        /// The version that it must have, 0 for none.
        expect: Option<u64>,
    },
    /// Removes a key.
    Delete {
        /// The key.
        key: String,
        /// The version that it must have, 0 for none.
        expect: Option<u64>,
    },
    /// Adds to a number.
    Incr {
        /// The key.
        key: String,
        /// What is added.
        delta: Number,
        /// The result must not be below.
        min: Option<Number>,
        /// The result must not be above.
        max: Option<Number>,
        /// When a key that is made expires; one that is there keeps its own.
        expires: Expiry,
    },
    /// Asks for a version and changes nothing.
    Check {
        /// The key.
        key: String,
        /// The version that it must have, 0 for none.
        expect: u64,
    },
}

/// One operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KvOp {
    /// Namespace.
    pub namespace: String,
    /// What it does.
    pub action: KvAction,
    /// Whether a lost condition refuses the whole call.
    pub is_required: bool,
}

/// The caller must send the operation for the change's tenant.
impl From<RowChange> for KvOp {
    fn from(change: RowChange) -> Self {
        let RowChange { namespace, key, value, kept_s, expected_version: expect, .. } = change;
        let action = match value {
            Some(value) => {
                let expires = kept_s.map_or(Expiry::Never, Expiry::After);
                KvAction::Put { key, value: value.into(), expires, expect }
            }
            None => KvAction::Delete { key, expect },
        };
        Self { namespace: namespace.to_owned(), action, is_required: false }
    }
}

impl KvOp {
    /// Whether it writes a key or asks for its version: one key has at most one of these in a call.
    pub fn is_write(&self) -> bool {
        matches!(
            self.action,
            KvAction::Put { .. }
                | KvAction::Delete { .. }
                | KvAction::Incr { .. }
                | KvAction::Check { .. }
        )
    }

    /// The key of an operation on one; the text that a page's keys begin with; of several keys none.
    pub fn key(&self) -> &str {
        match &self.action {
            KvAction::Get { key }
            | KvAction::Put { key, .. }
            | KvAction::Delete { key, .. }
            | KvAction::Incr { key, .. }
            | KvAction::Check { key, .. } => key,
            KvAction::GetPrefix { prefix, .. } => prefix,
            KvAction::GetMany { .. } => "",
        }
    }
}

/// Why a condition is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KvLost {
    /// There is such a key.
    Exists,
    /// There is no such key.
    Absent,
    /// It has another version.
    Version,
    /// The sum would pass a bound.
    Limit,
    /// Its value is no number that can be added to.
    Type,
}

impl KvLost {
    /// The stable code string.
    pub fn code(self) -> &'static str {
        match self {
            Self::Exists => "exists",
            Self::Absent => "absent",
            Self::Version => "version",
            Self::Limit => "limit",
            Self::Type => "type",
        }
    }
}

/// A key that was read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KvRead {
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
}

/// The result of one operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KvResult {
    /// Of one that writes or asks for a version.
    Judged {
        /// Whether it was done, or why not.
        done: Result<(), KvLost>,
        /// The value that was written or removed; of a lost condition the one that stands there.
        value: Option<Bytes>,
        /// The version of that, 0 for none.
        version: u64,
    },
    /// Of a read of one key.
    Got(Option<KvRead>),
    /// Of a read of several: those that are there in the order of their bytes, and the rest as asked for.
    Many {
        /// What is there.
        rows: Vec<KvRead>,
        /// What is not.
        missing: Vec<String>,
        /// Whether keys are in neither because there was no room for them.
        is_cut: bool,
    },
    /// Of a read of a page.
    Page {
        /// In the order of their bytes.
        rows: Vec<KvRead>,
        /// Whether there are more behind them.
        is_cut: bool,
    },
}

impl KvResult {
    /// The values that it has.
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut Bytes> {
        let (own, rows) = match self {
            Self::Judged { value, .. } => (value.as_mut(), &mut [][..]),
            Self::Got(row) => (None, row.as_mut_slice()),
            Self::Many { rows, .. } | Self::Page { rows, .. } => (None, &mut rows[..]),
        };
        own.into_iter().chain(rows.iter_mut().filter_map(|row| row.value.as_mut()))
    }

    /// A copy that has only its keys, versions and verdicts.
    #[must_use]
    pub fn without_values(&self) -> Self {
        let mut copy = self.clone();
        let rows = match &mut copy {
            Self::Judged { value, .. } => {
                *value = None;
                &mut [][..]
            }
            Self::Got(row) => row.as_mut_slice(),
            Self::Many { rows, .. } | Self::Page { rows, .. } => &mut rows[..],
        };
        for row in rows {
            row.value = None;
        }
        copy
    }
}

/// The end of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KvOutcome {
    /// One result per operation, in order.
    Done(Vec<KvResult>),
    /// Nothing was done.
    Refused(KvRefused),
}

impl KvOutcome {
    /// The values that it has.
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut Bytes> {
        let (own, results) = match self {
            Self::Done(results) => (None, &mut results[..]),
            Self::Refused(refused) => (refused.value.as_mut(), &mut [][..]),
        };
        own.into_iter().chain(results.iter_mut().flat_map(KvResult::values_mut))
    }
}

/// A required condition that is lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KvRefused {
    /// Which operation.
    pub at: usize,
    /// Why.
    pub lost: KvLost,
    /// The version that stands there, 0 for none.
    pub version: u64,
    /// The value that stands there.
    pub value: Option<Bytes>,
}
