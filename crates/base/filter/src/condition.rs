//! One condition, and the rules that both forms of the language share.

use std::fmt;

use crate::{Limits, quoted};

/// Keys and indexes of a path into the payload.
const DEPTH_MAX: usize = 16;
const HEADER_NAME_BYTES_MAX: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Field {
    Queue,
    Partition,
    TransactionId,
    Header(String),
    /// An empty path is the whole payload.
    Data(Vec<String>),
}

impl Field {
    pub(crate) fn parse(name: &str) -> Result<Self, String> {
        let refuse = |rule: &str| Err(format!("invalid field {}: {rule}", quoted(name)));
        match (name, name.split_once('.')) {
            ("queue", _) => Ok(Self::Queue),
            ("partition", _) => Ok(Self::Partition),
            ("transactionId", _) => Ok(Self::TransactionId),
            ("data", _) => Ok(Self::Data(Vec::new())),
            (_, Some(("headers", header))) => {
                let is_allowed =
                    |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'_' | b'-');
                if !(1..=HEADER_NAME_BYTES_MAX).contains(&header.len())
                    || !header.bytes().all(is_allowed)
                {
                    return refuse("a header name has 1 to 64 characters of a-z0-9._-");
                }
                Ok(Self::Header(header.to_owned()))
            }
            (_, Some(("data", path))) if path.split('.').any(str::is_empty) => {
                refuse("the path has an empty key")
            }
            (_, Some(("data", path))) if path.split('.').count() > DEPTH_MAX => {
                refuse(&format!("the path has more than {DEPTH_MAX} levels"))
            }
            (_, Some(("data", path))) => Ok(Self::Data(path.split('.').map(Into::into).collect())),
            _ => refuse("use queue, partition, transactionId, headers.NAME, data or data.PATH"),
        }
    }
}

impl fmt::Display for Field {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Queue => formatter.write_str("queue"),
            Self::Partition => formatter.write_str("partition"),
            Self::TransactionId => formatter.write_str("transactionId"),
            Self::Header(name) => write!(formatter, "headers.{name}"),
            Self::Data(path) if path.is_empty() => formatter.write_str("data"),
            Self::Data(path) => write!(formatter, "data.{}", path.join(".")),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operator {
    Equal,
    NotEqual,
    Less,
    AtMost,
    Greater,
    AtLeast,
    In,
    Exists,
    Prefix,
    NotPrefix,
}

/// The first name of an operator is the one that is written.
const OPERATORS: [(&str, Operator); 12] = [
    ("=", Operator::Equal),
    ("==", Operator::Equal),
    ("!=", Operator::NotEqual),
    ("<>", Operator::NotEqual),
    ("<", Operator::Less),
    ("<=", Operator::AtMost),
    (">", Operator::Greater),
    (">=", Operator::AtLeast),
    ("in", Operator::In),
    ("exists", Operator::Exists),
    ("prefix", Operator::Prefix),
    ("!prefix", Operator::NotPrefix),
];

impl Operator {
    pub(crate) fn parse(word: &str) -> Result<Self, String> {
        let found = OPERATORS.iter().find(|(name, _)| name.eq_ignore_ascii_case(word));
        found.map(|(_, operator)| *operator).ok_or_else(|| {
            let known = "=, !=, <, <=, >, >=, in, exists, prefix or !prefix";
            format!("invalid operator {}: use {known}", quoted(word))
        })
    }

    pub(crate) fn name(self) -> &'static str {
        OPERATORS.iter().find(|(_, operator)| *operator == self).map_or("", |(name, _)| name)
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Literal {
    Null,
    Boolean(bool),
    /// Always finite.
    Number(f64),
    /// An integer from 2^53 on, or its negative, which a double may not hold.
    Large(i128),
    Text(String),
}

impl Eq for Literal {}

impl Literal {
    /// A number, or a keyword in any case.
    pub(crate) fn of_word(word: &str) -> Result<Self, String> {
        let keywords =
            [("null", Self::Null), ("true", Self::Boolean(true)), ("false", Self::Boolean(false))];
        if let Some((_, value)) = keywords.into_iter().find(|it| it.0.eq_ignore_ascii_case(word)) {
            return Ok(value);
        }
        if let Some(integer) = large_integer(word) {
            return Ok(Self::Large(integer));
        }
        word.parse().ok().filter(|number: &f64| number.is_finite()).map(Self::Number).ok_or_else(
            || {
                let known = "a quoted string, a finite number, true, false or null";
                format!("invalid value {}: use {known}", quoted(word))
            },
        )
    }

    /// The same with a double for a large integer.
    #[expect(clippy::cast_precision_loss, reason = "that is its purpose")]
    pub(crate) fn rounded(&self) -> Self {
        if let Self::Large(integer) = self { Self::Number(*integer as f64) } else { self.clone() }
    }

    /// Only strings differ between the two forms. A large double has an exponent, so that it is not
    /// read back as an integer.
    pub(crate) fn write(&self, string: impl Fn(&str) -> String) -> String {
        match self {
            Self::Null => "null".to_owned(),
            Self::Boolean(value) => value.to_string(),
            Self::Number(number) => double(*number, LARGE_MIN),
            Self::Large(integer) => integer.to_string(),
            Self::Text(text) => string(text),
        }
    }
}

/// 2^53, from which doubles no longer tell neighbouring integers apart.
const LARGE_MIN: f64 = 9_007_199_254_740_992.0;

pub(crate) fn large_integer(digits: &str) -> Option<i128> {
    digits.parse().ok().filter(|integer: &i128| integer.unsigned_abs() >= 1 << 53)
}

/// Writes a double, with an exponent if it is tiny, or reaches `plain_end`.
pub(crate) fn double(number: f64, plain_end: f64) -> String {
    if number == 0.0 || (1e-6..plain_end).contains(&number.abs()) {
        number.to_string()
    } else {
        format!("{number:e}")
    }
}

/// What follows the operator.
pub(crate) enum Operand {
    None,
    One(Literal),
    List(Vec<Literal>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Condition {
    pub(crate) field: Field,
    pub(crate) operator: Operator,
    /// None for `exists`, at least one for `in`, and otherwise one.
    pub(crate) values: Vec<Literal>,
}

impl Condition {
    /// Checks that the operand suits the operator.
    pub(crate) fn new(
        field: Field,
        operator: Operator,
        operand: Operand,
        limits: Limits,
    ) -> Result<Self, String> {
        use Operator::{Equal, Exists, In, NotEqual, NotPrefix, Prefix};
        let needs = |value: &str| Err(format!("{} needs {value}", operator.name()));
        let values = match (operator, operand) {
            (Exists, Operand::None | Operand::One(Literal::Null | Literal::Boolean(true))) => {
                Vec::new()
            }
            (Exists, _) => return Err("exists takes no value".to_owned()),
            (In, Operand::List(values)) if (1..=limits.values).contains(&values.len()) => values,
            (In, _) => return needs(&format!("a list of 1 to {} values", limits.values)),
            (Equal | NotEqual, Operand::One(value))
            | (_, Operand::One(value @ Literal::Text(_))) => {
                vec![value]
            }
            (Equal | NotEqual, _) => return needs("one string, number, true, false or null"),
            (Prefix | NotPrefix, _) => return needs("a string"),
            (_, Operand::One(value @ (Literal::Number(_) | Literal::Large(_)))) => vec![value],
            _ => return needs("a number or a string"),
        };
        if !matches!(field, Field::Data(_))
            && values.iter().any(|it| !matches!(it, Literal::Text(_)))
        {
            return needs("a quoted string, because this field is always a string");
        }
        Ok(Self { field, operator, values })
    }
}
