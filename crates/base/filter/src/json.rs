//! The JSON form: a list of `{field, op, value}` or `[field, op, value]`.
//!
//! Numbers are read from their digits, like those of the text form and of payloads, so that equal digits give equal doubles.

use std::collections::BTreeMap;

use serde_json::Value;
use serde_json::value::RawValue;

use crate::condition::{Condition, Field, Literal, Operand, Operator, double, large_integer};
use crate::{InvalidFilter, Limits, invalid, quoted};

const SHAPE: &str = "a condition is {field, op, value} or [field, op, value]";

/// Who a list is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    User,
    /// In the state and in exports. Releases up to 0.7.0 have written large doubles as plain digits,
    /// so those still mean a double, and an exact integer ends with [`EXACT`].
    Stored,
}

const EXACT: &str = "e0";
/// A stored double has an exponent from here on.
const STORED_PLAIN_END: f64 = 1e21;

pub(crate) fn parse(
    list: &str,
    limits: Limits,
    form: Form,
) -> Result<Vec<Condition>, InvalidFilter> {
    let items: Vec<&RawValue> = serde_json::from_str(list)
        .map_err(|error| InvalidFilter(format!("where is not a valid JSON list: {error}")))?;
    let read =
        |(index, item)| condition(item, limits, form).map_err(|reason| invalid(index, reason));
    items.into_iter().enumerate().map(read).collect()
}

pub(crate) fn write(condition: &Condition, form: Form) -> String {
    let string = |text: &str| Value::from(text).to_string();
    let write = |value: &Literal| match (value, form) {
        (Literal::Large(integer), Form::Stored) => format!("{integer}{EXACT}"),
        (Literal::Number(number), Form::Stored) => double(*number, STORED_PLAIN_END),
        _ => value.write(string),
    };
    let values: Vec<_> = condition.values.iter().map(write).collect();
    let value = match condition.operator {
        Operator::Exists => String::new(),
        Operator::In => format!(r#","value":[{}]"#, values.join(",")),
        _ => format!(r#","value":{}"#, values.concat()),
    };
    let (field, operator) = (string(&condition.field.to_string()), condition.operator.name());
    format!(r#"{{"field":{field},"op":"{operator}"{value}}}"#)
}

fn condition(item: &RawValue, limits: Limits, form: Form) -> Result<Condition, String> {
    let [field, operator, value] = parts(item)?;
    let string = |name: &str, part: Option<&RawValue>| {
        let text = part.and_then(|part| serde_json::from_str::<String>(part.get()).ok());
        text.ok_or_else(|| format!("{name} must be a string: {SHAPE}"))
    };
    let name = string("field", field)?;
    let field = Field::parse(&name)?;
    string("op", operator)
        .and_then(|operator| Operator::parse(&operator))
        .and_then(|operator| Condition::new(field, operator, operand(value, form)?, limits))
        .map_err(|reason| format!("field {}: {reason}", quoted(&name)))
}

/// The field, the operator and the value.
fn parts(item: &RawValue) -> Result<[Option<&RawValue>; 3], String> {
    if let Ok(mut object) = serde_json::from_str::<BTreeMap<String, &RawValue>>(item.get()) {
        let parts = ["field", "op", "value"].map(|key| object.remove(key));
        let unknown = object.keys().next();
        return unknown
            .map_or(Ok(parts), |key| Err(format!("unknown key {}: {SHAPE}", quoted(key))));
    }
    match serde_json::from_str::<Vec<&RawValue>>(item.get()) {
        Ok(list) if list.len() <= 3 => Ok([0, 1, 2].map(|at| list.get(at).copied())),
        _ => Err(SHAPE.to_owned()),
    }
}

fn operand(value: Option<&RawValue>, form: Form) -> Result<Operand, String> {
    let literal = |value| literal(value, form);
    let Some(value) = value else { return Ok(Operand::None) };
    match serde_json::from_str::<Vec<&RawValue>>(value.get()) {
        Ok(list) => list.into_iter().map(literal).collect::<Result<_, _>>().map(Operand::List),
        Err(_) => literal(value).map(Operand::One),
    }
}

fn literal(value: &RawValue, form: Form) -> Result<Literal, String> {
    let text = value.get();
    let literal =
        serde_json::from_str(text).map(Literal::Text).or_else(|_| Literal::of_word(text))?;
    if form == Form::User {
        return Ok(literal);
    }
    let exact = text.strip_suffix(EXACT).and_then(large_integer);
    Ok(exact.map_or_else(|| literal.rounded(), Literal::Large))
}
