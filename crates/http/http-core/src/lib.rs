//! What all HTTP routes share: how they are declared (`route`), the context of a handler (`call`), parsing, rendering, errors and limits.
//!
//! The modules serve the other HTTP crates.
#![forbid(unsafe_code)]
#![expect(
    missing_docs,
    clippy::missing_errors_doc,
    clippy::return_self_not_must_use,
    clippy::new_without_default,
    clippy::should_implement_trait,
    reason = "public only for the other HTTP crates"
)]

pub mod ack_status;
pub mod answer;
pub mod attempt;
pub mod blocker;
pub mod body;
pub mod budget;
pub mod call;
pub mod error;
pub mod group_filter;
pub mod guard;
pub mod headers;
pub mod holder;
pub mod item;
pub mod job_fields;
pub mod json;
pub mod kafka;
pub mod link;
pub mod metrics;
pub mod near_miss;
pub mod options;
pub mod peers;
pub mod polls;
pub mod query;
pub mod queue_options;
pub mod rates;
pub mod read;
pub mod receipt;
pub mod route;
pub mod scope;
pub mod shared;
pub mod tenancy;
pub mod time;
pub mod truncation;
pub mod turns;
pub mod warning;
pub mod wire;
