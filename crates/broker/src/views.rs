//! Reads of the applied state for people and tools: listings, details, pages, messages by offset.
//!
//! V1. No read holds the state's lock for longer than a few thousand rows take.
//! V2. What the logs hold is shown verified or not at all: damage is an error, and is said in the node's health.
//! V3. Whatever a request asks for, there is a ceiling to the rows, the bytes and the look-ups that it gets.

mod backlog;
mod browse;
mod changed;
mod dead_letters;
mod depth;
mod fetch;
mod figures;
mod groups;
mod kv;
mod lag_report;
mod lagging;
mod message;
mod oldest;
mod opened;
mod overview;
mod queues;
mod recent;
mod sampled;
mod starts;
mod stored;
mod stored_letters;
mod stream_state;
mod streams;
mod timers;
mod traces;
mod walk;

pub(crate) use browse::messages;
pub(crate) use changed::changed;
pub(crate) use dead_letters::{dead_letters, listed_letters, oldest_letters};
pub(crate) use depth::{busy, depth};
pub(crate) use fetch::{Fetch, offsets};
pub(crate) use groups::{group, groups, positions, positions_in};
pub(crate) use kv::{kv_namespaces, kv_page};
pub(crate) use lag_report::lag_report;
pub(crate) use lagging::lagging;
pub(crate) use message::{message, numbered};
pub(crate) use overview::{labels, liveness, overview};
pub(crate) use queues::{queue, queues};
pub use recent::PageLimits;
pub(crate) use recent::Recent;
pub(crate) use sampled::Sampled;
pub(crate) use stored_letters::{LoadedLetter, load_letters};
pub(crate) use stream_state::{query_summaries, state_partitions};
pub(crate) use streams::query_state;
pub(crate) use timers::{timer, timer_count, timers};
pub(crate) use traces::{trace_names, traced, traces};
