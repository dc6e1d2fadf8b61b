//! What the table says about one queue option, and how a value is checked against it.

use super::QueueOptions;
use crate::Refusal;

/// The declaration of a queue option.
#[derive(Debug)]
pub struct QueueOption {
    /// The name in the API.
    pub name: &'static str,
    /// A second name, which requests may use and responses repeat.
    pub alias: Option<&'static str>,
    /// The name in the dashboard.
    pub title: &'static str,
    /// The section of the dashboard's form; `None` for an option that the form does not offer.
    pub section: Option<&'static str>,
    /// The flag of `queen queue`, without dashes. `--set` takes every option.
    pub flag: Option<&'static str>,
    /// The type of its value.
    pub kind: OptionKind,
    /// The unit of a duration.
    pub unit: Option<OptionUnit>,
    /// The valid values.
    pub range: OptionRange,
    /// Whether the default is a placeholder, so that the effective value depends on the queue or the node.
    pub is_unset_by_default: bool,
    /// Whether it is one of the [extended](QueueOptions::extended) options. Responses that only
    /// summarize a queue omit those.
    pub is_extended: bool,
    pub(super) description: &'static str,
    pub(super) get: fn(&QueueOptions) -> OptionValue,
    /// `None` if the value does not fit the field.
    pub(super) set: fn(&mut QueueOptions, OptionValue) -> Option<()>,
}

/// The type of an option.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OptionKind {
    /// True or false.
    Boolean,
    /// A signed 32-bit integer.
    Integer,
    /// An unsigned 32-bit integer.
    Unsigned,
    /// A decimal number. Values and ranges count thousandths.
    Decimal,
    /// A string.
    Text,
    /// A number of bytes, of 64 bits.
    Size,
}

/// The unit of an option that is a duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OptionUnit {
    /// Seconds.
    Seconds,
    /// Milliseconds.
    Milliseconds,
}

/// The valid values of an option, and what happens to the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OptionRange {
    /// Every value of the type.
    Any,
    /// A lower number is stored, and acts as this one.
    Floor(i64),
    /// A number outside these bounds is replaced by the nearest bound.
    Clamped(i64, i64),
    /// A number outside these bounds is refused.
    Between(i64, i64),
    /// Any text of at most this many bytes. Requests and responses have a label beside `options`.
    Label(usize),
    /// At most this many letters, digits, dots, underscores and hyphens.
    Identifier(usize),
    /// One of these names.
    OneOf(&'static [&'static str]),
}

/// The value of an option.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OptionValue {
    /// Of a [`OptionKind::Boolean`].
    Boolean(bool),
    /// Of any numeric kind.
    Number(i64),
    /// Of a [`OptionKind::Text`].
    Text(String),
}

/// Conversions between [`OptionValue`] and the types of stored fields.
macro_rules! convert {
    ($($type:ty: $variant:ident),*) => {$(
        impl From<$type> for OptionValue {
            fn from(value: $type) -> Self {
                Self::$variant(value.into())
            }
        }

        impl TryFrom<OptionValue> for $type {
            type Error = ();

            fn try_from(value: OptionValue) -> Result<Self, ()> {
                let OptionValue::$variant(value) = value else { return Err(()) };
                value.try_into().map_err(drop)
            }
        }
    )*};
}

convert!(bool: Boolean, i32: Number, u32: Number, i64: Number, String: Text);

impl QueueOption {
    /// The fields that a row of the table may omit.
    pub(super) const OMITTED: Self = Self {
        name: "",
        alias: None,
        title: "",
        section: None,
        flag: None,
        kind: OptionKind::Boolean,
        unit: None,
        range: OptionRange::Any,
        is_unset_by_default: false,
        is_extended: false,
        description: "",
        get: |_| OptionValue::Boolean(false),
        set: |_, _| None,
    };

    /// The option with this name or alias.
    pub fn named(name: &str) -> Option<&'static Self> {
        super::QUEUE_OPTIONS.iter().find(|option| option.names().any(|known| known == name))
    }

    /// The name, and then the alias.
    pub fn names(&self) -> impl Iterator<Item = &'static str> + use<> {
        [self.name].into_iter().chain(self.alias)
    }

    /// What the option does, as Markdown. It does not state the unit, range or default.
    pub fn description(&self) -> &'static str {
        self.description.trim_start()
    }

    /// Whether the range is [`OptionRange::Label`].
    pub fn is_label(&self) -> bool {
        matches!(self.range, OptionRange::Label(_))
    }

    /// The value in a queue that `configure` creates.
    pub fn default_value(&self) -> OptionValue {
        (self.get)(&QueueOptions::default())
    }

    /// The value in `options`. A queue that was created by its first use may store 0 for the default of a positive number.
    pub fn value(&self, options: &QueueOptions) -> OptionValue {
        match ((self.get)(options), self.kind, self.range) {
            (OptionValue::Number(0), OptionKind::Integer, OptionRange::Between(1.., _)) => {
                self.default_value()
            }
            (value, ..) => value,
        }
    }

    /// A number of this option as the API writes it.
    pub fn number_text(&self, number: i64) -> String {
        if self.kind != OptionKind::Decimal {
            return number.to_string();
        }
        let text = format!("{}.{:03}", number / 1000, number % 1000);
        text.trim_end_matches('0').trim_end_matches('.').to_owned()
    }

    /// Refuses a value of a request that is out of range.
    pub(super) fn check(&self, value: &OptionValue) -> Result<(), Refusal> {
        let name = self.name;
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        Err(Refusal::BadRequest(match (self.range, value) {
            (OptionRange::Between(min, max), OptionValue::Number(number))
                if !(min..=max).contains(number) =>
            {
                let (min, max) = (self.number_text(min), self.number_text(max));
                format!("{name} must be between {min} and {max}")
            }
            (OptionRange::Label(max), OptionValue::Text(text)) if text.len() > max => {
                format!("a {name} of {} bytes is too long, at most {max}", text.len())
            }
            (OptionRange::Identifier(max), OptionValue::Text(text))
                if text.len() > max || !text.bytes().all(is_plain) =>
            {
                format!("{name} must match [A-Za-z0-9._-]{{0,{max}}}")
            }
            (OptionRange::OneOf(names), OptionValue::Text(text)) if !names.contains(&&**text) => {
                format!("{name} must be \"{}\"", names.join("\" or \""))
            }
            _ => return Ok(()),
        }))
    }

    /// Refuses options in which this one is out of range.
    pub(super) fn check_stored(&self, options: &QueueOptions) -> Result<(), Refusal> {
        let value = self.value(options);
        self.check(&value).map_err(|refusal| match (self.kind, self.range, value) {
            (OptionKind::Integer, OptionRange::Between(min, max), OptionValue::Number(number)) => {
                Refusal::BadRequest(format!("{} must be {min} to {max}, got {number}", self.name))
            }
            _ => refusal,
        })
    }
}
