//! Reads of the applied state for people and tools: listings, details, pages, messages by offset.
//! The reads of jobs are in `queen-views-jobs`, which builds on the public modules.
//!
//! V1. No read holds the state's lock for longer than a few thousand rows take.
//! V2. What the logs hold is shown verified or not at all: damage is an error, and is said in the node's health.
//! V3. Whatever a request asks for, there is a ceiling to the rows, the bytes and the look-ups that it gets.
#![forbid(unsafe_code)]
#![expect(clippy::missing_errors_doc, reason = "every read fails in the same way: see V2")]

pub mod arrivals;
pub mod backlog;
mod browse;
mod changed;
mod context;
mod control;
mod dead_letters;
mod demand;
mod depth;
mod export;
mod fetch;
mod figures;
mod filters;
mod focus;
mod groups;
mod keys;
mod kv;
mod lag_report;
mod lagging;
mod message;
mod misspelt;
mod oldest;
mod open_transactions;
mod opened;
mod overview;
mod partition_ids;
mod partition_lag;
pub mod parts;
mod polls;
mod previews;
mod queues;
mod reached;
pub mod reasons;
mod recent;
mod sampled;
mod search;
mod second_run;
mod starts;
mod status;
mod stored;
mod stored_letters;
mod stream_state;
mod streams;
#[cfg(test)]
mod tests;
pub mod timeline;
mod timers;
pub mod trace_queue;
mod traces;
mod usage;
mod waits;
pub mod walk;
pub mod walk_key;
mod work;
mod workers;

pub use browse::list_messages;
pub use changed::changed;
pub use context::{Storage, Views};
pub use control::{attempts, cursor_status, held_partitions, is_suspect, is_unordered, pauses};
pub use dead_letters::{list_dead_letters, listed_letters, oldest_letters};
pub use demand::{demand, demands, limits, stored_limits};
pub use depth::{busy, depth};
pub use export::{ExportSource, export};
pub use fetch::{Fetch, numbered_bounds, numbered_readable, offsets};
pub use filters::{excluded_partitions, group_filter, unread, unread_by_queue};
pub use groups::{group, groups, positions, positions_in};
pub use keys::{RefusedPushes, key_page};
pub use kv::{kv_namespaces, kv_page};
pub use lag_report::{lag_report, recent_lag_report};
pub use lagging::lagging;
pub use message::{group_report, message_report};
pub use misspelt::check_spelling;
pub use open_transactions::open_transactions;
pub use opened::{opened, place};
pub use overview::{labels, liveness, overview};
pub use partition_ids::{numbered, partition_numbers};
pub use partition_lag::partition_lag;
pub use polls::{Poll, consumer_activity};
pub use previews::{consumed_in, keys_in};
pub use queues::{queue, queues};
pub use recent::PageLimits;
pub use search::search_messages;
pub use second_run::{NewGroup, new_groups};
pub use status::Tally;
pub use stored::{ReservedRecord, record_at};
pub use stored_letters::{
    LoadedLetter, load_error, load_for_replay, load_ids, load_letters, load_metadata,
};
pub use stream_state::{query_summaries, state_partitions};
pub use streams::query_state;
pub use timers::{list_timers, timer, timer_count};
pub use traces::{trace_names, traced, traces};
pub use usage::{NodeUsage, usage};
pub use {work::work, workers::workers};
