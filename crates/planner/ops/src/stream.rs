//! The registration of a stream query, and the changes of its state.

use bytes::Bytes;
use queen_record::ids::Uuid;

/// A query as its processor names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    /// Its name, unique among its tenant's.
    pub name: String,
    /// The queue that it reads.
    pub source: String,
    /// The queue that it writes, if it names one.
    pub sink: Option<String>,
    /// Stands for what it does.
    pub config_hash: String,
    /// Whether a known query begins anew: all that it keeps goes, and it may do something else.
    pub reset: bool,
}

/// What a registration came to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Registered {
    /// Nobody had the name.
    Fresh(Uuid),
    /// It is known.
    Known(Uuid),
    /// It was known and begins anew.
    Reset(Uuid),
    /// It is known and does something else; nothing changed.
    Differs(Uuid),
}

/// One change of what a query keeps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StateOp {
    /// Keeps a value, in the place of the one before.
    Put {
        /// Key.
        key: String,
        /// The value's JSON.
        value: Bytes,
    },
    /// Keeps nothing under the key.
    Delete {
        /// Key.
        key: String,
    },
}

impl StateOp {
    /// About how many bytes it takes in the log.
    pub fn bytes(&self) -> usize {
        const HEAD: usize = 64;
        match self {
            Self::Put { key, value } => HEAD + key.len() + value.len(),
            Self::Delete { key } => HEAD + key.len(),
        }
    }
}
