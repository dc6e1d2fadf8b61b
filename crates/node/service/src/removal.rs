//! Purges and erasures, which read the state and then send commands. Also the quotas of tenants.

use std::time::Duration;

use queen_api::{CallError, PurgeRequest, Purged, Selection};
use queen_cycle::{Command, DeleteQueueCommand};
use queen_model::{Erasure, OWN_TIMER_PREFIX, Partitions, Quota, Refusal, Removed};
use queen_ops::kafka;
use queen_planner::cleanup::Trim;
use queen_planner_ingest::limits::check_names;
use queen_record::hash::tx_hash;
use queen_record::ids::{Micros, Offset, PartitionId, Tenant, Uuid};
use queen_state::State;
use queen_state::internal::{
    ErasureTable, InternalTable, Purge, PurgeTable, QuotaTable, RowChange,
};
use tokio::time::Instant;

use crate::Data;
use crate::erasure::rows::{self, ROWS_PER_STEP};
use crate::timers::TimerWalk;
use crate::{Node, Service};
use queen_reclaim::cleanup::CleanupError;

const PURGE_KEPT_S: i64 = 86_400;
/// The erasures of one tenant that are not done.
const ERASURES_MAX: usize = 10_000;

/// What a request for an erasure has led to.
#[derive(Debug)]
pub enum Erasing {
    /// A dry run: what it would remove.
    Counted(Erasure),
    /// An earlier request with the same idempotency key has begun it.
    Known(Uuid),
    /// It is stored under this ID.
    Begun(Uuid),
}

#[expect(clippy::missing_errors_doc, reason = "as `Api`")]
impl<N: Node> Service<N> {
    /// Removes the messages of some partitions; `None` if the queue does not exist and has no timers.
    pub async fn purge(
        &self,
        request: PurgeRequest,
        deadline: Duration,
    ) -> Result<Option<Purged>, CallError> {
        self.node.read_barrier(deadline).await?;
        let PurgeRequest { selection, is_dry_run, idempotency_key, cancels_timers, .. } = request;
        let (now, queue) = {
            let state = self.data.state.read();
            let queue = state.queue(selection.tenant, &selection.queue).map(|queue| queue.id);
            let mut timers =
                state.timers_from(selection.tenant, &selection.queue, std::ops::Bound::Unbounded);
            // A timer creates its queue only when it fires.
            if queue.is_none() && timers.next().is_none() {
                return Ok(None);
            }
            (state.last_time(), queue)
        };
        let row = idempotency_key.map(|key| Uuid(tx_hash(&purge_key(&selection, &key)).0));
        let stored = || self.data.state.read().value::<PurgeTable>(row?);
        let store = |change: RowChange| {
            self.call(deadline, |reply| rows::command(vec![change.kept_for(PURGE_KEPT_S)], reply))
        };
        let first = Purge { cutoff: now, counts: Removed::default() };
        let mut purged = Purged { is_repeated: stored().is_some(), ..Purged::default() };
        let row = row.filter(|_| !is_dry_run);
        if let Some(row) = row.filter(|_| !purged.is_repeated) {
            store(PurgeTable::put(row, &first).if_absent()).await?;
        }
        let Purge { cutoff, counts: before } = stored().unwrap_or(first);
        let limit = (!is_dry_run).then_some(deadline);
        let scope = (selection.tenant, &*selection.queue, &selection.partitions);
        let timers = self.cancel_timers(TimerWalk::sparing_replacements(scope), limit, |timer| {
            if timer.view.key.starts_with(OWN_TIMER_PREFIX) {
                return false;
            }
            let goes =
                cancels_timers && timer.options.schedule.is_none() && timer.view.updated <= cutoff;
            purged.timers_left += u64::from(!goes);
            goes
        });
        let timers = timers.await?;
        if let Some(queue) = queue {
            purged.counts = self.purge_until((&selection, queue), cutoff, limit).await?;
        }
        purged.counts.timers = timers;
        if let Some(row) = row {
            let has_removed = purged.counts != Removed::default();
            purged.counts.add(before);
            if has_removed {
                store(PurgeTable::put(row, &Purge { cutoff, counts: purged.counts })).await?;
            }
        }
        Ok(Some(purged))
    }

