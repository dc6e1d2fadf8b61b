//! Serves the Kafka protocol on the queues of a broker. `docs/kafka.md` describes the mapping.
//!
//! A topic is a queue, a record is a message, and a committed offset is a group's cursor. The Raft leader leads every partition
//! and coordinates every group and transaction. What must outlive a leader is in KV rows (`rows.rs`); the rest is in its
//! memory (`lead.rs`).
//!
//! Invariants:
//! - K1: a produce or commit is durable before its response.
//! - K2: a connection's requests are handled, and its batches stored, in order. After a retriable
//!   produce error the connection is closed or holds that partition (`holds.rs`), so that no later
//!   batch overtakes the retry.
//! - K3: an idempotent record's transaction ID is made of its producer ID, epoch and sequence number, so the log stores it once.
//! - K4: a transaction's records and offsets are in the log when they are acknowledged, and one entry makes all of them visible.
//! - K5: every change of a transaction's state is a conditional write of its row.
//! - K6: every topic, partition, group and transactional ID is checked against the caller's permissions before it is used.
//! - K7: a group's generation, members and assignments are in the log before a member is told of them.
//! - K8: no producer continues across a truncation, and every consumer that checks leader epochs learns where it was.
#![forbid(unsafe_code)]

mod budget;
mod call;
mod cluster_admin;
mod configs;
mod connection;
mod delete_records;
mod dispatch;
mod epochs;
mod error;
mod fetch;
mod find_coordinator;
mod forward;
mod frames;
mod group_access;
mod group_admin;
mod group_retention;
mod group_start;
mod group_store;
mod headers;
mod holds;
mod lead;
mod list_offsets;
mod listener;
mod login;
mod membership;
mod metadata;
mod metrics;
mod offsets;
mod old_versions;
mod options;
mod produce;
mod records;
mod response;
mod rows;
mod server;
mod standby;
mod time_index;
mod topic_admin;
mod topic_configs;
mod topics;
mod transaction_admin;
mod transactional_ids;
mod transactions;

pub use options::{Address, Options, Security};
pub use server::{Brokers, Server};
