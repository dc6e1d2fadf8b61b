//! The leader removes the traces and job events of a scope. They share partitions with all others
//! of their tenant, so they become gaps, as if by compaction.

use std::collections::{BTreeMap, BTreeSet};

use queen_api::{NewMessage, Pushes};
use queen_cycle::{Command, KvCommand};
use queen_record::frame::Frame;
use queen_record::hash::tx_hash;
use queen_record::ids::{Offset, PartitionId, Tenant};
use queen_views::trace_queue::{QUEUE, keeper, subject};
use tokio::task::yield_now;

use super::rows::{self, Scope};
use crate::prepare::prepare;
use crate::{Node, Service};

/// Longer than any name, so that no search finds the message.
const FILLER_ID_BYTES: usize = 512;

pub(super) async fn remove(service: &Service<impl Node>, scope: Scope<'_>) -> Option<()> {
    let keeper = keeper(scope.0);
    let lanes: Vec<_> = service
        .data
        .state
        .read()
        .queue(keeper, QUEUE)
        .into_iter()
        .flat_map(queen_state::Queue::partitions)
        .collect();
    for id in lanes {
        let mut from = Some(Offset(0));
        while let Some(first) = from {
            from = remove_some(service, scope, id, first).await?;
            yield_now().await;
        }
    }
    Some(())
}

/// Returns where to continue.
async fn remove_some(
    service: &Service<impl Node>,
    (tenant, queue, partitions): Scope<'_>,
    id: PartitionId,
    from: Offset,
) -> Option<Option<Offset>> {
    let keeper = keeper(tenant);
    let lane = {
        let state = service.data.state.read();
        state.partition(id).map(|row| (state.partition_name(row).to_owned(), row.next_offset()))
    };
    let Some((lane, end)) = lane else { return Some(None) };
    let mut names: BTreeMap<String, BTreeSet<Offset>> = BTreeMap::new();
    let step = service.data.cleanup_source().erase(id, from, &mut |offset, frame: &Frame<'_>| {
        let trace = service
            .data
            .reader
            .vault()
            .opened(frame.data, frame.encrypted)
            .map_err(|error| error.to_string())?;
        let is_erased = subject(&trace)
            .is_some_and(|(of, partition)| of == queue && partitions.covers(&partition));
        if is_erased && lane.starts_with('n') {
            names.entry(frame.transaction_id.to_owned()).or_default().insert(offset);
        }
        Ok(is_erased)
    });
    let step = step.map_err(|error| service.data.cleanup_failed(error)).ok()?;
    let next = step.marks.clean;
    let unreleased =
        service.data.state.read().removals().gap_count(id, step.seen.released..step.marks.released);
    if !step.removals.is_empty() || unreleased > 0 {
        remove_names(service, (keeper, id), names).await?;
        service.ask(|reply| Command::Compact(Box::new(step), reply)).await??;
    }
    // The last message of a partition is never released.
    let last = Offset(next.0.saturating_sub(1));
    if next < end || service.data.state.read().removals().is_gap(id, last) {
        let needs_filler = service.data.state.read().partition(id)?.next_offset() == next;
        if needs_filler {
            push_filler(service, keeper, &lane).await?;
        }
        return Some(Some(next));
    }
    Some(None)
}

/// Deletes the rows of the names that only these traces have.
async fn remove_names(
    service: &Service<impl Node>,
    (keeper, id): (Tenant, PartitionId),
    names: BTreeMap<String, BTreeSet<Offset>>,
) -> Option<()> {
    let (route, retained) = {
        let state = service.data.state.read();
        let row = state.partition(id)?;
        (state.queue_by_number(row.queue)?.route, row.log_start()..row.next_offset())
    };
    let (log, mut ops) = (service.data.reader.qlog().log_of(route, Some(id)), Vec::new());
    for (name, erased) in names {
        let found = service.data.reader.find(log, id, tx_hash(&name), retained.clone());
        let (found, state) =
            (found.map_err(|error| service.data.damaged(&error)).ok()?, service.data.state.read());
        if found
            .iter()
            .all(|offset| erased.contains(offset) || state.removals().is_gap(id, *offset))
        {
            ops.push(rows::delete_key(QUEUE, name));
        }
    }
    for ops in ops.chunks(rows::ROWS_PER_STEP) {
        service
            .ask(|reply| {
                Command::Kv(KvCommand { tenant: keeper, ops: ops.to_vec(), request: None, reply })
            })
            .await?;
    }
    Some(())
}

async fn push_filler(service: &Service<impl Node>, keeper: Tenant, partition: &str) -> Option<()> {
    let id = "-".repeat(FILLER_ID_BYTES);
    let item = NewMessage {
        queue: QUEUE,
        partition,
        transaction_id: Some(&id),
        payload: b"{}",
        ..NewMessage::default()
    };
    let sealing = service.sealing();
    let ids = |count| service.node.mint_ids(count);
    let prepared = prepare(keeper, Pushes::Items(&[item]), &ids, 0, sealing);
    let parts = prepared
        .inspect_err(|error| tracing::warn!("cannot erase traces, will retry: {error}"))
        .ok()?
        .parts;
    service.ask(|reply| Command::Push(parts, reply)).await.map(drop)
}
