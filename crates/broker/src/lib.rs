//! The node: its threads, startup and shutdown, and its implementation of the API.
#![forbid(unsafe_code)]

pub mod backup;
mod checkpoint;
mod cluster;
#[deprecated(note = "each item names its replacement")]
pub mod compat;
mod core;
mod damage;
mod digest;
mod encryption;
mod ephemeral;
mod inbox;
mod jobs;
mod letter_limits;
mod lifecycle;
pub mod machine;
mod memory;
pub mod metrics;
mod node;
mod options;
mod popped;
pub mod prepare;
mod readiness;
mod reclaim;
pub mod recover;
mod relay;
pub mod restored;
pub mod retention;
mod scrub;
mod service;
mod shared;
mod slow;
mod space;
mod start_error;
mod storage;
pub mod verify;
mod view_storage;

pub use checkpoint::StoreScrubPace;
pub use cluster::StateOwners;
pub use lifecycle::End;
pub use node::Node;
pub use options::{ExtendedOptions, NodeOptions, NodeParts, RetentionOptions};
pub use queen_api as api;
pub use queen_api::offload;
pub use queen_cipher as cipher;
pub use queen_clock::{ClockReading, LeaderClock};
pub use queen_cycle as cycle;
pub use queen_lookup as lookup;
pub use queen_standby as standby;
pub use queen_views::PageLimits;
pub use readiness::Readiness;
pub use scrub::ScrubPace;
pub use service::{Broker, BrokerOptions};
pub use space::SpaceLimits;
pub use start_error::StartError;
pub use storage::StorageOptions;
