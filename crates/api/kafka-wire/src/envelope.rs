//! The JSON payload that holds a Kafka record: `{"h":[{"k":"trace","v":"AAE="}],"k":"dS0x","t":1790000000000,"v":null}`.
//!
//! The key, the value and header values are padded standard base64, or null. `h` is left out if there are no headers, and `t`
//! if the producer sent no timestamp.
//!
//! Either of `h` and `t` marks an envelope. Without them, ordinary JSON such as `{"k":"user","v":null}` has the same form, so
//! the key or the value must be more than a plain word. A record that would fail this test is stored with `"h":[]`.
//! Earlier releases stored it without that mark. If its producer was idempotent, its transaction ID still identifies it.

use std::borrow::Cow;
use std::io::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde::de::{Deserializer, Error, MapAccess, Visitor};

/// A record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record<'a> {
    /// The key. `None` differs from an empty one.
    pub key: Option<Cow<'a, [u8]>>,
    /// The value. `None` is a tombstone.
    pub value: Option<Cow<'a, [u8]>>,
    /// The headers in order. A name may be repeated.
    pub headers: Vec<Header<'a>>,
    /// The producer's time in milliseconds.
    pub timestamp: Option<i64>,
}

/// A header's name and value.
pub type Header<'a> = (Cow<'a, str>, Option<Cow<'a, [u8]>>);

impl<'a> Record<'a> {
    /// Reads an envelope: an object with `k` and `v`, optionally `h` and `t`, and nothing else. With neither, `k` and `v`
    /// must not both be null or plain words.
    pub fn from_envelope(payload: &'a [u8]) -> Option<Self> {
        Self::read(payload, b"")
    }

    /// Whether the payload of a message with this ID is an envelope.
    pub fn is_envelope(payload: &'a [u8], transaction_id: &[u8]) -> bool {
        Self::read(payload, transaction_id).is_some()
    }

    pub(crate) fn read(payload: &'a [u8], transaction_id: &[u8]) -> Option<Self> {
        let Object(Envelope { k, v, h, t }) = serde_json::from_slice(payload).ok()?;
        let is_marked = h.is_some();
        let headers = h.into_iter().flatten().map(|Object(it)| (it.k, it.v.0)).collect();
        let record = Self { key: k.0, value: v.0, headers, timestamp: t };
        (is_marked || !record.needs_mark() || crate::record_id::is_valid(transaction_id))
            .then_some(record)
    }

    /// Whether the envelope would be taken for plain JSON.
    fn needs_mark(&self) -> bool {
        self.timestamp.is_none()
            && self.headers.is_empty()
            && [&self.key, &self.value].into_iter().flatten().all(|bytes| is_word(bytes))
    }

    /// The record that a Kafka consumer receives. A payload that is not an envelope is the value.
    pub fn from_payload(payload: &'a [u8]) -> Self {
        Self::from_message(payload, b"")
    }

    /// Like [`Record::from_payload`] for a stored message. One from an idempotent Kafka producer needs no mark.
    pub fn from_message(payload: &'a [u8], transaction_id: &[u8]) -> Self {
        let plain = || Self { value: Some(payload.into()), ..Self::default() };
        Self::read(payload, transaction_id).unwrap_or_else(plain)
    }

    /// The most bytes that [`Record::write_envelope`] appends.
    pub(crate) fn envelope_size_max(&self) -> usize {
        let size = |bytes: &Option<Cow<'_, [u8]>>| {
            bytes.as_ref().map_or(0, |it| it.len()).div_ceil(3) * 4 + 4
        };
        // An escaped character takes up to six bytes.
        let headers = self.headers.iter().map(|(name, value)| 6 * name.len() + size(value) + 14);
        size(&self.key) + size(&self.value) + headers.sum::<usize>() + 43
    }

    pub(crate) fn write_envelope(&self, out: &mut Vec<u8>) -> std::io::Result<()> {
        out.push(b'{');
        if !self.headers.is_empty() {
            let mut separator = &b"\"h\":["[..];
            for (name, value) in &self.headers {
                out.extend_from_slice(std::mem::replace(&mut separator, b","));
                out.extend_from_slice(b"{\"k\":");
                serde_json::to_writer(&mut *out, name)?;
                put_base64(out, b",\"v\":", value.as_deref())?;
                out.push(b'}');
            }
            out.extend_from_slice(b"],");
        } else if self.needs_mark() {
            out.extend_from_slice(b"\"h\":[],");
        }
        put_base64(out, b"\"k\":", self.key.as_deref())?;
        if let Some(timestamp) = self.timestamp {
            out.extend_from_slice(b",\"t\":");
            serde_json::to_writer(&mut *out, &timestamp)?;
        }
        put_base64(out, b",\"v\":", self.value.as_deref())?;
        out.write_all(b"}")
    }
}

/// The headers of an envelope that this module wrote. Its key and value are not read.
pub fn headers_of(envelope: &[u8]) -> Vec<Header<'_>> {
    let Some(list) = envelope.strip_prefix(b"{\"h\":") else { return Vec::new() };
    let list = Vec::<Object<EnvelopeHeader<'_>>>::deserialize(
        &mut serde_json::Deserializer::from_slice(list),
    );
    list.into_iter().flatten().map(|Object(it)| (it.k, it.v.0)).collect()
}

