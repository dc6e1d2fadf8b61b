//! Items of earlier releases that have been superseded. They still work, and nothing else in the workspace uses them.
#![expect(deprecated, reason = "this module implements the deprecated items")]

use queen_model::OptionsPatch;

/// The options of the queue of traces.
#[deprecated(note = "use `trace_queue::changes`")]
pub fn options(kept_s: i32, is_encrypted: bool) -> OptionsPatch {
    let changes = crate::trace_queue::changes(kept_s, is_encrypted);
    queen_model::compat::patches(&changes).unwrap_or_default().0
}