    /// Deletes a queue and its timers. Returns whether there was either.
    pub async fn delete_queue(
        &self,
        tenant: Tenant,
        queue: String,
        deadline: Duration,
    ) -> Result<bool, CallError> {
        self.node.read_barrier(deadline).await?;
        // The timers go first, because one that fires would create the queue again.
        let scope = (tenant, &*queue, &Partitions::All);
        let timers = self.cancel_timers(TimerWalk::new(scope), Some(deadline), |_| true).await?;
        let command = |reply| Command::DeleteQueue(DeleteQueueCommand((tenant, queue), reply));
        Ok(self.call(deadline, command).await? || timers > 0)
    }

    /// Removes the messages up to `cutoff`. Without a deadline it only counts.
    async fn purge_until(
        &self,
        (selection, queue): (&Selection, Uuid),
        cutoff: Micros,
        deadline: Option<Duration>,
    ) -> Result<Removed, CallError> {
        let (mut sum, mut from) = (Removed::default(), Some(PartitionId(0)));
        while let Some(first) = from {
            let mut ids;
            (ids, from) = {
                let state = self.data.state.read();
                let row =
                    state.queue(selection.tenant, &selection.queue).filter(|it| it.id == queue);
                let Some(row) = row else { break };
                state.partitions_in((row, &selection.partitions), first, ROWS_PER_STEP)
            };
            let (started, mut counted) = (Instant::now(), std::collections::BTreeSet::new());
            // A trim is dropped if retention, compaction or a push changes its partition first.
            while !ids.is_empty() {
                let found;
                (ids, found) = self.read(move |data| prepare(data, ids, cutoff)).await?;
                let (trims, counts): (Vec<Trim>, Vec<Removed>) = found.into_iter().unzip();
                for (trim, counts) in trims.iter().zip(counts) {
                    if counted.insert(trim.partition) {
                        sum.add(counts);
                    }
                }
                let Some(deadline) = deadline.filter(|_| !ids.is_empty()) else { break };
                if started.elapsed() > deadline {
                    return Err(CallError::Timeout(deadline));
                }
                self.call(deadline, |reply| Command::Trim(trims, reply)).await?;
            }
        }
        Ok(sum)
    }

    /// Stores an erasure, which [`Service::remove_erased`] then carries out.
    pub async fn begin_erasure(
        &self,
        PurgeRequest { selection, is_dry_run, idempotency_key, keeps_limits, .. }: PurgeRequest,
        deadline: Duration,
    ) -> Result<Erasing, CallError> {
        let tenant = selection.tenant;
        let (partition, prefix) = selection.partitions.fields();
        check_names(&selection.queue, partition.or(prefix).unwrap_or_default())?;
        self.node.read_barrier(deadline).await?;
        let id = idempotency_key
            .map_or_else(|| self.new_id(), |key| Uuid(tx_hash(&purge_key(&selection, &key)).0));
        let is_own = |known: queen_state::StoredErasure| known.erasure.tenant == tenant;
        if !is_dry_run && self.data.state.read().erasure(id).is_some_and(is_own) {
            return Ok(Erasing::Known(id));
        }
        let erasure = self.read(move |data| {
            let counts = count(data, &selection)?;
            Ok(Erasure::new(
                (tenant, selection.queue, selection.partitions),
                counts,
                data.clock.now(),
            ))
        });
        let mut erasure = erasure.await?;
        erasure.keeps_limits = keeps_limits;
        if is_dry_run {
            return Ok(Erasing::Counted(erasure));
        }
        let op = ErasureTable::put(id, &erasure).if_absent();
        self.call(deadline, |reply| rows::command(vec![op], reply)).await?;
        Ok(Erasing::Begun(id))
    }

    /// Sets or removes the quota of a tenant.
    pub async fn set_quota(
        &self,
        tenant: Tenant,
        quota: Quota,
        deadline: Duration,
    ) -> Result<(), CallError> {
        let op = if quota == Quota::default() {
            QuotaTable::delete(tenant)
        } else {
            QuotaTable::put(tenant, &quota)
        };
        self.call(deadline, |reply| rows::command(vec![op], reply)).await.map(drop)
    }
}

