//! The defaults of the current methods, which let an implementation of an earlier release serve them.
//!
//! Requests are destructured without `..`, so that a new field must be passed on or refused with [`unsupported`].

use std::time::Duration;

use queen_model::{Partitions, Refusal};
use queen_record::ids::Tenant;

use super::{AckItem, Transaction, TransactionAck};
use crate::{
    Ack, AckAnswer, Acks, Api, CallError, CheckedFlush, CommitRequest, Configured, ConsumeRequest,
    Consumed, CycleAnswer, CycleCommit, Extended, GroupAck, GroupOnQueue, LagReport, LaggingCursor,
    LeaseExtension, Limited, LinkError, MembersError, MessageEntries, MessagePage, MessageQuery,
    PushAnswer, Pushes, QueryCycle, QueueChange, QueueDetail, QueueTotals, Reads, Replay,
    ReplayRequest, RequestId, TransactionAnswer,
};

/// The refusal of a request that uses a feature which the implementation lacks.
pub(crate) fn unsupported(feature: &str) -> CallError {
    Refusal::BadRequest(format!("this broker does not support {feature}")).into()
}

pub(crate) fn refuse_if(is_used: bool, feature: &str) -> Result<(), CallError> {
    if is_used { Err(unsupported(feature)) } else { Ok(()) }
}

/// Puts a scope into the `partition` of a query.
pub(crate) fn narrow(partition: &mut Option<String>, scope: Partitions) -> Result<(), CallError> {
    match scope {
        Partitions::All => {}
        Partitions::One(name) if partition.is_none() => *partition = Some(name),
        _ => return Err(unsupported("keys and prefixes")),
    }
    Ok(())
}

pub(crate) async fn delete_dead_letters<A: Api + ?Sized>(
    api: &A,
    crate::DeadLetterRequest { query, scope, delete_only }: crate::DeadLetterRequest,
    deadline: Duration,
) -> Result<u64, CallError> {
    refuse_if(delete_only.is_some(), "deleting one dead letter")?;
    api.delete_listed_letters_in(query, scope, deadline).await
}

pub(crate) fn timer_ops(
    changes: Vec<crate::TimerChange>,
) -> Result<Vec<crate::TimerOp>, CallError> {
    let plain = |change: crate::TimerChange| match change
        .at
        .map(|_| "deliverAt")
        .or(change.options.first_field())
    {
        Some(field) => Err(unsupported(field)),
        None => Ok(change.op),
    };
    changes.into_iter().map(plain).collect()
}

pub(crate) fn no_standby() -> LinkError {
    LinkError::new("unsupported", "this broker does not support a standby")
}

pub(crate) fn no_transfer() -> MembersError {
    let text = "this broker does not support leadership transfer".to_owned();
    MembersError { code: "unsupported", text }
}

/// The items, and their delays if any has one.
fn split(acks: impl IntoIterator<Item = Ack>) -> (Vec<AckItem>, Vec<Option<u32>>) {
    let split = |Ack { transaction_id, partition_id, lease, status, error, delay_ms, .. }| {
        (AckItem { transaction_id, partition_id, lease, status, error }, delay_ms)
    };
    let (items, delays): (_, Vec<_>) = acks.into_iter().map(split).unzip();
    (items, if delays.iter().any(Option::is_some) { delays } else { Vec::new() })
}

pub(crate) async fn produce(
    api: &(impl Api + ?Sized),
    tenant: Tenant,
    pushes: Pushes<'_>,
    request: RequestId,
    deadline: Duration,
) -> Result<Vec<PushAnswer>, CallError> {
    refuse_if(pushes.has_headers(), "headers")?;
    api.push(tenant, super::messages::batch(pushes, &mut Vec::new()), request, deadline).await
}

pub(crate) async fn commit_query_cycle(
    api: &(impl Api + ?Sized),
    CycleCommit { tenant, cycle, pushes, request, flush_group, flush_read_at }: CycleCommit<'_>,
    deadline: Duration,
) -> Result<CycleAnswer, CallError> {
    if let Some(read_at) = flush_read_at {
        let flush = CheckedFlush::new(cycle, flush_group, read_at);
        return api.commit_checked_flush(tenant, flush, pushes, request, deadline).await;
    }
    match flush_group {
        Some(group) => api.commit_flush(tenant, (cycle, group), pushes, request, deadline).await,
        None => api.commit_cycle(tenant, cycle, pushes, request, deadline).await,
    }
}

pub(crate) async fn commit_cycle(
    api: &(impl Api + ?Sized),
    (tenant, cycle): (Tenant, QueryCycle),
    pushes: Pushes<'_>,
    request: RequestId,
    deadline: Duration,
) -> Result<CycleAnswer, CallError> {
    refuse_if(pushes.has_headers(), "headers")?;
    api.cycle(tenant, cycle, super::messages::batch(pushes, &mut Vec::new()), request, deadline)
        .await
}

