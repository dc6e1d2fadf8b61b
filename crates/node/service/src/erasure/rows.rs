//! The leader removes what the scope of an erasure has in the state. Every step can be repeated.

use std::ops::Bound;

use queen_api::{KvAction, KvOp, KvOutcome, LimitScope, PauseChange};
use queen_cycle::{BatchCommand, Command, DeleteLettersCommand, KvCommand, Reply};
use queen_model::{BatchNumber, DeliveryLimits, Erasure, INTERNAL_TENANT, LimitsPatch, Partitions};
use queen_ops::job::{RESULTS_NAMESPACE, StoredResult};
use queen_record::ids::{PartitionId, Tenant, Uuid};
use queen_state::internal::{
    CancelledTimerTable, ErasureTable, InternalTable, JobNoteTable, ListedTable, RowChange,
};
use queen_state::internal::{EndedTimerTable, LetterCheckpointTable};
use queen_state::{KvView, State};
use tokio::task::yield_now;

use super::traces;
use crate::timers::TimerWalk;
use crate::{Node, Service};

/// The rows that one command changes, and that are looked at under one hold of the state's lock.
pub(crate) const ROWS_PER_STEP: usize = 1024;

/// Tenant, queue and partitions.
pub(crate) type Scope<'a> = (Tenant, &'a str, &'a Partitions);

/// Removes a key whatever its version is.
pub(super) fn delete_key(namespace: &str, key: String) -> KvOp {
    let action = KvAction::Delete { key, expect: None };
    KvOp { namespace: namespace.to_owned(), action, is_required: false }
}

/// Changes rows of the internal tenant.
pub(crate) fn command(changes: Vec<RowChange>, reply: Reply<KvOutcome>) -> Command {
    debug_assert!(changes.iter().all(|change| change.tenant == INTERNAL_TENANT));
    let ops = changes.into_iter().map(KvOp::from).collect();
    Command::Kv(KvCommand { tenant: INTERNAL_TENANT, ops, request: None, reply })
}

/// Returns `None` if it has to be called again. It yields between steps, so that a node can stop.
pub(super) async fn remove(
    service: &Service<impl Node>,
    id: Uuid,
    mut erasure: Erasure,
) -> Option<()> {
    let partitions = erasure.partitions.take()?;
    let scope = (erasure.tenant, erasure.queue.as_str(), &partitions);
    // The response also shows that no plan is in flight which has missed the erasure, and may
    // therefore have enqueued a failure job.
    let batches = BatchCommand::Remove(batches_in(&service.data.state.read(), scope));
    service.ask(|reply| Command::Batches(batches, reply)).await?;
    // Timers go first, because one that fires would create its partition again.
    let mut timers = TimerWalk::new(scope);
    while let Some(cancels) = timers.next(&service.data, |_| true) {
        if !cancels.changes.is_empty() {
            service.ask(|reply| Command::Timers(cancels, reply)).await?;
        }
        yield_now().await;
    }
    remove_cancelled_timers(service, scope).await?;
    let end = service.data.state.read().next_partition();
    let mut from = Some(PartitionId(0));
    while let Some(first) = from.filter(|first| *first < end) {
        from = remove_partitions(service, scope, first..end).await?;
        yield_now().await;
    }
    traces::remove(service, scope).await?;
    remove_job_values(service, scope).await?;
    remove_ended_timers(service, scope).await?;
    remove_names(service, scope, erasure.keeps_limits).await?;
    // A deleted queue of this name may still have rows.
    (!service.data.state.read().has_garbage()).then_some(())?;
    let row = ErasureTable::put(id, &erasure);
    service.ask(|reply| command(vec![row], reply)).await.map(drop)
}

/// The batches whose finishing jobs are in the scope.
fn batches_in(state: &State, (tenant, queue, partitions): Scope<'_>) -> Vec<BatchNumber> {
    let all = state.batches().from(BatchNumber(0));
    let own = all.filter(|(_, it)| {
        (it.tenant, &*it.queue) == (tenant, queue) && partitions.covers(&it.partition)
    });
    own.map(|(number, _)| number).collect()
}

/// Removes the IDs of cancelled timers that transactions keep for their repetitions.
async fn remove_cancelled_timers(service: &Service<impl Node>, scope: Scope<'_>) -> Option<()> {
    let (tenant, queue, partitions) = scope;
    let is_erased = |_: &State, row: &KvView<'_>| {
        CancelledTimerTable::decode(row.value()).is_some_and(|timer| {
            (timer.tenant, timer.queue) == (tenant, queue)
                && (timer.partition.is_empty() || partitions.covers(timer.partition))
        })
    };
    let namespace = CancelledTimerTable::NAMESPACE;
    let owners: Vec<Tenant> = service.data.state.read().kv_tenants(namespace).collect();
    for owner in owners {
        remove_rows(service, (owner, namespace), is_erased).await?;
    }
    Some(())
}

async fn remove_ended_timers(
    service: &Service<impl Node>,
    (tenant, queue, partitions): Scope<'_>,
) -> Option<()> {
    remove_rows(service, (INTERNAL_TENANT, EndedTimerTable::NAMESPACE), |_, row| {
        EndedTimerTable::decode(row.value()).is_some_and(|timer| {
            (timer.tenant, timer.queue) == (tenant, queue) && partitions.covers(timer.partition)
        })
    })
    .await
}

