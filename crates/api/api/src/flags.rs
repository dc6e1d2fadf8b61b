//! Switches: parts of the API that an operator turns off and on.

use std::future::Future;
use std::time::Duration;

use queen_model::{Flag, Flags};

use super::CallError;

/// Turns switches, and says how they stand.
pub trait Switches: Send + Sync + 'static {
    /// Turns switches on every node; how all of them stand then.
    fn set_flags(
        &self,
        set: Vec<(Flag, bool)>,
        deadline: Duration,
    ) -> impl Future<Output = Result<Flags, CallError>> + Send;

    /// How the switches stand in this node's state, from memory only.
    fn flags(&self) -> Flags;
}
