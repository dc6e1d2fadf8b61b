//! Limits a caller to the queues and keys that it was granted.
//!
//! A front end wraps the broker in a [`Scoped`] for each request, and calls only that. `Scoped` does not implement or
//! dereference to the broker's traits, so a new operation cannot be used until it has a rule here.
//!
//! The Kafka protocol reports an error for each partition, so that listener asks [`Permissions`] about each one instead.
//!
//! Invariants:
//! - G1: a request that is refused changes nothing. One forbidden item refuses the whole batch or transaction.
//! - G2: a listing is either filtered to what the caller may read, or refused.
//! - G3: an error names only what the caller sent, never the names behind an ID.
//! - G4: the subject is always matched literally, whatever characters it has.
//! - G5: a request that is allowed changes only what its grant covers. A subscription, for example, needs the whole queue.
#![forbid(unsafe_code)]

mod caller;
mod error;
mod grant;
mod grants;
mod machine;
mod pattern;
mod permissions;
mod policy;
mod scoped;

pub use caller::{AccessOptions, NotAllowed};
pub use error::{Error, Forbidden, InvalidGrant};
pub use grant::{Action, GrantSpec};
pub use grants::Grants;
pub use machine::{ONLY_THIS_MACHINE, is_this_machine};
pub use permissions::{Need, Permissions};
pub use policy::{ALL_TENANTS, RoleGrants, tenant_of};
pub use scoped::Scoped;
pub use scoped::job_reads::{SeenJob, WantedJob};
pub use scoped::jobs::JobCaller;
pub use scoped::kafka::KafkaGroup;