/// Removes the results of the scope's jobs, and their progress and checkpoints. Call it when the
/// partitions are gone, so that no worker can commit another.
async fn remove_job_values(
    service: &Service<impl Node>,
    (tenant, queue, partitions): Scope<'_>,
) -> Option<()> {
    remove_rows(service, (tenant, RESULTS_NAMESPACE), |_, row| {
        let origin = StoredResult::read(row.value()).and_then(|result| result.origin);
        origin.is_some_and(|(own, partition)| own == queue && partitions.covers(partition))
    })
    .await?;
    remove_rows(service, (INTERNAL_TENANT, JobNoteTable::NAMESPACE), |state, row| {
        JobNoteTable::decode_key(row.key()).is_some_and(|key| !state.is_note_needed(key))
    })
    .await?;
    remove_rows(service, (INTERNAL_TENANT, LetterCheckpointTable::NAMESPACE), |state, row| {
        LetterCheckpointTable::decode_key(row.key()).is_some_and(|key| !state.has_letter(key))
    })
    .await
}

/// Removes the selected KV rows of a namespace.
async fn remove_rows(
    service: &Service<impl Node>,
    (tenant, namespace): (Tenant, &str),
    is_erased: impl Fn(&State, &KvView<'_>) -> bool + Send + Sync,
) -> Option<()> {
    let mut from = Some(String::new());
    while let Some(first) = from {
        let ops: Vec<KvOp>;
        (ops, from) = {
            let state = service.data.state.read();
            let mut rows = state.kv_from(tenant, namespace, Bound::Included(&first));
            let erased = rows.by_ref().take(ROWS_PER_STEP).filter(|row| is_erased(&state, row));
            let ops = erased.map(|row| delete_key(namespace, row.key().to_owned())).collect();
            (ops, rows.next().map(|row| row.key().to_owned()))
        };
        if !ops.is_empty() {
            service
                .ask(|reply| Command::Kv(KvCommand { tenant, ops, request: None, reply }))
                .await?;
        }
        yield_now().await;
    }
    Some(())
}

/// Removes some dead letters, or else some partitions. Returns where to continue.
async fn remove_partitions(
    service: &Service<impl Node>,
    (tenant, name, partitions): Scope<'_>,
    ids: std::ops::Range<PartitionId>,
) -> Option<Option<PartitionId>> {
    let (found, next, letters) = {
        let state = service.data.state.read();
        let Some(queue) = state.queue(tenant, name) else { return Some(None) };
        let (mut found, next) = state.partitions_in((queue, partitions), ids.start, ROWS_PER_STEP);
        found.retain(|id| ids.contains(id));
        let letters = found.iter().flat_map(|id| queue.letters().at(*id, i64::MIN..=i64::MAX));
        let letters: Vec<_> = letters.take(ROWS_PER_STEP).map(|row| row.letter.id).collect();
        (found, next, letters)
    };
    let Some(first) = found.first().copied() else { return Some(next) };
    if letters.len() == ROWS_PER_STEP {
        let queue = name.to_owned();
        service
            .ask(|reply| {
                Command::DeleteLetters(DeleteLettersCommand { tenant, queue, ids: letters, reply })
            })
            .await?;
    } else {
        service.ask(|reply| Command::Erase(found, reply)).await?;
    }
    Some(Some(first))
}

/// Removes the pauses that name only partitions of the scope, and the limits of the keys that it covers.
async fn remove_names(
    service: &Service<impl Node>,
    (tenant, name, partitions): Scope<'_>,
    keeps_limits: bool,
) -> Option<()> {
    let (pauses, limits): (Vec<_>, Vec<_>) = {
        let state = service.data.state.read();
        let Some(queue) = state.queue(tenant, name) else { return Some(()) };
        let pauses = queue.pauses.all().filter(|(pause, _)| {
            let paused = pause.partitions();
            paused != Partitions::All && partitions.contains(&paused)
        });
        let exists = |partition: &str| state.partition_named(queue, partition).is_some();
        let limits =
            state.all_limits(queue).filter(|_| !keeps_limits).filter_map(|(group, limits)| {
                let group = (!group.is_empty()).then(|| group.to_owned());
                Some((group, key_removal(limits, partitions, exists)?))
            });
        (pauses.collect(), limits.collect())
    };
    for (scope, _) in pauses {
        service
            .ask(|reply| {
                Command::Pause(PauseChange::new(tenant, name.to_owned(), scope, false), reply)
            })
            .await?;
    }
    for (group, patch) in limits {
        let scope = LimitScope::new(tenant, name.to_owned(), group);
        service.ask(|reply| Command::PatchLimits(scope, Box::new(patch), reply)).await?;
    }
    Some(())
}

/// A patch that removes the keys that the scope covers whole; `None` if there are none. With a
/// separator, a key is a prefix, and the partition of its own name if that `exists`.
fn key_removal(
    limits: DeliveryLimits,
    partitions: &Partitions,
    exists: impl Fn(&str) -> bool,
) -> Option<LimitsPatch> {
    let covered = limits.keys.into_keys().filter(|key| match &limits.separator {
        None => partitions.covers(key),
        Some(_) if matches!(partitions, Partitions::One(_)) => false,
        Some(separator) => partitions.covers(&format!("{key}{separator}")) && !exists(key),
    });
    let patch =
        LimitsPatch { keys: covered.map(|key| (key, None)).collect(), ..LimitsPatch::default() };
    (!patch.keys.is_empty()).then_some(patch)
}
