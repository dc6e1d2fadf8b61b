//! Reads and cancels batches of jobs. A batch belongs to the partition of its finishing job.

use std::time::Duration;

use queen_api::{BatchStall, DeadLetterQuery, PlacedJob};
use queen_model::{Batch, Partitions};
use queen_record::ids::{Tenant, Uuid};

use super::Scoped;
use super::manage::letters_of;
use crate::Action::{self, Manage, Produce, Read};
use crate::grants::{Names, Resource};
use crate::{Error, Forbidden, JobCaller};

fn place_of(batch: &Batch) -> Resource<'_> {
    Resource::partition(&batch.queue, &batch.partition)
}

impl Scoped<'_> {
    /// `None` also for a batch on whose partition the caller has neither `read` nor `produce`.
    pub fn batch(self, tenant: Tenant, id: Uuid) -> Option<Batch> {
        let batch = self.api.jobs.batch(tenant, id)?;
        (self.allows(Read, place_of(&batch)) || self.allows(Produce, place_of(&batch)))
            .then_some(batch)
    }

    /// The same, for a caller that names the queue. It needs one of those grants somewhere in it.
    pub fn batch_in(self, tenant: Tenant, queue: &str, id: Uuid) -> Result<Option<Batch>, Error> {
        let anywhere = Resource {
            queue: Names::One(queue),
            partition: Names::Irrelevant,
            group: Names::Irrelevant,
        };
        if !self.allows(Produce, anywhere) {
            self.require(Read, anywhere)?;
        }
        Ok(self.batch(tenant, id))
    }

    /// Checks a call with this finishing job on the batch `id`. If that batch exists, the call needs
    /// `produce` on its partition. Returns [`queen_api::NewBatch::other_partitions`], with which the
    /// planner also refuses a call whose batch is opened after this check.
    pub fn reach_batch(
        self,
        tenant: Tenant,
        id: Uuid,
        queue: &str,
        finishing: &PlacedJob,
    ) -> Result<Vec<String>, Error> {
        let stored = self.grants.and_then(|_| self.api.jobs.batch(tenant, id));
        if stored.is_some_and(|it| !it.is_stub() && !self.allows(Produce, place_of(&it))) {
            let text = "a batch with this kind and ID is in a partition to which the token may not \
                        produce: choose another ID";
            return Err(Forbidden(text.to_owned()).into());
        }
        let may_produce = |name: &String| self.allows(Produce, Resource::partition(queue, name));
        Ok(finishing.other_partitions().filter(may_produce).collect())
    }

    /// Needs `manage` for all groups on the batch's partition, or `produce` if the caller's subject
    /// has opened it.
    pub async fn cancel_batch(
        self,
        batch: &Batch,
        caller: JobCaller<'_>,
        deadline: Duration,
    ) -> Result<(), Error> {
        let is_own = caller.subject.is_some() && caller.subject == batch.producer.as_deref();
        let manages = !caller.is_producer_only && self.allows(Manage, place_of(batch).groups(None));
        if !(manages || is_own && self.allows(Produce, place_of(batch))) {
            return Err(Forbidden(
                "another subject has opened this batch, and the token may not manage it".to_owned(),
            )
            .into());
        }
        Ok(self.api.jobs.cancel_batch(batch, deadline).await?)
    }

    /// The partitions in which to select dead letters. A caller that asks for all of a batch, but
    /// lacks the action on the whole queue, gets those of the batch's own customer.
    pub(super) fn letter_scope(
        self,
        action: Action,
        query: &DeadLetterQuery,
        scope: Partitions,
    ) -> Partitions {
        let of_customer = || {
            let batch = self.batch(query.tenant, query.batch?)?;
            let separator = self.separator(query.tenant, query.queue.as_deref()?).ok()???;
            batch.customer_partitions(&separator)
        };
        if scope == Partitions::All && !self.allows(action, letters_of(query)) {
            of_customer().unwrap_or(scope)
        } else {
            scope
        }
    }

    /// Lists only those on whose partitions the caller has `read`, and names only such queues.
    pub async fn stalled_batches(self, tenant: Tenant) -> Result<Vec<(Batch, BatchStall)>, Error> {
        let mut found = self.api.jobs.stalled_batches(tenant).await?;
        found.retain(|(batch, stall)| {
            let other = match stall {
                BatchStall::Unsealed => &batch.queue,
                BatchStall::Held(queue) | BatchStall::NoGroup(queue, _) => queue,
            };
            let anywhere = Resource {
                queue: Names::One(other),
                partition: Names::Irrelevant,
                group: Names::Irrelevant,
            };
            self.allows(Read, place_of(batch)) && self.allows(Read, anywhere)
        });
        Ok(found)
    }
}