/// A text that no other selection and key share.
fn purge_key(Selection { tenant, queue, partitions, .. }: &Selection, key: &str) -> String {
    let (partition, prefix) = partitions.fields();
    let names = [queue, partition.unwrap_or_default(), prefix.unwrap_or_default(), key];
    format!("{tenant}{}", names.map(|name| format!("{}:{name}", name.len())).concat())
}

/// The partitions that still have something to purge, and the trims of those that could be measured.
type Prepared = (Vec<PartitionId>, Vec<(Trim, Removed)>);

fn prepare(data: &Data, ids: Vec<PartitionId>, cutoff: Micros) -> Result<Prepared, CallError> {
    let _fatal = queen_api::panic::fatal();
    let (source, (mut left, mut trims)) = (data.cleanup_source(), Prepared::default());
    for id in ids {
        let is_marked = is_numbered(&data.state.read(), id);
        match source.purge(id, cutoff) {
            Ok(Some((mut trim, counts))) => {
                trim.marks_purge = is_marked;
                trims.push((trim, counts));
            }
            Ok(None) => {
                let mark = is_marked.then(|| mark_only(&data.state.read(), id, cutoff));
                let Some(trim) = mark.flatten() else { continue };
                trims.push((trim, Removed::default()));
            }
            Err(CleanupError::Overtaken) => {}
            Err(CleanupError::Read(error)) => return Err(data.damaged(error)),
            Err(error) => return Err(data.damaged(error.to_string())),
        }
        left.push(id);
    }
    Ok((left, trims))
}

fn is_numbered(state: &State, id: PartitionId) -> bool {
    let name = state.partition(id).map(|row| state.partition_name(row));
    name.and_then(kafka::partition_number).is_some()
}

/// The trim that records a purge whose messages had all been removed before.
fn mark_only(state: &State, id: PartitionId, cutoff: Micros) -> Option<Trim> {
    let row = state.partition(id)?;
    let start = row.log_start();
    let is_emptied = start > Offset(0) && start == row.next_offset() && row.last_created <= cutoff;
    (is_emptied && !state.removals().is_start_purged(id)).then(|| {
        let mut trim = Trim::default();
        (trim.partition, trim.offsets, trim.marks_purge) = (id, start..start, true);
        trim.basis = Trim::basis(state, id, &trim.offsets);
        trim
    })
}

/// What an erasure would remove now, or why it is refused.
fn count(
    data: &Data,
    Selection { tenant, queue: name, partitions, .. }: &Selection,
) -> Result<Removed, CallError> {
    let _fatal = queen_api::panic::fatal();
    let refuse = |text: String| Err(Refusal::BadRequest(text).into());
    {
        let state = data.state.read();
        if state.kv(*tenant, kafka::NAMESPACE, &kafka::topic_key(name)).is_some() {
            return refuse(
                "the partitions of a Kafka topic cannot be erased: delete the topic first"
                    .to_owned(),
            );
        }
        if state.erasures().filter(|it| it.erasure.tenant == *tenant).count() >= ERASURES_MAX {
            return refuse(format!(
                "{ERASURES_MAX} erasures are not done yet: see what they wait for"
            ));
        }
    }
    let (mut sum, mut from) = (Removed::default(), Some(PartitionId(0)));
    while let Some(first) = from {
        let state = data.state.read();
        let Some(queue) = state.queue(*tenant, name) else { break };
        let ids;
        (ids, from) = state.partitions_in((queue, partitions), first, ROWS_PER_STEP);
        for (id, row) in ids.into_iter().filter_map(|id| Some((id, state.partition(id)?))) {
            let counts = state.counts(queue, id, row, Micros(0));
            (sum.partitions, sum.messages, sum.pending) =
                (sum.partitions + 1, sum.messages + counts.total, sum.pending + counts.pending);
            sum.bytes += u64::try_from(row.retained_bytes).unwrap_or(0);
            sum.dead_letters += queue.letters().at(id, i64::MIN..=i64::MAX).count() as u64;
        }
    }
    let mut timers = TimerWalk::new((*tenant, name, partitions));
    while let Some(cancels) = timers.next(data, |_| true) {
        sum.timers += cancels.changes.len() as u64;
    }
    Ok(sum)
}
