//! Reads the lists and maps of a line within bounds, so that a long one takes no memory.

use std::marker::PhantomData;

use serde::de::{DeserializeOwned, Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use crate::GROUPS_MAX;

/// The largest headers of a message fit, even if each byte is escaped.
const MAP_BYTES_MAX: usize = 1 << 20;

/// A list with an element for each group. It stops at the first that is too many.
pub(crate) fn groups<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    from: D,
) -> Result<Vec<T>, D::Error> {
    struct Groups<T>(PhantomData<T>);

    impl<'de, T: Deserialize<'de>> Visitor<'de> for Groups<T> {
        type Value = Vec<T>;

        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("an array of groups")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<Self::Value, A::Error> {
            let mut groups = Vec::new();
            while let Some(group) = array.next_element()? {
                if groups.len() == GROUPS_MAX {
                    return Err(A::Error::custom(format_args!(
                        "a list has more than {GROUPS_MAX} groups"
                    )));
                }
                groups.push(group);
            }
            Ok(groups)
        }
    }

    from.deserialize_seq(Groups(PhantomData))
}

/// The headers of a message, or the options of a queue.
pub(crate) fn map<'de, T: DeserializeOwned, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
    let text = <&RawValue>::deserialize(from)?.get();
    if text.len() > MAP_BYTES_MAX {
        let problem = format_args!("the headers or options have more than {MAP_BYTES_MAX} bytes");
        return Err(D::Error::custom(problem));
    }
    // Through a value, because an error would otherwise have its position within `text`.
    let value: serde_json::Value = serde_json::from_str(text).map_err(D::Error::custom)?;
    T::deserialize(value).map_err(D::Error::custom)
}
