//! Stream processors in the cycle: registering queries, and the part of a transaction that is theirs.

use queen_api::{
    CycleDone, QueryCycle, QuietClaim, QuietClaimed, QuietStatus, RefusalKind, Rollback,
};
use queen_cycle_core::{LEASE_LOST, Ready, Reply, Round};
use queen_cycle_pops::unordered;
use queen_ops::stream::{Registered, Registration, StateOp};
use queen_planner::consume::{BatchDecision, EngineGroup};
use queen_planner_ingest::limits::check_names;
use queen_planner_ingest::stream::{self, QueryOverlay};
use queen_record::ids::{Micros, Offset, Tenant};

use super::transaction_outcome::{Missing, TransactionOutcome, of_refusal};

/// A query to be registered.
#[derive(Debug)]
pub struct RegisterCommand {
    /// Whose.
    pub tenant: Tenant,
    /// The query.
    pub registration: Registration,
    /// Where the outcome goes.
    pub reply: Reply<Registered>,
}

/// What a transaction does for a query of a stream processor.
#[derive(Debug)]
pub struct StreamCycle {
    /// The changes of its rows, and of its lease.
    pub cycle: QueryCycle,
    /// The group of a cycle without a lease. The default is that of the query.
    pub flush_group: Option<String>,
    /// When the state was read for such a cycle. It must delete no row that was written later.
    pub flush_read_at: Option<Micros>,
}

impl From<QueryCycle> for StreamCycle {
    fn from(cycle: QueryCycle) -> Self {
        Self { cycle, flush_group: None, flush_read_at: None }
    }
}

/// The queries and their rows in flight.
#[derive(Default)]
pub(super) struct Streams {
    queries: QueryOverlay,
}

impl Streams {
    pub(super) fn applied(&mut self, plan: u64) {
        self.queries.retire(plan);
    }

    pub(super) fn register(&mut self, round: &mut Round<'_>, command: RegisterCommand) {
        let RegisterCommand { tenant, registration, reply } = command;
        let place = (round.plan, tenant);
        let done =
            stream::register(round.state, &mut self.queries, &mut round.draft, place, registration);
        round.respond(reply, Ok(done));
    }

    /// Whether a flush would delete a row that was written after its read, and so lose that write.
    fn is_stale(&self, round: &Round<'_>, cycle: &QueryCycle, read_at: Micros) -> bool {
        cycle.ops.iter().any(|op| match op {
            StateOp::Put { .. } => false,
            StateOp::Delete { key } => self.queries.is_written_after(
                round.state,
                (cycle.query, cycle.partition),
                key,
                read_at,
            ),
        })
    }

    /// Judges what a transaction does for a query; changes nothing.
    pub(super) fn judge_cycle(
        &self,
        round: &mut Round<'_>,
        tenant: Tenant,
        StreamCycle { cycle, flush_group, flush_read_at }: &StreamCycle,
    ) -> Result<JudgedCycle, TransactionOutcome> {
        let state = round.state;
        // Queries are never removed, and nobody knows the id of one that is not applied.
        let Some(query) = state.query(cycle.query).filter(|query| query.tenant == tenant) else {
            return Err(TransactionOutcome::NotThere(Missing::Query));
        };
        let partition = cycle.partition;
        let Some((queue, _)) = round.queue_of_partition(tenant, partition) else {
            return Err(TransactionOutcome::NotThere(Missing::Partition));
        };
        if flush_read_at.is_some_and(|read_at| self.is_stale(round, cycle, read_at)) {
            let error = "cycle rolled back: it has no lease, and a row to be removed was changed after \
                     it was read: read the state again";
            let (reason, error) = (RefusalKind::RejectedAck, error.to_owned());
            return Err(TransactionOutcome::RolledBack(Rollback { reason, error }));
        }
        let mut judged = JudgedCycle { queue: queue.to_owned(), batch: None };
        if let Some(settle) = &cycle.settle {
            check_names(queue, &settle.group)
                .map_err(|refusal| TransactionOutcome::RolledBack(of_refusal(&refusal)))?;
            let mut group = round.engine.group(tenant, queue, &settle.group);
            // A claim defaults to the query's group, so its cycle may omit the group too. The lease id identifies it.
            if settle.group == queen_state::QUEUE_MODE
                && settle.lease.is_some()
                && let Some(holder) =
                    round.engine.other_holder((partition, group), settle.lease).map(str::to_owned)
            {
                group = round.engine.group(tenant, queue, &holder);
            }
            unordered::check_ordered(round, (partition, group), "a stream")
                .map_err(|refusal| TransactionOutcome::RolledBack(of_refusal(&refusal)))?;
            let step = (settle.lease, settle.step);
            let decision = round.engine.judge_batch(state, round.now, (partition, group), step);
            let decision = decision.ok_or_else(|| {
                let error = format!("cycle rolled back: {LEASE_LOST} on partition {partition}");
                let reason = RefusalKind::RejectedAck;
                TransactionOutcome::RolledBack(Rollback { reason, error })
            })?;
            judged.batch = Some((group, decision));
        } else {
            // The holder of a lease has read the state, and will overwrite whatever this writes.
            let name = flush_group.clone().unwrap_or_else(|| default_group_of_query(query.name));
            check_names(queue, &name)
                .map_err(|refusal| TransactionOutcome::RolledBack(of_refusal(&refusal)))?;
            let group = round.engine.group(tenant, queue, &name);
            if round.engine.is_leased((partition, group), round.now) {
                let error = format!(
                    "cycle rolled back: it has no lease, and its group has leased partition {partition}"
                );
                return Err(TransactionOutcome::RolledBack(Rollback {
                    reason: RefusalKind::RejectedAck,
                    error,
                }));
            }
            // This keeps two flushes apart, and one from being carried out twice: what it pushes it has taken from rows that it removes.
            let of = (cycle.query, partition);
            let is_gone = |op: &StateOp| match op {
                StateOp::Put { .. } => false,
                StateOp::Delete { key } => !self.queries.keeps(state, of, key),
            };
            if cycle.ops.iter().any(is_gone) {
                let error = "cycle rolled back: a row to be removed was already removed by another cycle: read the state again";
                let reason = RefusalKind::Duplicate;
                let rollback = Rollback { reason, error: error.to_owned() };
                return Err(TransactionOutcome::RolledBack(rollback));
            }
        }
        Ok(judged)
    }

