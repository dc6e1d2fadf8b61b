//! Takes a partition name or a transactionId from a field of the payload.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use crate::{column_named, did_you_mean};

/// Field names that an error lists.
const NAMES_SHOWN: usize = 20;

/// Returns a string field, or a number as it is written. `a.b` is nested unless a field has exactly that name.
///
/// The error continues a sentence whose subject is the payload.
pub fn text(payload: &RawValue, path: &str, flag: &str) -> Result<String, String> {
    let value = find(payload, path)
        .map_err(|advice| format!("has no field {path:?} for {flag}: {advice}"))?
        .get();
    let kind = match value.as_bytes() {
        b"\"\"" => "an empty string",
        [b'"', ..] => match serde_json::from_str(value) {
            Ok(text) => return Ok(text),
            Err(_) => "an invalid Unicode escape",
        },
        [b'-' | b'0'..=b'9', ..] => return Ok(value.to_owned()),
        [b'{', ..] => "an object",
        [b'[', ..] => "an array",
        _ => value,
    };
    Err(format!("has {kind} in field {path:?}: {flag} needs a non-empty string or a number"))
}

/// As [`text`] for a row of CSV. All rows have the same columns, so a name that differs only in case has one meaning.
pub fn column(row: &RawValue, name: &str, flag: &str) -> Result<String, String> {
    text(row, name, flag).or_else(|error| {
        let Ok(fields) = serde_json::from_str::<BTreeMap<String, &RawValue>>(row.get()) else {
            return Err(error);
        };
        match column_named(name, fields.keys().map(String::as_str)) {
            Ok(found) => text(row, found, flag),
            Err(Some(advice)) => Err(format!("has no field {name:?} for {flag}: {advice}")),
            Err(None) => Err(error),
        }
    })
}

fn find<'a>(value: &'a RawValue, path: &str) -> Result<&'a RawValue, String> {
    let fields: BTreeMap<String, &RawValue> =
        serde_json::from_str(value.get()).map_err(|_| "expected a JSON object".to_owned())?;
    if let Some(value) = fields.get(path) {
        return Ok(value);
    }
    if let Some((first, rest)) = path.split_once('.')
        && let Some(value) = fields.get(first)
    {
        return find(value, rest);
    }
    let names = || fields.keys().map(String::as_str);
    Err(did_you_mean(path, names()).unwrap_or_else(|| {
        format!("the fields include {:?}", names().take(NAMES_SHOWN).collect::<Vec<_>>())
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_is_a_string_or_a_number_as_written() {
        let payload =
            r#"{"zip":"00123","id":12345678901234567890123,"a":{"b":"x"},"c.d":1,"n":null}"#;
        let field = |path| text(serde_json::from_str(payload).unwrap(), path, "--flag");
        assert_eq!(field("zip").unwrap(), "00123");
        assert_eq!(field("id").unwrap(), "12345678901234567890123");
        assert_eq!((field("a.b").unwrap(), field("c.d").unwrap()), ("x".into(), "1".into()));
        assert!(field("n").unwrap_err().starts_with("has null in field"));
        assert!(field("a").unwrap_err().starts_with("has an object in field"));
        assert!(field("ZIP").unwrap_err().ends_with("did you mean zip?"));
    }

    #[test]
    fn a_column_may_differ_in_case_if_only_one_does() {
        let row = serde_json::from_str(r#"{"Customer":"acme","Id":"1","ID":"2"}"#).unwrap();
        assert_eq!(column(row, "customer", "--flag").unwrap(), "acme");
        assert!(column(row, "id", "--flag").unwrap_err().ends_with(r#"one of ["ID", "Id"]"#));
    }
}
