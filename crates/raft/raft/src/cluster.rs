//! Several nodes: entries are committed when a majority has synced them in its queue logs.
//!
//! ```text
//! core thread -> replicator -> library -> store -> writer thread -> queue logs     own logs
//!                                      -> network -> server of another member     their logs
//! library (committed) -> machine -> events -> replicator -> core thread
//! ```
//!
//! The library runs on a small runtime of its own, so that requests never delay a heartbeat. What it touches of the outside
//! is behind seams, so that a simulation runs whole clusters on one thread: the disk, the network, time and
//! chance (the `raft-net` crate), and who runs the writer.

mod agree;
mod alone;
mod auth;
mod cache;
mod changes;
mod disk_watch;
mod errands;
mod failover;
mod files;
mod floor;
mod hint;
mod identity;
mod keys;
mod machine;
mod member;
mod monitor;
mod network;
mod purge;
mod reach;
mod reads;
pub mod remote;
mod replicator;
mod reports;
mod room;
mod routes;
mod runtime;
mod server;
mod snapshot;
mod start;
mod store;
mod timing;
mod types;
mod unsent;
mod wire;
mod writer;

use queen_raft_net::{address, link, throttle, transport};

pub use agree::{Compared, Digested};
pub use alone::promote;
pub use auth::{EmptyToken, SecurityOptions, Tokens};
pub(crate) use cache::planned_size;
pub use changes::{Change, NotChanged};
pub use errands::{Errands, NotRun};
pub use files::{DIR, FilesError, STATE, check_files};
pub(crate) use files::{Files, SKIPPED_BYTES, is_membership, is_own, own_text, read_json};
pub(crate) use floor::raised_version;
pub use identity::DiskId;
pub use link::{Link, Listen, Network};
pub use member::{Cluster, MemberView, View};
pub use network::{PeerStats, Traffic};
pub use purge::LogRetention;
pub use queen_raft_net::Group;
pub use reach::CutOff;
pub use replicator::{ClusterReplicator, WINDOW_ENTRIES_MAX};
pub use reports::Host;
pub use routes::Owners;
pub use runtime::Tasks;
pub use snapshot::receive::SnapshotNeed;
pub use snapshot::swap::{SNAPSHOTS, STAGED, load_staged};
pub use snapshot::{Snapshot, SnapshotSource};
pub use start::{ClusterError, ClusterOptions, ClusterParts, start, start_here};
pub use types::Member;
