//! The serializer that records a value's [`Shape`].

use serde::ser::{self, Serialize, Serializer};

use super::shape::Shape;

type Error = serde_json::Error;
type Recorded = Result<Shape, Error>;

pub(super) struct Recorder;

/// The parts of a value, and the names of its type and its variant. A name can be empty.
pub(super) struct Parts<T> {
    names: [&'static str; 2],
    parts: Vec<T>,
}

impl<T> Parts<T> {
    fn new(names: [&'static str; 2], count: usize) -> Self {
        Self { names, parts: Vec::with_capacity(count) }
    }
}

fn named(names: [&'static str; 2], content: Shape) -> Shape {
    let names = names.into_iter().rev().filter(|name| !name.is_empty());
    names.fold(content, |content, name| Shape::Named(name, Box::new(content)))
}

macro_rules! scalars {
    ($($method:ident($type:ty) $bits:expr;)*) => {$(
        fn $method(self, value: $type) -> Recorded {
            Ok(Shape::Scalar(stringify!($type), $bits(value)))
        }
    )*};
}

fn signed(value: impl Into<i128>) -> u128 {
    value.into().cast_unsigned()
}

impl Serializer for Recorder {
    type Ok = Shape;
    type Error = Error;
    type SerializeSeq = Parts<Shape>;
    type SerializeTuple = Parts<Shape>;
    type SerializeTupleStruct = Parts<Shape>;
    type SerializeTupleVariant = Parts<Shape>;
    type SerializeMap = Parts<(Shape, Shape)>;
    type SerializeStruct = Parts<(&'static str, Shape)>;
    type SerializeStructVariant = Parts<(&'static str, Shape)>;

    scalars! {
        serialize_bool(bool) u128::from;
        serialize_char(char) u128::from;
        serialize_u8(u8) u128::from;
        serialize_u16(u16) u128::from;
        serialize_u32(u32) u128::from;
        serialize_u64(u64) u128::from;
        serialize_u128(u128) u128::from;
        serialize_i8(i8) signed;
        serialize_i16(i16) signed;
        serialize_i32(i32) signed;
        serialize_i64(i64) signed;
        serialize_i128(i128) signed;
    }

    fn serialize_f32(self, value: f32) -> Recorded {
        self.serialize_f64(value.into())
    }

    fn serialize_f64(self, value: f64) -> Recorded {
        Ok(Shape::Float(value.to_bits()))
    }

    fn serialize_str(self, value: &str) -> Recorded {
        self.serialize_bytes(value.as_bytes())
    }

    fn serialize_bytes(self, value: &[u8]) -> Recorded {
        Ok(Shape::Text(value.to_vec()))
    }

    fn serialize_none(self) -> Recorded {
        Ok(Shape::Scalar("None", 0))
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Recorded {
        self.serialize_newtype_struct("Some", value)
    }

    fn serialize_unit(self) -> Recorded {
        self.serialize_unit_struct("()")
    }

    fn serialize_unit_struct(self, name: &'static str) -> Recorded {
        Ok(Shape::Scalar(name, 0))
    }

    fn serialize_unit_variant(self, name: &'static str, index: u32, _: &'static str) -> Recorded {
        Ok(Shape::Scalar(name, index.into()))
    }

    fn serialize_newtype_struct<T>(self, name: &'static str, value: &T) -> Recorded
    where
        T: Serialize + ?Sized,
    {
        Ok(named([name, ""], value.serialize(self)?))
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Recorded {
        Ok(named([name, variant], value.serialize(self)?))
    }

    fn serialize_seq(self, count: Option<usize>) -> Result<Parts<Shape>, Error> {
        self.serialize_tuple(count.unwrap_or(0))
    }

    fn serialize_tuple(self, count: usize) -> Result<Parts<Shape>, Error> {
        self.serialize_tuple_struct("", count)
    }

    fn serialize_tuple_struct(
        self,
        name: &'static str,
        count: usize,
    ) -> Result<Parts<Shape>, Error> {
        Ok(Parts::new([name, ""], count))
    }

    fn serialize_tuple_variant(
        self,
        name: &'static str,
        _: u32,
        variant: &'static str,
        count: usize,
    ) -> Result<Parts<Shape>, Error> {
        Ok(Parts::new([name, variant], count))
    }

    fn serialize_map(self, count: Option<usize>) -> Result<Self::SerializeMap, Error> {
        Ok(Parts::new(["", ""], count.unwrap_or(0)))
    }

    fn serialize_struct(
        self,
        name: &'static str,
        count: usize,
    ) -> Result<Self::SerializeStruct, Error> {
        Ok(Parts::new([name, ""], count))
    }

    fn serialize_struct_variant(
        self,
        name: &'static str,
        _: u32,
        variant: &'static str,
        count: usize,
    ) -> Result<Self::SerializeStruct, Error> {
        Ok(Parts::new([name, variant], count))
    }
}

macro_rules! lists {
    ($($trait:ident::$method:ident),*) => {$(
        impl ser::$trait for Parts<Shape> {
            type Ok = Shape;
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
                self.parts.push(value.serialize(Recorder)?);
                Ok(())
            }

            fn end(self) -> Recorded {
                Ok(named(self.names, Shape::List(self.parts)))
            }
        }
    )*};
}

lists!(
    SerializeSeq::serialize_element,
    SerializeTuple::serialize_element,
    SerializeTupleStruct::serialize_field,
    SerializeTupleVariant::serialize_field
);

macro_rules! structs {
    ($($trait:ident),*) => {$(
        impl ser::$trait for Parts<(&'static str, Shape)> {
            type Ok = Shape;
            type Error = Error;

            fn serialize_field<T>(&mut self, name: &'static str, value: &T) -> Result<(), Error>
            where
                T: Serialize + ?Sized,
            {
                self.parts.push((name, value.serialize(Recorder)?));
                Ok(())
            }

            fn end(self) -> Recorded {
                Ok(named(self.names, Shape::Fields(self.parts)))
            }
        }
    )*};
}

structs!(SerializeStruct, SerializeStructVariant);

impl ser::SerializeMap for Parts<(Shape, Shape)> {
    type Ok = Shape;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        self.parts.push((key.serialize(Recorder)?, Recorder.serialize_unit()?));
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        let (_, place) = self
            .parts
            .last_mut()
            .ok_or_else(|| <Error as ser::Error>::custom("a value has no key"))?;
        *place = value.serialize(Recorder)?;
        Ok(())
    }

    fn end(mut self) -> Recorded {
        // A hash map and its copy differ in their order.
        self.parts.sort_unstable();
        Ok(Shape::Map(self.parts))
    }
}
