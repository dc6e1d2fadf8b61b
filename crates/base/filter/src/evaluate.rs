//! Decides whether a message meets a filter.

use std::borrow::Cow;
use std::cmp::Ordering;

use crate::condition::{Condition, Field, Literal, Operator};
use crate::{Filter, payload};

/// With more strings than this, searching a payload for each takes longer than parsing it.
const SEARCHED_MAX: usize = 4;

/// The fields of a message, except its payload.
pub trait Subject {
    /// The name of its queue.
    fn queue(&self) -> &str;
    /// The name of its partition.
    fn partition(&self) -> &str;
    /// Its `transactionId`.
    fn transaction_id(&self) -> &str;
    /// The value of a header.
    fn header(&self, name: &str) -> Option<&str>;
}

impl Filter {
    /// Whether a message meets every condition. `payload` is called only if the other fields do not decide.
    ///
    /// # Errors
    /// That of `payload`.
    pub fn matches<P: AsRef<[u8]>, E>(
        &self,
        message: &impl Subject,
        payload: impl FnOnce() -> Result<P, E>,
    ) -> Result<bool, E> {
        let mut reads_payload = false;
        for condition in &self.conditions {
            let text = match &condition.field {
                Field::Queue => Some(message.queue()),
                Field::Partition => Some(message.partition()),
                Field::TransactionId => Some(message.transaction_id()),
                Field::Header(name) => message.header(name),
                Field::Data(_) => {
                    reads_payload = true;
                    continue;
                }
            };
            if !text.is_some_and(|text| condition.holds_for_text(text)) {
                return Ok(false);
            }
        }
        if !reads_payload {
            return Ok(true);
        }
        let payload = payload()?;
        Ok(self.conditions.iter().all(|condition| condition.holds_in(payload.as_ref())))
    }

    /// Whether any message of a partition could match.
    pub fn admits_partition(&self, queue: &str, partition: &str) -> bool {
        self.conditions.iter().all(|condition| match condition.field {
            Field::Queue => condition.holds_for_text(queue),
            Field::Partition => condition.holds_for_text(partition),
            _ => true,
        })
    }

    /// Whether it can exclude a partition by its name or that of its queue.
    pub fn reads_names(&self) -> bool {
        self.conditions.iter().any(|it| matches!(it.field, Field::Queue | Field::Partition))
    }

    /// Whether it has a condition on a header.
    pub fn reads_headers(&self) -> bool {
        self.conditions.iter().any(|it| matches!(it.field, Field::Header(_)))
    }

    /// How many times an evaluation reads a message at most.
    pub fn passes(&self) -> usize {
        self.conditions.iter().filter(|it| matches!(it.field, Field::Data(_))).count().max(1)
    }
}

/// The value of a field that is present.
enum Found<'a> {
    Null,
    Boolean(bool),
    /// With its digits.
    Number(f64, &'a str),
    Text(Cow<'a, str>),
    /// An object, an array, or a string that is not Unicode. It equals no literal.
    Other,
}

impl<'a> Found<'a> {
    fn of_json(json: &'a str) -> Self {
        match (json, json.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'))) {
            (_, Some(text)) if !text.contains('\\') => Self::Text(text.into()),
            (_, Some(_)) => {
                serde_json::from_str(json).map_or(Self::Other, |it: String| Self::Text(it.into()))
            }
            ("null", _) => Self::Null,
            ("true" | "false", _) => Self::Boolean(json == "true"),
            _ => json.parse().map_or(Self::Other, |number| Self::Number(number, json)),
        }
    }

    /// `None` unless both are numbers or both are strings.
    fn order(&self, literal: &Literal) -> Option<Ordering> {
        match (self, literal) {
            (Self::Number(found, _), Literal::Number(number)) => found.partial_cmp(number),
            (Self::Number(_, digits), Literal::Large(integer)) => match digits.parse::<i128>() {
                Ok(found) => Some(found.cmp(integer)),
                Err(_) => self.order(&literal.rounded()),
            },
            (Self::Text(found), Literal::Text(text)) => Some((**found).cmp(text)),
            _ => None,
        }
    }

    fn equals(&self, literal: &Literal) -> bool {
        match (self, literal) {
            (Self::Null, Literal::Null) => true,
            (Self::Boolean(found), Literal::Boolean(value)) => found == value,
            _ => self.order(literal) == Some(Ordering::Equal),
        }
    }

    /// `None` unless both are strings.
    fn starts_with(&self, literal: &Literal) -> Option<bool> {
        match (self, literal) {
            (Self::Text(found), Literal::Text(start)) => Some(found.starts_with(start.as_str())),
            _ => None,
        }
    }
}

impl Condition {
    fn holds(&self, found: &Found<'_>) -> bool {
        let holds = |literal| match self.operator {
            Operator::Equal | Operator::In => found.equals(literal),
            Operator::NotEqual => !found.equals(literal),
            Operator::Less => found.order(literal).is_some_and(Ordering::is_lt),
            Operator::AtMost => found.order(literal).is_some_and(Ordering::is_le),
            Operator::Greater => found.order(literal).is_some_and(Ordering::is_gt),
            Operator::AtLeast => found.order(literal).is_some_and(Ordering::is_ge),
            Operator::Prefix => found.starts_with(literal) == Some(true),
            Operator::NotPrefix => found.starts_with(literal) == Some(false),
            Operator::Exists => true,
        };
        self.operator == Operator::Exists || self.values.iter().any(holds)
    }

    fn holds_for_text(&self, text: &str) -> bool {
        self.holds(&Found::Text(text.into()))
    }

    /// True for a condition on another field.
    fn holds_in(&self, payload: &[u8]) -> bool {
        let Field::Data(path) = &self.field else { return true };
        !self.is_ruled_out(payload)
            && payload::find(payload, path).is_some_and(|json| self.holds(&Found::of_json(json)))
    }

    /// Avoids parsing most payloads that do not match: without escapes, a payload contains each of its strings literally.
    fn is_ruled_out(&self, payload: &[u8]) -> bool {
        let is_absent = |literal: &Literal| matches!(literal, Literal::Text(text) if memchr::memmem::find(payload, text.as_bytes()).is_none());
        matches!(self.operator, Operator::Equal | Operator::In | Operator::Prefix)
            && self.values.len() <= SEARCHED_MAX
            && self.values.iter().all(is_absent)
            && memchr::memchr(b'\\', payload).is_none()
    }
}
