//! Plain types that describe replication to operators. Front ends and settings use them without depending on `raft`.
#![forbid(unsafe_code)]

mod address;
mod digest;
mod link;
mod report;
mod skip;
mod traffic;

pub use address::{OPEN_RAFT_PORT, loopback_ip};
pub use digest::{Compared, Digested};
pub use link::{
    ClusterRole, DemotionToken, FenceStatus, FollowerState, FollowerStatus, LinkChange, LinkDetail,
    LinkError, LinkStatus, OtherCluster, ReaderStatus, WriteHold,
};
pub use report::{MemberReport, SnapshotReport};
pub use skip::{Refused, Skip, Skipped, entry_digest};
pub use traffic::{PeerStats, Traffic};
