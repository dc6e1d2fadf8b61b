//! Everything that the cycle accepts.
//!
//! [`Input`] and its commands are exhaustive public types, so they cannot grow. New commands are variants of [`Command`].

use super::Input;

/// A request or event for the cycle.
#[derive(Debug)]
#[non_exhaustive]
pub enum Command {
    /// One of the basic inputs.
    Input(Input),
}

impl From<Input> for Command {
    fn from(input: Input) -> Self {
        Self::Input(input)
    }
}

impl Command {
    /// The label of the command in metrics and log lines.
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::Input(input) => input.kind(),
        }
    }
}
