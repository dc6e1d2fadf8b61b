//! Records what a value shows of itself to a serializer, including the types and variants that JSON omits.
//!
//! A record is one buffer, so an ordinary value is compared without building a tree.

use serde::ser::{self, Serialize, Serializer};

type Error = serde_json::Error;
type Recorded = Result<(), Error>;

/// The first byte of a token. The bytes of a number have the width of its type.
pub(super) mod tag {
    pub(super) const BOOL: u8 = 0;
    pub(super) const CHAR: u8 = 1;
    pub(super) const UNSIGNED: u8 = 2;
    pub(super) const SIGNED: u8 = 3;
    /// A unit or `None`, with the name of its type.
    pub(super) const UNIT: u8 = 4;
    /// The bytes of an `f64`.
    pub(in crate::payload) const FLOAT: u8 = 5;
    pub(in crate::payload) const TEXT: u8 = 6;
    /// The name of a type or of a variant. Its content follows.
    pub(in crate::payload) const NAME: u8 = 7;
    /// Items follow, up to an `END`.
    pub(in crate::payload) const LIST: u8 = 8;
    /// The names and values of a struct's fields follow in turn, up to an `END`.
    pub(in crate::payload) const FIELDS: u8 = 9;
    /// Keys and values follow in turn, up to an `END`.
    pub(in crate::payload) const MAP: u8 = 10;
    pub(in crate::payload) const END: u8 = 11;
}

/// Room for the tags, lengths and names of a small struct, which its JSON does not have.
const OTHER_BYTES: usize = 256;

/// A value as a sequence of tokens. Each has a tag, a length, and so many bytes.
#[derive(PartialEq, Eq)]
pub(super) struct Record(Vec<u8>);

impl Record {
    /// `json_bytes` is the length of the value's JSON.
    pub(super) fn of(value: &(impl Serialize + ?Sized), json_bytes: usize) -> Result<Self, String> {
        let mut record = Self(Vec::with_capacity(2 * json_bytes + OTHER_BYTES));
        let recorded = value.serialize(&mut record);
        recorded.map(|()| record).map_err(|_| "the value cannot be written as JSON".to_owned())
    }

    /// The tag and the bytes of each token.
    pub(super) fn tokens(&self) -> impl Iterator<Item = (u8, &[u8])> {
        let mut rest = self.0.as_slice();
        std::iter::from_fn(move || {
            let (tag, after_tag) = rest.split_first()?;
            let (length, content) = after_tag.split_first_chunk()?;
            let (bytes, after) = content.split_at_checked(usize::from_le_bytes(*length))?;
            rest = after;
            Some((*tag, bytes))
        })
    }

    #[inline]
    fn add(&mut self, tag: u8, bytes: &[u8]) -> &mut Self {
        self.0.push(tag);
        self.0.extend_from_slice(&bytes.len().to_le_bytes());
        self.0.extend_from_slice(bytes);
        self
    }

    #[inline]
    fn name(&mut self, name: &str) -> &mut Self {
        self.add(tag::NAME, name.as_bytes())
    }
}

macro_rules! scalars {
    ($($method:ident($type:ty) as $wide:ty: $tag:ident;)*) => {$(
        #[inline]
        fn $method(self, value: $type) -> Recorded {
            self.add(tag::$tag, &<$wide>::from(value).to_le_bytes());
            Ok(())
        }
    )*};
}

impl Serializer for &mut Record {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    scalars! {
        serialize_bool(bool) as u8: BOOL;
        serialize_char(char) as u32: CHAR;
        serialize_u8(u8) as u8: UNSIGNED;
        serialize_u16(u16) as u16: UNSIGNED;
        serialize_u32(u32) as u32: UNSIGNED;
        serialize_u64(u64) as u64: UNSIGNED;
        serialize_u128(u128) as u128: UNSIGNED;
        serialize_i8(i8) as i8: SIGNED;
        serialize_i16(i16) as i16: SIGNED;
        serialize_i32(i32) as i32: SIGNED;
        serialize_i64(i64) as i64: SIGNED;
        serialize_i128(i128) as i128: SIGNED;
        serialize_f32(f32) as f64: FLOAT;
        serialize_f64(f64) as f64: FLOAT;
    }

    #[inline]
    fn serialize_str(self, value: &str) -> Recorded {
        self.serialize_bytes(value.as_bytes())
    }

    #[inline]
    fn serialize_bytes(self, value: &[u8]) -> Recorded {
        self.add(tag::TEXT, value);
        Ok(())
    }

    fn serialize_none(self) -> Recorded {
        self.serialize_unit_struct("None")
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Recorded {
        self.serialize_newtype_struct("Some", value)
    }

    fn serialize_unit(self) -> Recorded {
        self.serialize_unit_struct("()")
    }

    fn serialize_unit_struct(self, name: &'static str) -> Recorded {
        self.add(tag::UNIT, name.as_bytes());
        Ok(())
    }

    fn serialize_unit_variant(self, name: &'static str, index: u32, _: &'static str) -> Recorded {
        self.name(name).serialize_u32(index)
    }

    fn serialize_newtype_struct<T>(self, name: &'static str, value: &T) -> Recorded
    where
        T: Serialize + ?Sized,
    {
        value.serialize(self.name(name))
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Recorded {
        value.serialize(self.name(name).name(variant))
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Self, Error> {
        Ok(self.add(tag::LIST, &[]))
    }

    fn serialize_tuple(self, _: usize) -> Result<Self, Error> {
        self.serialize_seq(None)
    }

    fn serialize_tuple_struct(self, name: &'static str, _: usize) -> Result<Self, Error> {
        self.name(name).serialize_seq(None)
    }

    fn serialize_tuple_variant(
        self,
        name: &'static str,
        _: u32,
        variant: &'static str,
        count: usize,
    ) -> Result<Self, Error> {
        self.name(name).serialize_tuple_struct(variant, count)
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Self, Error> {
        Ok(self.add(tag::MAP, &[]))
    }

    #[inline]
    fn serialize_struct(self, name: &'static str, _: usize) -> Result<Self, Error> {
        Ok(self.name(name).add(tag::FIELDS, &[]))
    }

    fn serialize_struct_variant(
        self,
        name: &'static str,
        _: u32,
        variant: &'static str,
        count: usize,
    ) -> Result<Self, Error> {
        self.name(name).serialize_struct(variant, count)
    }
}

/// Implements a trait whose methods each record one part. `$name` is that of a struct's field.
macro_rules! compounds {
    ($($trait:ident { $($method:ident($($name:ident)?)),* })*) => {$(
        impl ser::$trait for &mut Record {
            type Ok = ();
            type Error = Error;

            $(fn $method<T>(&mut self, $($name: &'static str,)? value: &T) -> Recorded
            where
                T: Serialize + ?Sized,
            {
                $(self.add(tag::TEXT, $name.as_bytes());)?
                value.serialize(&mut **self)
            })*

            #[inline]
            fn end(self) -> Recorded {
                self.add(tag::END, &[]);
                Ok(())
            }
        }
    )*};
}

compounds! {
    SerializeSeq { serialize_element() }
    SerializeTuple { serialize_element() }
    SerializeTupleStruct { serialize_field() }
    SerializeTupleVariant { serialize_field() }
    SerializeMap { serialize_key(), serialize_value() }
    SerializeStruct { serialize_field(name) }
    SerializeStructVariant { serialize_field(name) }
}
