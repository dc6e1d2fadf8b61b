//! Producing and consuming.

use std::collections::BTreeMap;
use std::time::Duration;

use queen_api::{
    Ack, AckAnswer, Acks, CallError, LeaseExtension, Operation, Pending, PopAnswer, PopRequest,
    PopTarget, PushAnswer, Pushes, Renewed, RequestId, Seek, Submitted, Transaction,
    TransactionAnswer, Write,
};
use queen_model::PartitionName;
use queen_record::ids::{Micros, Tenant};

use super::Scoped;
use crate::Action::{Consume, Produce};
use crate::grants::{Names, Quoted, Resource};
use crate::{Error, Forbidden};

/// Refuses a partition that the broker keeps for the jobs of one name.
pub(super) fn check_destination(partition: &str) -> Result<(), Error> {
    Ok(PartitionName::new(partition).check_not_kept().map_err(CallError::from)?)
}

impl<'s> Scoped<'s> {
    /// Needs `produce` on each partition.
    pub async fn push(
        self,
        tenant: Tenant,
        batch: Pushes<'_>,
        request: RequestId,
        deadline: Duration,
    ) -> Result<Vec<PushAnswer>, Error> {
        self.check_pushes(batch)?;
        Ok(self.api.messages.push(tenant, batch, request, deadline).await?)
    }

    /// The source of a link by the ID of its partition. [`Scoped::transaction`] checks the grant for it.
    pub fn link_to(
        self,
        tenant: Tenant,
        partition: Option<queen_api::PartitionRef>,
        (offset, id): (queen_record::ids::Offset, String),
    ) -> queen_api::Link {
        let number = partition.and_then(|partition| self.partition_number(tenant, partition));
        queen_api::Link::new(
            number.and_then(|number| self.api.lookup.partition_names(tenant, number)),
            offset,
            id,
        )
    }

    /// Checks the grants of pushes, and the partitions that they name. That of a job is checked
    /// when it is placed.
    pub(super) fn check_pushes(self, batch: Pushes<'_>) -> Result<(), Error> {
        self.require_for_pushes(batch)?;
        match batch {
            Pushes::Items(items) => {
                let mut plain = items.iter().filter(|item| item.job.is_none());
                plain.try_for_each(|item| check_destination(item.partition))
            }
            Pushes::Framed(groups, _) => {
                groups.iter().try_for_each(|group| check_destination(&group.partition))
            }
        }
    }

    fn require_for_pushes(self, batch: Pushes<'_>) -> Result<(), Forbidden> {
        let Some(grants) = self.grants else { return Ok(()) };
        let check = |queue, name| grants.require(Produce, Resource::partition(queue, name));
        match batch {
            Pushes::Items(items) => {
                let check_link = |link: &queen_api::Link| {
                    match &link.source {
                    Some((queue, name))
                        if !grants.allows(
                            Consume,
                            Resource::partition(queue, name).group(&link.group),
                        ) =>
                    {
                        Err(Forbidden(
                            "a link needs a consume grant for its source partition and from.consumerGroup".to_owned(),
                        ))
                    }
                    _ => Ok(()),
                }
                };
                items.iter().try_for_each(|item| {
                    check(item.queue, item.partition).and(item.link.map_or(Ok(()), check_link))
                })
            }
            Pushes::Framed(groups, _) => {
                groups.iter().try_for_each(|group| check(&group.queue, &group.partition))
            }
        }
    }

    /// Needs `consume` for the group on the partition, or on the whole queue. A pop by namespace or task takes only from
    /// queues that the caller may consume as a whole. The grants replace the request's filter.
    pub async fn pop(self, mut request: PopRequest) -> Result<PopAnswer, Error> {
        self.admit_pop(&mut request)?;
        Ok(self.without_hidden_groups(self.api.messages.pop(request).await?))
    }

    fn admit_pop(self, request: &mut PopRequest) -> Result<(), Forbidden> {
        self.check_pop(request)?;
        self.check_where(request)?;
        if let Some(grants) = self.grants {
            request.filter = Some(grants.clone());
        }
        Ok(())
    }

