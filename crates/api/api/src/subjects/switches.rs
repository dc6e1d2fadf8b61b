//! Switches: parts of the API that an operator turns off and on.

use std::time::Duration;

use async_trait::async_trait;
use queen_model::{Flag, Flags};

use crate::CallError;

/// Turns switches, and says how they stand.
#[async_trait]
pub trait Switches: Send + Sync {
    /// Turns switches on every node; how all of them stand then.
    async fn set_flags(
        &self,
        set: Vec<(Flag, bool)>,
        deadline: Duration,
    ) -> Result<Flags, CallError>;

    /// How the switches stand in this node's state, from memory only.
    fn flags(&self) -> Flags;
}
