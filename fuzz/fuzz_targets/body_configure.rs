//! Bytes as the body of a configure call: what is accepted reads the same again.
#![no_main]

use libfuzzer_sys::fuzz_target;
use queen_fuzz::{PER_BYTE, accepted, bounded};
use queen_http::fuzzing;
use queen_model::{OptionChanges, OptionValue, Patch, QUEUE_OPTIONS, QueueOption};
use serde_json::{Map, Value, json};

fuzz_target!(|bytes: &[u8]| {
    let Some((queue, changes, replace)) =
        accepted(bounded(bytes.len() * PER_BYTE, || fuzzing::configure(bytes)))
    else {
        return;
    };
    assert!(!queue.is_empty());
    let mode = if replace { "replace" } else { "merge" };
    let again = json!({ "queue": queue, "mode": mode, "options": options(&changes) });
    assert_eq!(fuzzing::configure(again.to_string().as_bytes()), Ok((queue, changes, replace)));
});

/// The options that a call names.
fn options(changes: &OptionChanges) -> Map<String, Value> {
    let field = |option: &QueueOption| {
        let value = match changes.get(option.name) {
            Patch::Absent => return None,
            Patch::Reset => Value::Null,
            Patch::Set(OptionValue::Boolean(value)) => json!(value),
            Patch::Set(OptionValue::Text(text)) => json!(text),
            Patch::Set(OptionValue::Number(number)) => {
                option.number_text(number).parse().expect("a number")
            }
            Patch::Set(other) => panic!("no JSON for {other:?}"),
        };
        Some((option.name.to_owned(), value))
    };
    QUEUE_OPTIONS.iter().filter_map(field).collect()
}
