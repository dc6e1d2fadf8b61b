//! Finds the value at a path of a JSON payload, without building the document.

use std::fmt;

use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

/// The JSON text of the value. Of repeated keys the last counts, and a payload that is not valid JSON has no values.
pub(crate) fn find<'a>(payload: &'a [u8], path: &[String]) -> Option<&'a str> {
    let mut reader = serde_json::Deserializer::from_slice(payload);
    let found = Path(path).deserialize(&mut reader).ok()?;
    reader.end().ok().and(found).map(RawValue::get)
}

struct Path<'p>(&'p [String]);

impl<'de> DeserializeSeed<'de> for Path<'_> {
    type Value = Option<&'de RawValue>;

    fn deserialize<D: Deserializer<'de>>(self, reader: D) -> Result<Self::Value, D::Error> {
        match self.0.split_first() {
            Some((key, rest)) => reader.deserialize_any(Step { key, rest }),
            None => <&RawValue>::deserialize(reader).map(Some),
        }
    }
}

/// Looks for one key or index.
struct Step<'p> {
    key: &'p str,
    rest: &'p [String],
}

macro_rules! has_no_members {
    ($($method:ident($($value:ty)?)),*) => {$(
        fn $method<E>(self $(, _: $value)?) -> Result<Self::Value, E> {
            Ok(None)
        }
    )*};
}

impl<'de> Visitor<'de> for Step<'_> {
    type Value = Option<&'de RawValue>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON value")
    }

    has_no_members!(
        visit_unit(),
        visit_bool(bool),
        visit_i64(i64),
        visit_u64(u64),
        visit_f64(f64),
        visit_str(&str)
    );

    fn visit_map<M: MapAccess<'de>>(self, mut map: M) -> Result<Self::Value, M::Error> {
        let mut found = None;
        while let Some(is_wanted) = map.next_key_seed(IsKey(self.key))? {
            if is_wanted {
                found = map.next_value_seed(Path(self.rest))?;
            } else {
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(found)
    }

    fn visit_seq<S: SeqAccess<'de>>(self, mut list: S) -> Result<Self::Value, S::Error> {
        let is_index = self.key.bytes().all(|byte| byte.is_ascii_digit());
        let wanted = self.key.parse::<usize>().ok().filter(|_| is_index);
        let mut found = None;
        for index in 0.. {
            if Some(index) == wanted {
                let Some(value) = list.next_element_seed(Path(self.rest))? else { break };
                found = value;
            } else if list.next_element::<IgnoredAny>()?.is_none() {
                break;
            }
        }
        Ok(found)
    }
}

/// Compares a key without copying it.
struct IsKey<'p>(&'p str);

impl<'de> DeserializeSeed<'de> for IsKey<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, reader: D) -> Result<bool, D::Error> {
        reader.deserialize_bytes(self)
    }
}

impl Visitor<'_> for IsKey<'_> {
    type Value = bool;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a key")
    }

    fn visit_bytes<E>(self, key: &[u8]) -> Result<bool, E> {
        Ok(key == self.0.as_bytes())
    }
}
