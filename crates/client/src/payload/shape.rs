//! A recorded value as a tree, which ignores the order of maps and sets and can name a place.

use super::record::{Record, tag};

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Shape<'a> {
    /// A token without parts: its tag and its bytes.
    Scalar(u8, &'a [u8]),
    /// The name of a type or of a variant, and its content.
    Named(&'a [u8], Box<Self>),
    /// A sequence. It can be a set, whose order has no meaning.
    List(Vec<Self>),
    /// The fields of a struct, in order.
    Fields(Vec<(Self, Self)>),
    /// The entries of a map, sorted.
    Map(Vec<(Self, Self)>),
}

impl<'a> Shape<'a> {
    const END: Self = Self::Scalar(tag::END, &[]);

    pub(super) fn of(record: &'a Record) -> Self {
        Self::read(&mut record.tokens())
    }

    fn read(tokens: &mut impl Iterator<Item = (u8, &'a [u8])>) -> Self {
        match tokens.next() {
            None => Self::END,
            Some((tag::NAME, name)) => Self::Named(name, Box::new(Self::read(tokens))),
            Some((tag::LIST, _)) => {
                Self::List(std::iter::from_fn(|| Self::read_part(tokens)).collect())
            }
            Some((tag::FIELDS, _)) => Self::Fields(Self::read_entries(tokens)),
            Some((tag::MAP, _)) => {
                let mut entries = Self::read_entries(tokens);
                // A hash map and its copy differ in their order.
                entries.sort_unstable();
                Self::Map(entries)
            }
            Some((tag, bytes)) => Self::Scalar(tag, bytes),
        }
    }

    /// `None` at the end of the enclosing list, struct or map.
    fn read_part(tokens: &mut impl Iterator<Item = (u8, &'a [u8])>) -> Option<Self> {
        Some(Self::read(tokens)).filter(|part| !matches!(part, Self::Scalar(tag::END, _)))
    }

    fn read_entries(tokens: &mut impl Iterator<Item = (u8, &'a [u8])>) -> Vec<(Self, Self)> {
        std::iter::from_fn(|| Some((Self::read_part(tokens)?, Self::read_part(tokens)?))).collect()
    }

    /// The path of the first number that is NaN or infinite.
    pub(super) fn non_finite(&self) -> Option<String> {
        match self {
            Self::Scalar(tag::FLOAT, bytes) => {
                (!f64::from_le_bytes(*bytes.first_chunk()?).is_finite()).then(String::new)
            }
            Self::Scalar(..) => None,
            Self::Named(_, content) => content.non_finite(),
            Self::List(items) => {
                let mut items = items.iter().enumerate();
                items.find_map(|(at, it)| it.non_finite().map(|path| format!("[{at}]{path}")))
            }
            Self::Fields(entries) | Self::Map(entries) => {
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
            (Self::Fields(own), Self::Fields(other)) | (Self::Map(own), Self::Map(other)) => {
                entry_difference(own, other).map(|(key, path)| key.step() + &path)
            }
            _ => here(self == other),
        }
    }

    /// A field's name or a map's key as a part of a path.
    fn step(&self) -> String {
        match self {
            Self::Scalar(tag::TEXT, name) => format!(".{}", String::from_utf8_lossy(name)),
            _ => ".?".to_owned(),
        }
    }
}

fn sorted<T: Ord>(items: &[T]) -> Vec<&T> {
    let mut sorted: Vec<&T> = items.iter().collect();
    sorted.sort_unstable();
    sorted
}

/// The first key that only one side has, or whose values differ, with the path below it.
fn entry_difference<'a, 'b>(
    own: &'a [(Shape<'b>, Shape<'b>)],
    other: &'a [(Shape<'b>, Shape<'b>)],
) -> Option<(&'a Shape<'b>, String)> {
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