pub(crate) async fn commit(
    api: &(impl Api + ?Sized),
    request: CommitRequest<'_>,
    deadline: Duration,
) -> Result<TransactionAnswer, CallError> {
    let CommitRequest {
        tenant,
        acks,
        pushes,
        positions,
        kv,
        timers,
        request,
        idempotency_key,
        step,
        positions_may_pass_end: _,
        member: _,
    } = request;
    if step.is_some() {
        return Err(unsupported("open transactions"));
    }
    if idempotency_key.is_some() {
        return Err(unsupported("idempotency keys"));
    }
    let (groups, acks): (Vec<_>, Vec<_>) =
        acks.into_iter().map(|GroupAck { group, item }| (group, item)).unzip();
    let (items, delays) = split(acks);
    let acks =
        groups.into_iter().zip(items).map(|(group, item)| TransactionAck { group, item }).collect();
    let timers = timer_ops(timers)?;
    refuse_if(pushes.has_headers(), "headers")?;
    let mut items = Vec::new();
    let pushes = super::messages::batch(pushes, &mut items);
    let transaction = Transaction { tenant, acks, pushes, positions, kv, timers, request };
    api.transaction_with_delays(transaction, delays, deadline).await
}

pub(crate) async fn consume(
    api: &(impl Api + ?Sized),
    ConsumeRequest { pop, filter, group_filter, per_partition, .. }: ConsumeRequest,
) -> Result<Consumed, CallError> {
    refuse_if(group_filter.is_some(), "filtered groups")?;
    refuse_if(per_partition.is_some(), "perPartition")?;
    match filter {
        None => api.pop(pop).await.map(Into::into),
        Some(filter) => api.pop_within(pop, filter).await.map(Into::into),
    }
}

pub(crate) async fn acknowledge(
    api: &(impl Api + ?Sized),
    Acks { tenant, group, items, request: _ }: Acks,
    deadline: Duration,
) -> Result<Vec<AckAnswer>, CallError> {
    api.ack_with_delays(tenant, group, split(items), deadline).await
}

pub(crate) async fn extend_lease(
    api: &(impl Api + ?Sized),
    LeaseExtension { tenant, lease, seconds, filter }: LeaseExtension,
    deadline: Duration,
) -> Result<Extended, CallError> {
    match filter {
        None => api.extend(tenant, lease, seconds, deadline).await,
        Some(filter) => api.extend_within(tenant, (lease, seconds), filter, deadline).await,
    }
}

pub(crate) async fn configure_queue(
    api: &(impl Api + ?Sized),
    QueueChange { tenant, queue, changes, replace }: QueueChange,
    deadline: Duration,
) -> Result<Configured, CallError> {
    let patches = queen_model::compat::patches(&changes)
        .ok_or_else(|| unsupported("one of these options"))?;
    api.configure_with_retry(tenant, queue, patches, replace, deadline).await
}

pub(crate) async fn replay_letter(
    api: &(impl Api + ?Sized),
    ReplayRequest { tenant, letter, to, is_group_only, .. }: ReplayRequest,
    deadline: Duration,
) -> Result<Option<Replay>, CallError> {
    if is_group_only {
        api.replay_to_group(tenant, letter, to, deadline).await
    } else {
        api.replay(tenant, letter, to, deadline).await
    }
}

pub(crate) async fn list_messages(
    reads: &(impl Reads + ?Sized),
    query: MessageQuery,
    status: Option<crate::DeliveryStatus>,
) -> Result<Limited<crate::MessageList>, CallError> {
    let query = MessageQuery { status: status.map(Into::into), ..query };
    if query.status.map(Into::into) != status {
        return Err(unsupported("this status filter"));
    }
    let Limited { value, truncated } = reads.messages_limited(query).await?;
    Ok(Limited { value: MessageEntries::from(value).into(), truncated })
}

pub(crate) async fn lagging_limited(
    reads: &(impl Reads + ?Sized),
    tenant: Tenant,
    seconds_min: i64,
    limit: usize,
) -> Result<Limited<Vec<LaggingCursor>>, CallError> {
    let mut value = reads.lagging(tenant, seconds_min).await?;
    let truncated = value.len() > limit;
    value.truncate(limit);
    Ok(Limited { value, truncated })
}

pub(crate) async fn group_limited(
    reads: &(impl Reads + ?Sized),
    tenant: Tenant,
    group: String,
    cursors_max: usize,
) -> Result<Vec<Limited<GroupOnQueue>>, CallError> {
    Ok(reads.group(tenant, group, cursors_max).await?.into_iter().map(Limited::whole).collect())
}

pub(crate) async fn messages_limited(
    reads: &(impl Reads + ?Sized),
    query: MessageQuery,
) -> Result<Limited<MessagePage>, CallError> {
    reads.messages(query).await.map(Limited::whole)
}

pub(crate) async fn queue_with_totals(
    reads: &(impl Reads + ?Sized),
    tenant: Tenant,
    queue: String,
    partitions_max: usize,
) -> Result<Option<(QueueDetail, QueueTotals)>, CallError> {
    let groups = reads.groups(tenant).await?;
    let of_queue = groups.iter().filter(|group| *group.queue == *queue);
    let totals =
        QueueTotals { consumed: of_queue.map(|group| group.consumed).sum(), age_seconds: 0 };
    Ok(reads.queue(tenant, queue, partitions_max).await?.map(|detail| (detail, totals)))
}

/// Reports the groups of the default tenant.
pub(crate) async fn lag_report(reads: &(impl Reads + ?Sized)) -> Result<LagReport, CallError> {
    let groups = reads.groups(Tenant::DEFAULT).await?;
    let groups = groups.into_iter().map(|group| (Tenant::DEFAULT, group)).collect();
    Ok(LagReport { groups, ..LagReport::default() })
}
