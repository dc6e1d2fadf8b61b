//! The broker as one caller may use it.
#![expect(
    clippy::missing_errors_doc,
    reason = "each method fails like the broker's method of the same name, or with `Forbidden`"
)]

mod batches;
mod control;
mod enqueue;
mod ephemeral;
mod filters;
pub(crate) mod job_reads;
pub(crate) mod jobs;
pub(crate) mod kafka;
mod limits;
mod listings;
mod manage;
mod messages;
mod options;
mod partition_ids;
mod partitions;
mod reads;
mod removal;
mod state;
mod streams;
mod topics;
mod traces;

use std::sync::Arc;

use queen_api::{Api, PartitionRef};
use queen_model::Flags;
use queen_record::ids::Tenant;

use crate::grants::Resource;
use crate::{Action, Error, Forbidden, Grants};

/// The broker behind a caller's grants. Each method is that of a subject of [`Api`] with the same name, and documents the grant it needs.
#[derive(Clone, Copy, Debug)]
pub struct Scoped<'a> {
    api: &'a Api,
    /// `None` allows everything.
    grants: Option<&'a Arc<Grants>>,
}

impl<'a> Scoped<'a> {
    /// Limits `api` to `grants`, if there are any.
    pub fn new(api: &'a Api, grants: Option<&'a Arc<Grants>>) -> Self {
        Self { api, grants }
    }

    /// The broker itself, for operations on the whole node. A caller with grants is refused.
    pub fn unlimited(self) -> Result<&'a Api, Forbidden> {
        if self.grants.is_some() { Err(Forbidden::limited()) } else { Ok(self.api) }
    }

    fn allows(self, action: Action, resource: Resource<'_>) -> bool {
        self.grants.is_none_or(|grants| grants.allows(action, resource))
    }

    /// A consumer may see the progress of its own group.
    fn sees_cursors(self, resource: Resource<'_>) -> bool {
        self.allows(Action::Read, resource) || self.allows(Action::Consume, resource)
    }

    fn require(self, action: Action, resource: Resource<'_>) -> Result<(), Forbidden> {
        self.grants.map_or(Ok(()), |grants| grants.require(action, resource))
    }
}

impl Scoped<'_> {
    /// Needs no grant.
    pub fn flags(self) -> Flags {
        self.api.switches.flags()
    }

    /// Checks a partition that the request names by ID; returns whether it exists. The caller must then not pass on the ID
    /// of a missing one, because the partition could be created before the request is planned.
    async fn require_by_id(
        self,
        (tenant, id): (Tenant, PartitionRef),
        action: Action,
        resource: impl for<'n> FnOnce(&'n str, &'n str) -> Resource<'n>,
    ) -> Result<bool, Error> {
        if self.grants.is_none() {
            return Ok(true);
        }
        let Some((_, queue, name)) = self.api.browse.traced(tenant, id).await? else {
            return Ok(false);
        };
        if self.allows(action, resource(&queue, &name)) {
            return Ok(true);
        }
        Err(Forbidden::by_id(action).into())
    }
}

impl Forbidden {
    /// The refusal of an operation that no grant can allow.
    pub fn limited() -> Self {
        Self("this operation covers the whole broker, and the token is limited by grants".into())
    }

    fn by_id(action: Action) -> Self {
        Self(format!("the token has no {action} grant for the partition with this ID"))
    }
}
