//! The HTTP routes of health, metrics, lag and analytics.
//!
//! The items serve the other HTTP crates.
#![forbid(unsafe_code)]
#![expect(clippy::struct_field_names, reason = "the API fixes the fields of its types")]
#![expect(clippy::option_option, reason = "a field can be absent, null or a value")]

mod activity;
mod analytics;
mod depth;
mod findings;
mod group_reads;
mod health;
mod history;
mod jobs;
mod keys;
mod metrics;
mod overview;
mod settings;
mod status;
mod usage;
mod workers;

queen_http_core::routes_of! {
    pub mod activity, analytics, analytics::backlog, analytics::findings, analytics::queues, analytics::workload, depth, findings, group_reads, health, history, jobs, keys, metrics, overview, settings, status, usage, workers,
}