    fn without_hidden_groups(self, mut consumed: PopAnswer) -> PopAnswer {
        for run in &mut consumed.second_runs {
            let partition = Resource::partition(&run.queue, &run.partition);
            run.completed_by.retain(|group| self.sees_cursors(partition.group(group)));
        }
        consumed
    }

    /// Each write and each pop needs the grants that it would need alone. One that lacks them is
    /// refused, and the other operations go on.
    pub async fn submit(
        self,
        operations: Vec<Operation<'_>>,
        deadline: Duration,
    ) -> Vec<Submitted<'s, Error>> {
        let mut admitted = Vec::with_capacity(operations.len());
        // For each operation, the verdict on its write, and within that the verdict on its pop.
        let mut verdicts = Vec::with_capacity(operations.len());
        for mut operation in operations {
            let verdict = operation.write.as_mut().map_or(Ok(()), |write| self.admit_write(write));
            verdicts.push(verdict.map(|()| {
                let verdict = operation.pop.as_mut().map_or(Ok(()), |pop| self.admit_pop(pop));
                operation.pop.take_if(|_| verdict.is_err());
                admitted.push(operation);
                verdict
            }));
        }
        let mut submitted = self.api.messages.submit(admitted, deadline).await.into_iter();
        let outcomes = |verdict: Result<Result<(), Forbidden>, Error>| {
            let pop_verdict = match verdict {
                Ok(pop_verdict) => pop_verdict,
                Err(error) => return Submitted::refused(error),
            };
            let Some(Submitted { write, pop }) = submitted.next() else {
                unreachable!("each operation has its outcomes")
            };
            Submitted {
                write: write.map(|write| boxed(async { Ok(write.await?) })),
                pop: match pop_verdict {
                    Ok(()) => pop.map(|pop| {
                        boxed(async move { Ok(self.without_hidden_groups(pop.await?)) })
                    }),
                    Err(forbidden) => Some(boxed(async { Err(forbidden.into()) })),
                },
            }
        };
        verdicts.into_iter().map(outcomes).collect()
    }

    fn admit_write(self, write: &mut Write<'_>) -> Result<(), Error> {
        match write {
            Write::Ack(acks) => Ok(self.admit_acks(acks)?),
            Write::Transaction(transaction) => self.admit_transaction(transaction),
        }
    }

    /// Whether a pop's group already consumes the queue that the pop names. Needs the same as the pop.
    pub fn is_consumer(self, request: &PopRequest) -> Result<bool, Error> {
        self.check_pop(request)?;
        let (PopTarget::Queue(queue) | PopTarget::Partition { queue, .. }) = &request.target else {
            return Ok(false);
        };
        Ok(self.api.groups.is_consumer(request.tenant, queue, &request.group))
    }

    fn check_pop(self, request: &PopRequest) -> Result<(), Forbidden> {
        let Some(grants) = self.grants else { return Ok(()) };
        let resource = match &request.target {
            PopTarget::Queue(queue) => Resource::queue(queue),
            PopTarget::Partition { queue, partition } => Resource::partition(queue, partition),
            PopTarget::Labels { .. } => {
                Resource { queue: Names::Irrelevant, ..Resource::filtered(None, None) }
            }
        };
        grants.require(Consume, resource.group(&request.group))
    }

    /// Needs `consume` for the group on the partition of each item.
    pub async fn ack(self, mut acks: Acks, deadline: Duration) -> Result<Vec<AckAnswer>, Error> {
        self.admit_acks(&mut acks)?;
        Ok(self.api.messages.ack(acks, deadline).await?)
    }

    fn admit_acks(self, acks: &mut Acks) -> Result<(), Forbidden> {
        self.number_acks(acks.tenant, acks.items.iter_mut());
        self.check_acks(acks.tenant, acks.items.iter_mut().map(|item| (&*acks.group, item)))
    }

    /// Clears the ID of a partition that does not exist, so that the item fails even if the partition is created meanwhile.
    fn check_acks<'i>(
        self,
        tenant: Tenant,
        acks: impl Iterator<Item = (&'i str, &'i mut Ack)>,
    ) -> Result<(), Forbidden> {
        let Some(grants) = self.grants else { return Ok(()) };
        let mut known = BTreeMap::new();
        for (group, item) in acks {
            let Some(id) = item.partition_id else { continue };
            match known.entry(id).or_insert_with(|| self.api.lookup.partition_names(tenant, id)) {
                None => item.partition_id = None,
                Some((queue, name))
                    if grants.allows(Consume, Resource::partition(queue, name).group(group)) =>
                {
                    if item.delays_key {
                        self.check_key_delay(tenant, (queue, name, group))?;
                    }
                }
                Some(_) => {
                    let group = Quoted(group);
                    let text = "the token has no consume grant for partition ID";
                    return Err(Forbidden(format!("{text} {id}, group {group}")));
                }
            }
        }
        Ok(())
    }

    /// Needs the grants of each of its operations.
    pub async fn transaction(
        self,
        mut transaction: Transaction<'_>,
        deadline: Duration,
    ) -> Result<TransactionAnswer, Error> {
        self.admit_transaction(&mut transaction)?;
        Ok(self.api.messages.transaction(transaction, deadline).await?)
    }

    fn admit_transaction(self, transaction: &mut Transaction<'_>) -> Result<(), Error> {
        if transaction.step.is_some() && self.grants.is_some() {
            return Err(Forbidden("no grant covers an open transaction".to_owned()).into());
        }
        let Transaction { tenant, acks, pushes, positions, kv, timers, .. } = transaction;
        self.number_acks(*tenant, acks.iter_mut().map(|ack| &mut ack.item));
        self.check_acks(*tenant, acks.iter_mut().map(|ack| (&*ack.group, &mut ack.item)))?;
        self.check_pushes(*pushes)?;
        for set in &*positions {
            self.require(
                Consume,
                Resource::partition(&set.queue, &set.partition).group(&set.group),
            )?;
            if set.subscribe.is_some() {
                self.require(Consume, Resource::queue(&set.queue).group(&set.group)).map_err(
                    |Forbidden(text)| Forbidden(format!("{text}, which subscriptionMode affects")),
                )?;
            }
        }
        self.check_keys(kv)?;
        self.check_timers(timers)?;
        Ok(transaction.job.iter().try_for_each(|note| self.check_job(&note.place))?)
    }

    /// Extends the lease only on partitions that the caller may consume. The grants replace the request's filter.
    pub async fn renew_lease(
        self,
        mut request: LeaseExtension,
        deadline: Duration,
    ) -> Result<Renewed, Error> {
        if let Some(grants) = self.grants {
            request.filter = Some(grants.clone());
        }
        Ok(self.api.messages.renew_lease(request, deadline).await?)
    }

    /// Needs `consume` for the group on the partition, or on the whole queue.
    pub async fn seek(self, seek: Seek, deadline: Duration) -> Result<Option<u64>, Error> {
        let resource = Resource::filtered(Some(&seek.queue), seek.partition.as_deref());
        self.require(Consume, resource.group(&seek.group))?;
        Ok(self.api.groups.seek(seek, deadline).await?)
    }

    /// Needs `consume` for the group on all queues.
    pub async fn resubscribe(
        self,
        tenant: Tenant,
        group: String,
        time: Micros,
        deadline: Duration,
    ) -> Result<u64, Error> {
        self.require(Consume, Resource::filtered(None, None).group(&group))?;
        Ok(self.api.groups.resubscribe(tenant, group, time, deadline).await?)
    }
}

fn boxed<'a, T>(
    outcome: impl Future<Output = Result<T, Error>> + Send + 'a,
) -> Pending<'a, T, Error> {
    Box::pin(outcome)
}