    /// Carries out what was judged in this same plan.
    pub(super) fn carry_out_cycle(
        &mut self,
        round: &mut Round<'_>,
        cycle: QueryCycle,
        judged: JudgedCycle,
    ) -> CycleDone {
        let partition = cycle.partition;
        let settled = judged.batch.map(|(group, decision)| {
            round.engine.settle_batch(round.state, round.now, (partition, group), &decision)
        });
        let plan = round.plan;
        stream::keep(
            &mut self.queries,
            &mut round.draft,
            plan,
            (cycle.query, partition),
            cycle.ops,
        );
        CycleDone { queue: judged.queue, settled }
    }
}

/// A cycle that holds.
pub(super) struct JudgedCycle {
    queue: String,
    batch: Option<(EngineGroup, BatchDecision)>,
}

impl JudgedCycle {
    /// The group whose batch it settles, and that group's next offset afterwards.
    pub(super) fn moved(&self) -> Option<(EngineGroup, Offset)> {
        self.batch.as_ref().map(|(group, decision)| (*group, decision.next_offset()))
    }
}

/// Leases the partitions that a stream query has read to the end.
pub fn claim_quiet(
    round: &mut Round<'_>,
    request: &QuietClaim,
    reply: Reply<Option<QuietClaimed>>,
) {
    let state = round.state;
    let tenant = request.tenant;
    let query = state.query(request.query).filter(|query| query.tenant == tenant);
    let claimed = query.map(|query| {
        let name = request.group.clone().unwrap_or_else(|| default_group_of_query(query.name));
        check_names(query.source, &name)?;
        let (group, lease, now) =
            (round.engine.group(tenant, query.source, &name), round.draft.mint(), round.now);
        let times = (now, now.plus_seconds(request.lease_seconds));
        let partitions = request.partitions.iter().map(|&id| {
            let is_source = round
                .queue_of_partition(tenant, id)
                .is_some_and(|(queue, _)| queue == query.source);
            let Some(row) = state.partition(id).filter(|_| is_source) else {
                return (None, QuietStatus::Missing);
            };
            (
                Some(state.partition_name(row).to_owned()),
                round.engine.claim_quiet(state, (id, group), lease, times),
            )
        });
        Ok(QuietClaimed { lease, now, partitions: partitions.collect() })
    });
    round.plans.after_this(match claimed.transpose() {
        Ok(Some(claimed)) => Ready::Claim(claimed, reply),
        other => Ready::done(reply, other),
    });
}

/// The default consumer group of a query.
pub fn default_group_of_query(query: &str) -> String {
    format!("{}{query}", queen_model::STREAM_GROUP_PREFIX)
}

/// Bytes that a cycle's changes add to an entry.
pub(super) fn bytes_of(stream: &StreamCycle) -> usize {
    stream.cycle.ops.iter().map(StateOp::bytes).sum()
}
