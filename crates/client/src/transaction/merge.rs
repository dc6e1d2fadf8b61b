//! Merges a job's repeated writes, because a transaction may name each key and timer only once.

use std::collections::HashMap;

use serde_json::Value;

use super::set;

/// Increments add up, and a put or a delete replaces an earlier write. The broker refuses any other pair.
pub(super) fn keys(operations: Vec<String>) -> Vec<String> {
    by_name(operations, ["ns", "key"], |earlier, write| {
        let is_plain = |it: &Value| {
            matches!(it.get("op").and_then(Value::as_str), Some("put" | "delete" | "incr"))
                && it.get("expect").is_none()
        };
        if !is_plain(earlier) || !is_plain(write) {
            return None;
        }
        let Some(delta) = write.get("delta") else { return Some(Merged::Later) };
        let (mut sum, before) = (write.clone(), earlier.get("delta")?.as_i64()?);
        set(&mut sum, "delta", before);
        (sum == *earlier).then_some(())?;
        set(&mut sum, "delta", before.checked_add(delta.as_i64()?)?);
        Some(Merged::Sum(sum))
    })
}

/// The last operation on a timer replaces the earlier ones.
pub(super) fn timers(operations: Vec<String>) -> Vec<String> {
    by_name(operations, ["queue", "timerKey"], |_, _| Some(Merged::Later))
}

enum Merged {
    Later,
    Sum(Value),
}

/// `merge` gets two operations whose `fields` are equal, and returns `None` to keep both.
fn by_name(
    operations: Vec<String>,
    fields: [&str; 2],
    merge: impl Fn(&Value, &Value) -> Option<Merged>,
) -> Vec<String> {
    if operations.len() < 2 {
        return operations;
    }
    let (mut kept, mut latest) = (Vec::new(), HashMap::<_, (usize, Value)>::new());
    for mut text in operations {
        // One that is nested too deeply stays as it is, and the broker refuses it.
        let Ok(mut operation) = serde_json::from_str::<Value>(&text) else {
            kept.push(text);
            continue;
        };
        let name = fields.map(|field| operation.get(field).map(Value::to_string));
        let merged = latest.get(&name).and_then(|(at, it)| Some((*at, merge(it, &operation)?)));
        let at = merged.as_ref().map_or(kept.len(), |(at, _)| *at);
        if let Some((_, Merged::Sum(sum))) = merged {
            (text, operation) = (sum.to_string(), sum);
        }
        latest.insert(name, (at, operation));
        match kept.get_mut(at) {
            Some(earlier) => *earlier = text,
            None => kept.push(text),
        }
    }
    kept
}
