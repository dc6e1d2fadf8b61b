//! The `where` language: a list of conditions that a message must all meet.
//!
//! A filter is written as text or as a JSON list. Both forms give the same [`Filter`], and both can be written back from it.
//! Results are replicated, so a change to evaluation cannot make nodes differ.
#![forbid(unsafe_code)]

mod condition;
mod evaluate;
mod json;
mod payload;
#[cfg(test)]
mod tests;
mod text;

use std::fmt;

use condition::Condition;
pub use evaluate::Subject;
use json::Form;

/// The largest filter that is accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Bytes as it is written.
    pub bytes: usize,
    /// Conditions.
    pub conditions: usize,
    /// Values of one `in`.
    pub values: usize,
}

impl Limits {
    /// For a filter that has been accepted before.
    pub const NONE: Self = Self { bytes: usize::MAX, conditions: usize::MAX, values: usize::MAX };
}

impl Default for Limits {
    fn default() -> Self {
        Self { bytes: 16_384, conditions: 16, values: 64 }
    }
}

/// Why a filter is invalid. The text names the condition and its field.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidFilter(String);

/// A parsed filter. Two filters are equal if they have the same conditions in the same order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filter {
    /// At least one.
    conditions: Vec<Condition>,
}

impl Filter {
    /// Reads a JSON list if the source starts with `[`, and otherwise text.
    ///
    /// # Errors
    /// The filter is malformed, empty or over a limit.
    pub fn parse(source: &str, limits: Limits) -> Result<Self, InvalidFilter> {
        Self::read(source, limits, Form::User)
    }

    /// Reads what [`Filter::to_stored`] has written, in this release or an earlier one.
    ///
    /// # Errors
    /// As [`Filter::parse`].
    pub fn parse_stored(source: &str, limits: Limits) -> Result<Self, InvalidFilter> {
        Self::read(source, limits, Form::Stored)
    }

    fn read(source: &str, limits: Limits, form: Form) -> Result<Self, InvalidFilter> {
        let over = |found: usize, unit: &str, max: usize| {
            Err(InvalidFilter(format!("where has {found} {unit}, and the limit is {max}")))
        };
        if source.len() > limits.bytes {
            return over(source.len(), "bytes", limits.bytes);
        }
        let conditions = match source.trim() {
            "" => Vec::new(),
            list if list.starts_with('[') => json::parse(list, limits, form)?,
            text => text::parse(text, limits)?,
        };
        match conditions.len() {
            0 => Err(InvalidFilter("where is empty: give at least one condition".to_owned())),
            count if count > limits.conditions => over(count, "conditions", limits.conditions),
            _ => Ok(Self { conditions }),
        }
    }

    /// The filter as a JSON list of `{field, op, value}`.
    pub fn to_json(&self) -> String {
        self.write(Form::User)
    }

    /// The same for the state and for exports, where large numbers are written differently.
    pub fn to_stored(&self) -> String {
        self.write(Form::Stored)
    }

    fn write(&self, form: Form) -> String {
        let conditions: Vec<_> = self.conditions.iter().map(|it| json::write(it, form)).collect();
        format!("[{}]", conditions.join(","))
    }

    /// The filter as cluster version 13 stores it, with a double for each large integer.
    #[must_use]
    pub fn rounded(&self) -> Self {
        let mut conditions = self.conditions.clone();
        for value in conditions.iter_mut().flat_map(|it| &mut it.values) {
            *value = value.rounded();
        }
        Self { conditions }
    }

    /// Whether this stored filter is the one that a consumer names, or was rounded from it.
    pub fn stands_for(&self, named: &Self) -> bool {
        self == named || *self == named.rounded()
    }
}

/// The text form. It parses back to the same filter, unless a key of the payload has a space, a quote or an operator in it.
impl fmt::Display for Filter {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let conditions: Vec<_> = self.conditions.iter().map(text::write).collect();
        formatter.write_str(&conditions.join(" and "))
    }
}

/// The start of a user's text, in quotes, for an error.
fn quoted(text: &str) -> String {
    const CHARS_MAX: usize = 80;
    let start: String = text.chars().take(CHARS_MAX).collect();
    format!("{start:?}{}", if start.len() < text.len() { "..." } else { "" })
}

/// An error in the condition with this index.
fn invalid(index: usize, reason: impl fmt::Display) -> InvalidFilter {
    InvalidFilter(format!("where[{index}]: {reason}"))
}
