//! The message routes, and the list of all routes.
#![expect(clippy::struct_excessive_bools, reason = "the API fixes the fields of its types")]

pub(crate) mod ack;
mod ack_parts;
mod browse;
mod changed;
mod enqueue;
pub(crate) mod fetch;
mod job_batches;
mod job_reads;
mod jobs;
mod lease;
mod messages;
mod next;
mod outcomes;
mod page;
mod parts;
pub(crate) mod polls;
pub(crate) mod pop;
mod pop_keys;
mod positions;
pub(crate) mod push;
mod schemas;
mod search;
mod step;
pub(crate) mod transaction;

use queen_http_admin as admin;
use queen_http_monitor as monitor;
use queen_http_state as state;

use transaction::batch;
pub(crate) use transaction::{Bundle, Shape, framed};

queen_http_core::routes_of! {
    pub(crate) mod push, pop, transaction, batch, ack, next, ack_parts, lease, polls, pop_keys, browse, search, messages, outcomes, enqueue, job_batches, job_reads, jobs,
    positions, fetch, changed, state, admin, monitor, page,
}
