//! The HTTP routes of keys, locks, timers, streams, traces and ephemeral queues.
//!
//! The items serve the other HTTP crates.
#![forbid(unsafe_code)]
#![expect(clippy::struct_field_names, reason = "the API fixes the fields of its types")]
#![expect(clippy::option_option, reason = "a field can be absent, null or a value")]
#![expect(missing_docs, reason = "public only for the other HTTP crates")]

mod ephemeral;
pub mod kv;
mod locks;
mod schemas;
mod streams;
pub mod timers;
mod traces;

queen_http_core::routes_of! {
    pub mod ephemeral, kv, kv::browse, locks, streams, streams::quiet, timers, traces,
}
