//! A JSON object of a token: no name may stand there twice.
//!
//! Two readers of one token that each take another of two equal names would see two different tokens.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Deserialize;
use serde::de::{Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::Value;
use serde_json::value::RawValue;

/// Names and values; a `null` is as good as absent. Each value keeps its text, which still has any duplicate keys.
#[derive(Debug)]
pub(super) struct Object(BTreeMap<String, (Value, Box<RawValue>)>);

/// The bytes are no such object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct NoObject;

impl Object {
    pub(super) fn read(bytes: &[u8]) -> Result<Self, NoObject> {
        serde_json::from_slice(bytes).map_err(|_| NoObject)
    }

    pub(super) fn value(&self, name: &str) -> Option<&Value> {
        self.0.get(name).map(|(value, _)| value).filter(|value| !value.is_null())
    }

    /// The value at a path such as `realm_access.roles`. At each level the longest matching name wins, so a name may
    /// contain dots. An empty path selects nothing.
    ///
    /// # Errors
    /// The path leads through a value that is not an object, or the claim contains a duplicate key.
    pub(super) fn at(&self, path: &str) -> Result<Option<&Value>, NoObject> {
        if path.is_empty() {
            return Ok(None);
        }
        let claim = |name: &str| self.0.get(name).filter(|(value, _)| !value.is_null());
        let Some(((value, text), mut rest)) = step(path, claim) else { return Ok(None) };
        serde_json::from_str::<UniqueKeys>(text.get()).map_err(|_| NoObject)?;
        let mut value = value;
        while let Some(path) = rest {
            let object = value.as_object().ok_or(NoObject)?;
            let field = |name: &str| object.get(name).filter(|value| !value.is_null());
            let Some(found) = step(path, field) else { return Ok(None) };
            (value, rest) = found;
        }
        Ok(Some(value))
    }

    /// The text under a name.
    ///
    /// # Errors
    /// Another kind of value is there.
    pub(super) fn text(&self, name: &str) -> Result<Option<&str>, NoObject> {
        match self.value(name) {
            None => Ok(None),
            Some(Value::String(text)) => Ok(Some(text)),
            Some(_) => Err(NoObject),
        }
    }

    /// The number under a name; finite, since JSON has no other.
    ///
    /// # Errors
    /// Another kind of value is there.
    pub(super) fn number(&self, name: &str) -> Result<Option<f64>, NoObject> {
        match self.value(name) {
            None => Ok(None),
            Some(Value::Number(number)) => number.as_f64().map(Some).ok_or(NoObject),
            Some(_) => Err(NoObject),
        }
    }
}

/// The field with the longest name that starts `path`, and the rest of the path.
fn step<T>(path: &str, field: impl Fn(&str) -> Option<T>) -> Option<(T, Option<&str>)> {
    if let Some(found) = field(path) {
        return Some((found, None));
    }
    path.rmatch_indices('.')
        .find_map(|(dot, _)| Some((field(path.get(..dot)?)?, path.get(dot + 1..))))
}

/// Any JSON value in which no object has a duplicate key.
struct UniqueKeys;

impl<'de> Deserialize<'de> for UniqueKeys {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self)
    }
}

impl<'de> Visitor<'de> for UniqueKeys {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E: Error>(self) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_bool<E: Error>(self, _: bool) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_i64<E: Error>(self, _: i64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_u64<E: Error>(self, _: u64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_f64<E: Error>(self, _: f64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_str<E: Error>(self, _: &str) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut values: A) -> Result<Self, A::Error> {
        while values.next_element::<Self>()?.is_some() {}
        Ok(self)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self, A::Error> {
        let mut names = BTreeSet::new();
        while let Some((name, Self)) = map.next_entry::<String, Self>()? {
            if !names.insert(name) {
                return Err(A::Error::custom("duplicate field name"));
            }
        }
        Ok(self)
    }
}

impl<'de> Deserialize<'de> for Object {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(ObjectVisitor)
    }
}

struct ObjectVisitor;

impl<'de> Visitor<'de> for ObjectVisitor {
    type Value = Object;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Object, A::Error> {
        let mut object = BTreeMap::new();
        while let Some((name, text)) = map.next_entry::<String, Box<RawValue>>()? {
            let value = serde_json::from_str(text.get()).map_err(A::Error::custom)?;
            if object.insert(name, (value, text)).is_some() {
                return Err(A::Error::custom("duplicate field name"));
            }
        }
        Ok(Object(object))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_by_their_kind() {
        let object = Object::read(br#"{"a":"x","b":1.5,"c":null,"d":{"e":1,"e":2}}"#).unwrap();
        assert_eq!((object.text("a"), object.text("b")), (Ok(Some("x")), Err(NoObject)));
        assert_eq!((object.number("b"), object.number("a")), (Ok(Some(1.5)), Err(NoObject)));
        assert_eq!((object.text("c"), object.number("z")), (Ok(None), Ok(None)));
    }

    #[test]
    fn values_by_their_path() {
        let at = |json: &str, path: &str| {
            let object = Object::read(json.as_bytes()).unwrap();
            object.at(path).map(|value| value.and_then(Value::as_u64))
        };
        assert_eq!(at(r#"{"a":{"b":{"c":1}}}"#, "a.b.c"), Ok(Some(1)));
        assert_eq!(at(r#"{"a":{"b":1},"a.b":2}"#, "a.b"), Ok(Some(2)));
        assert_eq!(at(r#"{"a":{"b":{"c":{"d":1}},"b.c":{"d":2}}}"#, "a.b.c.d"), Ok(Some(2)));
        for absent in ["{}", r#"{"a":null}"#, r#"{"a":{}}"#, r#"{"a":{"b":null}}"#] {
            assert_eq!(at(absent, "a.b"), Ok(None), "{absent}");
        }
        for invalid in [
            r#"{"a":"b"}"#,
            r#"{"a":[{"b":1}]}"#,
            r#"{"a":{"b":1,"b":null}}"#,
            r#"{"a":{"b":[{"c":1,"\u0063":2}]}}"#,
        ] {
            assert_eq!(at(invalid, "a.b"), Err(NoObject), "{invalid}");
        }
        assert_eq!(at(r#"{"a":1,"other":{"b":1,"b":2}}"#, "a"), Ok(Some(1)));
    }

    #[test]
    fn what_is_no_object() {
        for text in [
            "",
            "[]",
            "1",
            "{",
            "{} {}",
            r#"{"a":1,"a":1}"#,
            r#"{"a":1,"\u0061":2}"#,
            r#"{"exp":1e309}"#,
            r#"{"exp":NaN}"#,
        ] {
            assert!(Object::read(text.as_bytes()).is_err(), "{text}");
        }
        assert!(Object::read(b"{\"a\":\"\xff\"}").is_err());
        let deep = format!("{{\"a\":{}{}}}", "[".repeat(5000), "]".repeat(5000));
        assert!(Object::read(deep.as_bytes()).is_err());
    }
}
