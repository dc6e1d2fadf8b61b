//! Applies the API's rules for objects to a derived `Deserialize`.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::value::MapDeserializer;
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, forward_to_deserialize_any};
use serde_json::value::RawValue;

use super::{Text, unknown};

/// A struct read from an object only. An unknown field gets a warning, and the last of several equal names counts.
#[derive(Debug)]
pub struct Lenient<T>(pub T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Lenient<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::deserialize(StructDeserializer(deserializer)).map(Self)
    }
}

struct StructDeserializer<D>(D);

impl<'de, D: Deserializer<'de>> Deserializer<'de> for StructDeserializer<D> {
    type Error = D::Error;

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.0.deserialize_map(KnownFields { names, visitor })
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.0.deserialize_any(visitor)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

struct KnownFields<V> {
    names: &'static [&'static str],
    visitor: V,
}

impl<'de, V: Visitor<'de>> Visitor<'de> for KnownFields<V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.visitor.expecting(f)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<V::Value, A::Error> {
        let mut fields = BTreeMap::<&str, &'de RawValue>::new();
        while let Some(Text(name)) = map.next_key()? {
            match self.names.iter().find(|known| **known == name) {
                Some(known) => drop(fields.insert(known, map.next_value()?)),
                None => unknown(&name, self.names, &mut map)?,
            }
        }
        let mut current = "";
        let fields = fields.into_iter().inspect(|(name, _)| current = name);
        self.visitor.visit_map(MapDeserializer::new(fields)).map_err(|error| {
            // Its position counts from the start of the field, so the field's name replaces it.
            let (text, position) =
                (error.to_string(), format!(" at line {} column {}", error.line(), error.column()));
            Error::custom(format_args!("{current}: {}", text.trim_end_matches(&position)))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Deserialize)]
    struct Body {
        limit: Option<u32>,
    }

    #[test]
    fn the_last_field_counts_and_errors_name_theirs() {
        let read = |text| serde_json::from_str::<Lenient<Body>>(text).map(|body| body.0.limit);
        let mut warnings = Vec::new();
        let limit = crate::warning::collect(false, &mut warnings, || {
            read(r#"{"limit":1,"x":0,"limit":2}"#)
        });
        assert_eq!((limit.unwrap(), warnings.len()), (Some(2), 1));
        assert_eq!(read(r#"{"limit":null}"#).unwrap(), None);
        assert!(read("[1]").is_err());
        assert!(
            read(r#"{"limit":"1"}"#).unwrap_err().to_string().starts_with("limit: invalid type")
        );
    }
}
