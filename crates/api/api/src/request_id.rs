//! The identity of a request that may be retried.

use std::time::Duration;

use queen_record::ids::Uuid;

/// A call as the node that took it knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestId {
    /// Its id.
    pub id: Uuid,
    /// How long ago it came, when it was asked before and nobody knows what came of that.
    pub asked_before: Option<Duration>,
}
