//! Checks that JSON keeps a payload or a result, and decodes it (rule D9).
//!
//! An error names a field, and never quotes a value, because it reaches logs and dead letters.

mod record;
mod shape;
#[cfg(test)]
mod tests;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use record::Record;
use shape::Shape;

/// Errors of serde that have only names and lengths.
const WITHOUT_VALUES: [&str; 5] = [
    "missing field `",
    "duplicate field `",
    "unknown field `",
    "invalid length ",
    "data did not match any variant of untagged enum ",
];

/// The function [`decode`] for one type. Kinds keep it, because not all their methods have the bound.
pub(crate) type Decoder<T> = fn(json: &str, root: &str) -> Result<T, String>;

pub(crate) fn decoder<T: DeserializeOwned>() -> Decoder<T> {
    |json, root| decode(json, root)
}

/// Checks a value against its JSON. `root` names the value in the error.
pub(crate) fn check<T: Serialize>(
    value: &T,
    json: &str,
    root: &str,
    decoder: Decoder<T>,
) -> Result<(), String> {
    let changed = |path: &str| format!("{root}{path} has another value after its JSON is decoded");
    let compared = decoder(json, root).and_then(|copy| {
        // The variants of an untagged enum can serialize alike.
        if std::mem::discriminant(value) != std::mem::discriminant(&copy) {
            return Err(changed(""));
        }
        let (sent, read) = (Record::of(value, json.len())?, Record::of(&copy, json.len())?);
        if sent == read {
            return Ok(());
        }
        // They can still be the same value, with a hash map or a set in another order.
        Shape::of(&sent).difference(&Shape::of(&read)).map_or(Ok(()), |path| Err(changed(&path)))
    });
    // A number that has become null explains more than its consequence.
    compared.map_err(|reason| check_numbers(value, json, root).err().unwrap_or(reason))
}

/// The check that needs no `Deserialize`: JSON has null for NaN and infinity.
pub(crate) fn check_numbers<T>(value: &T, json: &str, root: &str) -> Result<(), String>
where
    T: Serialize + ?Sized,
{
    if !json.contains("null") {
        return Ok(());
    }
    match Shape::of(&Record::of(value, json.len())?).non_finite() {
        Some(path) => Err(format!("{root}{path} is NaN or infinite, which JSON does not have")),
        None => Ok(()),
    }
}

pub(crate) fn decode<'a, T: Deserialize<'a>>(json: &'a str, root: &str) -> Result<T, String> {
    serde_json::from_str(json).map_err(|error| {
        // Tracking the path takes time, so only a failure is decoded with it.
        let tracked =
            serde_path_to_error::deserialize::<_, T>(&mut serde_json::Deserializer::from_str(json));
        let path = tracked.err().filter(|it| it.path().iter().len() > 0);
        let path = path.map(|it| it.path().to_string()).unwrap_or_default();
        let dot = if path.is_empty() || path.starts_with('[') { "" } else { "." };
        format!("{root}{dot}{path}: {}", without_value(&error))
    })
}

pub(crate) fn invalid_payload(reason: String) -> Error {
    Error::invalid(reason).with_code("invalid_payload")
}

fn without_value(error: &serde_json::Error) -> String {
    let text = error.to_string();
    if !error.is_data() || WITHOUT_VALUES.iter().any(|start| text.starts_with(start)) {
        return text;
    }
    // These have the form `invalid type: string "VALUE", expected u32`.
    let has_form = ["invalid type: ", "invalid value: ", "unknown variant "]
        .iter()
        .any(|start| text.starts_with(start));
    match text.rsplit_once(", expected ").filter(|_| has_form) {
        Some((found, expected)) => {
            let found = found.split(['"', '`']).next().unwrap_or_default();
            // A type's own error can put any text after the colon.
            let found = match found.split_once(": ") {
                Some((problem, kind)) if !is_json_type(kind.trim_end()) => problem,
                _ => found.trim_end(),
            };
            format!("{found}, expected {expected}")
        }
        None => "its type does not accept the value".to_owned(),
    }
}

fn is_json_type(name: &str) -> bool {
    matches!(
        name,
        "null" | "boolean" | "integer" | "floating point" | "string" | "sequence" | "map"
    )
}
