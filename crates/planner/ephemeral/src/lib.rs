//! Queues whose messages are in memory only: no entry, no file, no copy on another node.
//!
//! ```text
//! Engine   all queues: bounds of the node, rates, what time alone does
//!   Queue    one ring per partition, the groups, what is leased, who waits
//!     Ring     messages in the order of their numbers, and a cursor for each group that has taken some
//! ```
//!
//! No clock, no thread: time comes in with each call and never goes back, and whoever waits is told by his ticket.
//!
//! - Q1: a message is delivered to each group in the order of its partition, and is gone once every group has passed it.
//! - Q2: a number is given once in an epoch, whatever becomes of queues and partitions meanwhile; ids of another epoch are
//!   told apart.
//! - Q3: while something can be taken by somebody who waits, one who could take it has been woken, or waits for a fuller
//!   batch until a time that he knows.
//! - Q4: bytes are those of payloads and of everything kept for them; no call adds to them without a bound.
//!
//! Adding and taking a message cost the same however many there are, settling one as much as their number's logarithm.
#![forbid(unsafe_code)]

mod engine;
mod figures;
mod id;
mod leases;
mod limits;
mod numbered;
mod queue;
mod rate;
mod ring;
mod waiters;

pub use engine::{Engine, Pop, Popped, Push, Refused, Totals, Wait};
pub use figures::{Depth, Drops, GroupDepth, PartitionDepth, QueueFigures};
pub use id::MessageId;
pub use limits::{GivenOptions, Limits};
pub use queue::{Outcome, Verdict};
pub use rate::Rates;
pub use ring::Delivered;

#[cfg(test)]
mod tests;
