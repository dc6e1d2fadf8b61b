//! Reads what the broker has stored, beside the library under test.

use anyhow::{Result, ensure};
use queen_testkit::http::Client;
use serde_json::{Value, json};

/// A GET, or a POST if there is a body, that must succeed.
pub fn ok(broker: &mut Client, path: &str, body: Option<Value>) -> Result<Value> {
    let path = format!("/api/v1/{path}");
    let answer = match body {
        Some(body) => broker.post(&path, &body)?,
        None => broker.get(&path)?,
    };
    ensure!(answer.status < 300, "{path}: {} {}", answer.status, answer.text());
    Ok(answer.json())
}

/// The steps that handlers have pushed to a partition of `QUEUE-out`.
pub fn steps(broker: &mut Client, queue: &str, partition: &str) -> Result<Vec<i64>> {
    let entry = json!({"queue": format!("{queue}-out"), "partition": partition, "offset": 0});
    let fetched = ok(broker, "fetch", Some(json!({"entries": [entry]})))?;
    let rows = fetched.pointer("/entries/0/records").and_then(Value::as_array);
    Ok(rows.into_iter().flatten().filter_map(|it| it.pointer("/payload/step")?.as_i64()).collect())
}

/// The numbers at the JSON pointer `field` in the rows of the list at `list`.
pub fn numbers(answer: &Value, list: &str, field: &str) -> Vec<u64> {
    let rows = answer.pointer(list).and_then(Value::as_array).into_iter().flatten();
    rows.filter_map(|row| row.pointer(field)?.as_u64()).collect()
}
