//! The JSON form: a list of `{field, op, value}` or `[field, op, value]`.
//!
//! Numbers are read from their digits, like those of the text form and of payloads, so that equal digits give equal doubles.

use std::collections::BTreeMap;

use serde_json::Value;
use serde_json::value::RawValue;

use crate::condition::{Condition, Field, Literal, Operand, Operator};
use crate::{InvalidFilter, Limits, invalid, quoted};

const SHAPE: &str = "a condition is {field, op, value} or [field, op, value]";

pub(crate) fn parse(list: &str, limits: Limits) -> Result<Vec<Condition>, InvalidFilter> {
    let items: Vec<&RawValue> = serde_json::from_str(list)
        .map_err(|error| InvalidFilter(format!("where is not a valid JSON list: {error}")))?;
    let read = |(index, item)| condition(item, limits).map_err(|reason| invalid(index, reason));
    items.into_iter().enumerate().map(read).collect()
}

pub(crate) fn write(condition: &Condition) -> String {
    let string = |text: &str| Value::from(text).to_string();
    let values: Vec<_> = condition.values.iter().map(|value| value.write(string)).collect();
    let value = match condition.operator {
        Operator::Exists => String::new(),
        Operator::In => format!(r#","value":[{}]"#, values.join(",")),
        _ => format!(r#","value":{}"#, values.concat()),
    };
    let (field, operator) = (string(&condition.field.to_string()), condition.operator.name());
    format!(r#"{{"field":{field},"op":"{operator}"{value}}}"#)
}

fn condition(item: &RawValue, limits: Limits) -> Result<Condition, String> {
    let [field, operator, value] = parts(item)?;
    let string = |name: &str, part: Option<&RawValue>| {
        let text = part.and_then(|part| serde_json::from_str::<String>(part.get()).ok());
        text.ok_or_else(|| format!("{name} must be a string: {SHAPE}"))
    };
    let name = string("field", field)?;
    let field = Field::parse(&name)?;
    string("op", operator)
        .and_then(|operator| Operator::parse(&operator))
        .and_then(|operator| Condition::new(field, operator, operand(value)?, limits))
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

fn operand(value: Option<&RawValue>) -> Result<Operand, String> {
    let Some(value) = value else { return Ok(Operand::None) };
    match serde_json::from_str::<Vec<&RawValue>>(value.get()) {
        Ok(list) => list.into_iter().map(literal).collect::<Result<_, _>>().map(Operand::List),
        Err(_) => literal(value).map(Operand::One),
    }
}

fn literal(value: &RawValue) -> Result<Literal, String> {
    serde_json::from_str(value.get()).map(Literal::Text).or_else(|_| Literal::of_word(value.get()))
}
