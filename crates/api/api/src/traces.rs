//! Traces: what applications say about messages.

use bytes::Bytes;
use queen_record::ids::{Micros, PartitionId, Tenant};

/// One trace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trace {
    /// Whose.
    pub tenant: Tenant,
    /// The partition of its message.
    pub partition: PartitionId,
    /// The transactionId of its message, which need not exist.
    pub transaction_id: String,
    /// What it can be found by beside its message; none twice.
    pub names: Vec<String>,
    /// All of it, in a form that only its writer knows.
    pub body: Bytes,
}

/// Which traces are wanted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TracesOf {
    /// Those of a message.
    Message(PartitionId, String),
    /// Those with a name.
    Name(String),
}

/// A page of traces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceQuery {
    /// Whose.
    pub tenant: Tenant,
    /// Of what.
    pub of: TracesOf,
    /// Traces that are passed over.
    pub offset: usize,
    /// Traces at most.
    pub limit: usize,
}

/// Traces, newest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TracePage {
    /// They, with the time when they were stored.
    pub rows: Vec<(Bytes, Micros)>,
    /// How many there are in all.
    pub total: usize,
}

/// A name that traces were given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceName {
    /// The name.
    pub name: String,
    /// Traces that have it.
    pub traces: usize,
    /// Messages that these are about; `None` when there are too many to be looked at.
    pub messages: Option<usize>,
    /// When the last of them was stored.
    pub last: Micros,
}

/// Names in the order of their bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TraceNames {
    /// They.
    pub rows: Vec<TraceName>,
    /// How many there are in all.
    pub total: usize,
}
