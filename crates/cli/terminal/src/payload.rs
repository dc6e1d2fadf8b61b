//! JSON payloads given as arguments.

pub use queen_input::payload::{describe, parse, reason};
use serde_json::value::RawValue;

use crate::failure::Failure;

/// Parses an argument. `name` says what it is in the error.
pub fn argument(name: &str, text: &str, is_text: bool) -> Result<Box<RawValue>, Failure> {
    parse(text, is_text).map_err(|error| {
        Failure::said(format!(
            "the {name} is not valid JSON ({}): use --text to send it as a string",
            describe(&error)
        ))
    })
}
