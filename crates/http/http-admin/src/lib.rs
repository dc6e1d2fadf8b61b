//! The HTTP routes that administer queues, consumer groups, dead letters, backups and the cluster.
//!
//! The items serve the other HTTP crates.
#![forbid(unsafe_code)]
#![expect(clippy::struct_field_names, reason = "the API fixes the fields of its types")]
#![expect(
    missing_docs,
    clippy::missing_errors_doc,
    reason = "public only for the other HTTP crates"
)]

mod backup;
pub mod configure;
mod control;
mod dead_letters;
mod declarations;
mod expiry;
mod groups;
mod limits;
pub mod link;
pub mod members;
pub mod queues;
mod quota;
mod raft;
mod removal;
mod reports;
mod retries;
mod schemas;
mod switches;
mod transfer;

queen_http_core::routes_of! {
    pub mod backup, configure, control, dead_letters, dead_letters::bulk, declarations, expiry, groups, limits, link, members, queues, quota, raft, removal, retries, switches, transfer,
}
