//! What a value shows of itself to a serializer, including the types and variants that JSON omits.

use serde::Serialize;

use super::record::Recorder;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Shape {
    /// A unit, `None`, a boolean, a character or an integer: the name of its type, and its bits.
    Scalar(&'static str, u128),
    /// The bits of an `f64`.
    Float(u64),
    Text(Vec<u8>),
    /// The name of a type or of a variant, and its content.
    Named(&'static str, Box<Shape>),
    /// A sequence. It can be a set, whose order has no meaning.
    List(Vec<Shape>),
    /// The fields of a struct, in order.
    Fields(Vec<(&'static str, Shape)>),
    /// The entries of a map, sorted.
    Map(Vec<(Shape, Shape)>),
}

impl Shape {
    pub(super) fn of(value: &(impl Serialize + ?Sized)) -> Result<Self, String> {
        value.serialize(Recorder).map_err(|_| "the value cannot be written as JSON".to_owned())
    }

    /// The path of the first number that is NaN or infinite.
    pub(super) fn non_finite(&self) -> Option<String> {
        match self {
            Self::Scalar(..) | Self::Text(_) => None,
            Self::Float(bits) => (!f64::from_bits(*bits).is_finite()).then(String::new),
            Self::Named(_, content) => content.non_finite(),
            Self::List(items) => {
                let mut items = items.iter().enumerate();
                items.find_map(|(at, it)| it.non_finite().map(|path| format!("[{at}]{path}")))
            }
            Self::Fields(fields) => fields
                .iter()
                .find_map(|(name, it)| it.non_finite().map(|path| format!(".{name}{path}"))),
            Self::Map(entries) => {
                entries.iter().find_map(|(key, it)| it.non_finite().map(|path| key.step() + &path))
            }
        }
    }

    /// The path of the first place at which the two differ.
    pub(super) fn difference(&self, other: &Self) -> Option<String> {
        let here = |is_same: bool| (!is_same).then(String::new);
        match (self, other) {
            (Self::Named(name, own), Self::Named(same, other)) if name == same => {
                own.difference(other)
            }
            (Self::List(own), Self::List(other)) if own.len() == other.len() => {
                let mut pairs = own.iter().zip(other).enumerate();
                let (at, path) = pairs.find_map(|(at, (a, b))| Some((at, a.difference(b)?)))?;
                let mut sorted = sorted(own).into_iter().zip(sorted(other));
                sorted.any(|(a, b)| a.difference(b).is_some()).then(|| format!("[{at}]{path}"))
            }
            (Self::Fields(own), Self::Fields(other)) => {
                entry_difference(own, other).map(|(name, path)| format!(".{name}{path}"))
            }
            (Self::Map(own), Self::Map(other)) => {
                entry_difference(own, other).map(|(key, path)| key.step() + &path)
            }
            _ => here(self == other),
        }
    }

    /// A map's key as a part of a path.
    fn step(&self) -> String {
        match self {
            Self::Text(name) => format!(".{}", String::from_utf8_lossy(name)),
            _ => ".?".to_owned(),
        }
    }
}

fn sorted(items: &[Shape]) -> Vec<&Shape> {
    let mut sorted: Vec<&Shape> = items.iter().collect();
    sorted.sort_unstable();
    sorted
}

/// The first key that only one side has, or whose values differ, with the path below it.
fn entry_difference<'a, K: Eq>(
    own: &'a [(K, Shape)],
    other: &'a [(K, Shape)],
) -> Option<(&'a K, String)> {
    for ((key, value), (other_key, other_value)) in own.iter().zip(other) {
        if key != other_key {
            let is_lost = other.iter().all(|(it, _)| it != key);
            return Some((if is_lost { key } else { other_key }, String::new()));
        }
        if let Some(path) = value.difference(other_value) {
            return Some((key, path));
        }
    }
    let further = own.get(other.len()).or(other.get(own.len()));
    further.map(|(key, _)| (key, String::new()))
}
