//! Why a command ends without success.

use std::io;

/// The end of a command.
#[derive(Debug)]
pub enum Failure {
    /// One line that says what is wrong and what to do.
    Said(String),
    /// Whoever read standard output has gone; that is no fault.
    ReaderGone,
}

impl Failure {
    /// A failure with a message for the user.
    pub fn said(text: impl Into<String>) -> Self {
        Self::Said(text.into())
    }

    /// A failed write to standard output.
    pub fn of_output(error: &io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Self::ReaderGone,
            _ => Self::Said(format!("cannot write to standard output: {error}")),
        }
    }
}

impl From<queen_input::InputError> for Failure {
    fn from(error: queen_input::InputError) -> Self {
        Self::said(error.to_string())
    }
}