/// Whether the base64 form of these bytes is more likely a word, a number or a hash that happens to be valid base64.
/// `crates/dash/dash/page/envelope.js` has the same rule.
fn is_word(bytes: &[u8]) -> bool {
    if bytes.len() > 48 {
        return false;
    }
    let word = STANDARD.encode(bytes).into_bytes();
    let is_text = std::str::from_utf8(bytes).is_ok_and(|text| !text.contains(char::is_control));
    let is_mixed =
        word.iter().any(u8::is_ascii_lowercase) && word.iter().any(u8::is_ascii_uppercase);
    word.iter().all(u8::is_ascii_lowercase)
        || word.iter().all(u8::is_ascii_alphanumeric) && !is_text && (word.len() <= 16 || !is_mixed)
}

fn put_base64(out: &mut Vec<u8>, field: &[u8], bytes: Option<&[u8]>) -> std::io::Result<()> {
    out.extend_from_slice(field);
    let Some(bytes) = bytes else { return out.write_all(b"null") };
    out.push(b'"');
    let start = out.len();
    out.resize(start + bytes.len().div_ceil(3) * 4, 0);
    let into = out.get_mut(start..).unwrap_or_default();
    STANDARD.encode_slice(bytes, into).map_err(std::io::Error::other)?;
    out.write_all(b"\"")
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Envelope<'a> {
    #[serde(deserialize_with = "Base64::deserialize")]
    k: Base64,
    #[serde(deserialize_with = "Base64::deserialize")]
    v: Base64,
    #[serde(default, borrow, deserialize_with = "not_null")]
    h: Option<Vec<Object<EnvelopeHeader<'a>>>>,
    #[serde(default, deserialize_with = "not_null")]
    t: Option<i64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct EnvelopeHeader<'a> {
    #[serde(borrow)]
    k: Cow<'a, str>,
    #[serde(deserialize_with = "Base64::deserialize")]
    v: Base64,
}

fn not_null<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    from: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(from).map(Some)
}

/// Decoded bytes, or null. Its fields use `deserialize_with`, because serde would otherwise read a missing one as null.
struct Base64(Option<Cow<'static, [u8]>>);

impl<'de> Deserialize<'de> for Base64 {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        struct Text<'a>(#[serde(borrow)] Cow<'a, str>);
        let bytes =
            Option::<Text<'_>>::deserialize(from)?.map(|Text(text)| STANDARD.decode(&*text));
        Ok(Self(bytes.transpose().map_err(D::Error::custom)?.map(Cow::Owned)))
    }
}

/// Reads a structure only from an object. Serde also accepts an array of its fields.
struct Object<T>(T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Object<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct Fields<T>(std::marker::PhantomData<T>);
        impl<'de, T: Deserialize<'de>> Visitor<'de> for Fields<T> {
            type Value = T;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<M: MapAccess<'de>>(self, map: M) -> Result<T, M::Error> {
                T::deserialize(serde::de::value::MapAccessDeserializer::new(map))
            }
        }
        from.deserialize_map(Fields(std::marker::PhantomData)).map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_is_fixed() {
        let text =
            r#"{"h":[{"k":"a\"","v":"AAE="},{"k":"a\"","v":null}],"k":"dS0x","t":-5,"v":""}"#;
        let (record, mut out) = (Record::from_envelope(text.as_bytes()).unwrap(), Vec::new());
        assert_eq!(
            (record.key.as_deref(), record.value.as_deref()),
            (Some(&b"u-1"[..]), Some(&[][..]))
        );
        record.write_envelope(&mut out).unwrap();
        assert_eq!(String::from_utf8(out).unwrap(), text);
        let spaced = br#" { "v" : "\/w==", "k" : null } "#;
        assert_eq!(Record::from_payload(spaced).value.as_deref(), Some(&[0xff][..]));
    }

    #[test]
    fn any_other_payload_is_the_value() {
        for payload in [
            r#"{"v":"AA=="}"#,
            r#"{"k":null}"#,
            r#"{"k":null,"v":"AA"}"#,
            r#"{"k":null,"v":7}"#,
            r#"{"k":null,"v":null,"x":1}"#,
            r#"{"k":null,"v":null,"v":null}"#,
            r#"{"k":null,"v":null,"t":null}"#,
            r#"{"k":null,"v":null,"t":1.5}"#,
            r#"{"k":null,"v":null,"h":[{"k":"a"}]}"#,
            r#"{"k":null,"v":null,"h":[["a",null]]}"#,
            r#"{"k":"user","v":null}"#,
            r#"{"k":null,"v":null}"#,
            r#"{"k":null,"v":null,"h":null}"#,
            "[null,null]",
            "null",
        ] {
            let value = Some(payload.as_bytes().into());
            assert_eq!(
                Record::from_payload(payload.as_bytes()),
                Record { value, ..Record::default() }
            );
        }
    }
}
