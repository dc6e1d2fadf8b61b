//! Times in requests and responses.

use crate::warning::quoted;
pub use queen_time::{iso_offset, iso0, iso3, iso6, parse};

/// The error for a text that [`parse`] refuses.
pub fn invalid(name: &str, text: &str) -> String {
    format!("invalid {name} {}: use RFC 3339, for example 2026-01-31T10:00:00Z", quoted(text))
}
