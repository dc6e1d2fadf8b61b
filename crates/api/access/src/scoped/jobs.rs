//! Jobs as applications use them: one job by its ID, and those that a worker runs.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use queen_api::{
    CallError, CancelRequest, CancelledJob, DeliveryStatus, JobMatch, JobName, JobPlace, JobQuery,
    LimitScope, ReadFilter, RequestId, Resolution, ResolvedJob, RunningState, TimerChange,
    TimerResult, former_beside,
};
use queen_model::{DeliveryLimits, PartitionName, Partitions, Priority, Refusal};
use queen_record::ids::Tenant;

use super::Scoped;
use crate::Action::{self, Consume, Manage, Produce, Read};
use crate::grants::{Names, Resource};
use crate::{Error, Forbidden, Grants};

/// The timers, messages and dead letters with one ID that a search keeps in memory.
const MATCHES_MAX: usize = 1000;

/// Who asks for a job by its ID.
#[derive(Clone, Copy, Debug)]
pub struct JobCaller<'a> {
    /// The subject of its token.
    pub subject: Option<&'a str>,
    /// Whether its roles limit it to its own jobs, whatever its grants.
    pub is_producer_only: bool,
}

/// The partitions that a caller may read or push to.
#[derive(Debug)]
struct Reachable(Arc<Grants>);

impl ReadFilter for Reachable {
    fn may_read(&self, queue: &str, partition: &str, group: Option<&str>) -> bool {
        self.0.may_read(queue, partition, group)
            || self.0.allows(Produce, Resource::partition(queue, partition))
    }

    /// No key is shown to the caller.
    fn may_read_timer_key(&self, _: &str, _: &str) -> bool {
        true
    }
}

/// A lookup also matches schedules, the keys of timers, Celery tasks and removed messages.
fn has_name(job: &JobMatch, JobName { id, kind, .. }: &JobName) -> bool {
    if kind.is_some() && *kind != job.stamp.kind {
        return false;
    }
    match &job.timer {
        Some(timer) => !timer.is_recurring && timer.transaction_id == *id,
        None => {
            job.transaction_id.is_none() && (job.status.is_some() || !job.dead_letters.is_empty())
        }
    }
}

/// With a message ID, leaves out the other jobs that have had the same ID.
fn of_instance(mut jobs: Vec<JobMatch>, name: &JobName) -> Vec<JobMatch> {
    let Some(own_id) = name.message_id else { return jobs };
    let own_status =
        jobs.iter().find(|job| job.stamp.message_id == Some(own_id)).map(|job| job.status);
    // Once the original is removed, only a copy for one group shows that it is a replay.
    let is_copy = |job: &JobMatch| match own_status {
        Some(status) => status == Some(DeliveryStatus::Replayed) && job.timer.is_none(),
        None => job.replay_for.is_some(),
    };
    jobs.retain(|job| {
        job.stamp.message_id == Some(own_id) || job.stamp.message_id > Some(own_id) && is_copy(job)
    });
    jobs
}

/// Whether these are unordered jobs of one customer, of which some are in lines. Their partitions
/// count as one, because the caller has chosen none of them.
fn are_of_one_customer(jobs: &[JobMatch], id: &str) -> bool {
    let Some(line) = jobs.iter().find(|job| job.is_in_line) else { return false };
    let formers = Priority::ALL.map(|level| former_beside(&line.partition, id, level));
    let prefix = PartitionName::new(&line.partition).prefix_of_line();
    jobs.iter().all(|job| {
        job.is_in_line && PartitionName::new(&job.partition).prefix_of_line() == prefix
            || formers.iter().flatten().any(|former| *former == job.partition)
    })
}

/// The line into which an enqueue has put the job, if the name has a kind and a spread partition.
pub(super) fn line_instead(name: &JobName) -> Option<String> {
    let prefix = PartitionName::new(name.partition.as_deref()?).prefix_of_spread()?;
    Some(PartitionName::line(prefix, name.kind.as_deref()?, Priority::Normal))
}

impl Scoped<'_> {
    /// `None` if the queue does not exist.
    fn limits_of(self, tenant: Tenant, queue: &str) -> Option<DeliveryLimits> {
        self.api.delivery.limits(&LimitScope::new(tenant, queue.to_owned(), None))
    }

    /// Needs `read` on the job's partition, or `produce` if the caller's subject has pushed it.
    pub async fn resolve_job(
        self,
        name: &JobName,
        caller: JobCaller<'_>,
    ) -> Result<Resolution<ResolvedJob>, Error> {
        self.resolve_for(Read, name, caller).await
    }

    /// Cancels a job's timers and messages. Needs `manage` for all groups on its partition, or
    /// `produce` if the caller's subject has pushed all of them.
    pub async fn cancel_job(
        self,
        (name, caller): (JobName, JobCaller<'_>),
        request: RequestId,
        deadline: Duration,
    ) -> Result<Resolution<CancelledJob>, Error> {
        let job = match self.resolve_for(Manage, &name, caller).await? {
            Resolution::One(job) => job,
            Resolution::Missing => return Ok(Resolution::Missing),
            Resolution::Ambiguous(names) => return Ok(Resolution::Ambiguous(names)),
        };
        let JobName { tenant, queue, id, kind, message_id, .. } = name;
        let message_ids = message_id.map(|_| job.message_ids);
        let mut timers = 0;
        // The timers go first, so that one which fires meanwhile is found as a message.
        if !job.timer_keys.is_empty() {
            let cancel = |key| TimerChange::cancel_job(queue.clone(), key, id.clone());
            let ops = job.timer_keys.into_iter().map(cancel).collect();
            let results = self.api.state.change_timers(tenant, ops, request, deadline).await?;
            timers = results.iter().filter(|result| **result != TimerResult::Absent).count();
        }
        let (mut messages, mut elsewhere) = (None, 0);
        for partition in [job.partition.clone()].into_iter().chain(job.other_partitions) {
            let request = CancelRequest {
                kind: kind.clone(),
                message_ids: message_ids.clone(),
                ..CancelRequest::new(tenant, queue.clone(), partition, id.clone())
            };
            let cancelled = self.api.tenants.cancel(request, deadline).await?;
            // The result describes the partition of the newest job.
            if messages.is_none() {
                messages = cancelled;
            } else {
                elsewhere += cancelled.map_or(0, |it| it.offsets.len());
            }
        }
        if timers == 0 && messages.is_none() {
            return Ok(Resolution::Missing);
        }
        let messages = messages.unwrap_or_default();
        Ok(Resolution::One(CancelledJob { partition: job.partition, timers, messages, elsewhere }))
    }

    async fn resolve_for(
        self,
        action: Action,
        name: &JobName,
        caller: JobCaller<'_>,
    ) -> Result<Resolution<ResolvedJob>, Error> {
        let queue = Names::One(&name.queue);
        let anywhere = Resource { queue, partition: Names::Irrelevant, group: Names::Irrelevant };
        if !self.allows(Produce, anywhere) {
            self.require(action, anywhere)?;
        }
        let is_allowed = |job: &JobMatch| {
            let partition = Resource::partition(&name.queue, &job.partition);
            let needed = if action == Manage { partition.groups(None) } else { partition };
            let is_own =
                caller.subject.is_some() && caller.subject == job.stamp.producer.as_deref();
            !caller.is_producer_only && self.allows(action, needed)
                || is_own && self.allows(Produce, partition)
        };
        let (mut allowed, others): (Vec<_>, Vec<_>) =
            of_instance(self.jobs_with_id(name).await?, name).into_iter().partition(is_allowed);
        let not_own = || {
            let text =
                format!("another subject has pushed this job, and the token may not {action} it");
            Err(Forbidden(text).into())
        };
        // The timers come first, and then the newest message.
        let is_one_place = are_of_one_customer(&allowed, &name.id);
        if is_one_place {
            allowed.sort_by_key(|job| (job.timer.is_none(), Reverse(job.stamp.message_id)));
        }
        let Some(first) = allowed.first() else {
            return if others.is_empty() { Ok(Resolution::Missing) } else { not_own() };
        };
        let mut partitions: BTreeSet<_> = allowed.iter().map(|job| &job.partition).collect();
        if let Some(second) = allowed.iter().find(|job| job.partition != first.partition)
            && !is_one_place
        {
            return Ok(Resolution::Ambiguous([first, second].map(|job| job.partition.clone())));
        }
        if action == Manage && others.iter().any(|job| partitions.contains(&job.partition)) {
            return not_own();
        }
        partitions.remove(&first.partition);
        let timer_keys = allowed.iter().filter_map(|job| job.timer.as_ref()?.key.clone());
        Ok(Resolution::One(ResolvedJob {
            partition: first.partition.clone(),
            other_partitions: partitions.into_iter().cloned().collect(),
            offset: first.offset,
            stamp: first.stamp.clone(),
            timer_keys: timer_keys.collect(),
            message_ids: allowed.iter().filter_map(|job| job.stamp.message_id).collect(),
        }))
    }

    /// The partitions that can have a job. `None` if there are none.
    pub(super) fn scope_of(self, name: &JobName) -> Result<Option<Partitions>, Error> {
        let scope = match (&name.key, &name.partition) {
            (Some(key), _) => {
                let Some(limits) = self.limits_of(name.tenant, &name.queue) else {
                    return Ok(None);
                };
                Partitions::of_key(key, limits.separator.as_deref())
                    .map_err(|text| CallError::from(Refusal::BadRequest(text.to_owned())))?
            }
            (None, Some(partition)) => Partitions::One(partition.clone()),
            (None, None) => Partitions::All,
        };
        Ok(Some(scope))
    }

    pub(super) async fn jobs_with_id(self, name: &JobName) -> Result<Vec<JobMatch>, Error> {
        let Some(scope) = self.scope_of(name)? else { return Ok(Vec::new()) };
        if let Some(line) = line_instead(name) {
            let found = self.jobs_in(Partitions::One(line), name).await?;
            if !of_instance(found.clone(), name).is_empty() {
                return Ok(found);
            }
        }
        self.jobs_in(scope, name).await
    }

    async fn jobs_in(self, scope: Partitions, name: &JobName) -> Result<Vec<JobMatch>, Error> {
        let mut query = JobQuery {
            tenant: name.tenant,
            transaction_id: name.id.clone(),
            queue: Some(name.queue.clone()),
            scope,
            kind: name.kind.clone(),
            group: name.group.clone(),
            ignores_limits: true,
            filter: self.grants.map(|it| Arc::new(Reachable(it.clone())) as Arc<dyn ReadFilter>),
            ..JobQuery::default()
        };
        let mut found = Vec::new();
        loop {
            let page = self.api.lookup.find_job(query.clone()).await?;
            found.extend(page.jobs.into_iter().filter(|job| has_name(job, name)));
            query.cursor = page.next;
            if query.cursor.is_none() {
                return Ok(found);
            }
            if found.len() > MATCHES_MAX {
                let text = format!(
                    "more than {MATCHES_MAX} jobs have this ID: give each job its own, or name the partition"
                );
                return Err(CallError::from(Refusal::BadRequest(text)).into());
            }
        }
    }

    /// Needs `consume` for the group on each partition.
    pub async fn running_jobs(
        self,
        tenant: Tenant,
        jobs: Vec<JobPlace>,
        with_checkpoints: bool,
        deadline: Duration,
    ) -> Result<Vec<RunningState>, Error> {
        jobs.iter().try_for_each(|job| self.check_job(job))?;
        Ok(self.api.lookup.running_jobs(tenant, jobs, with_checkpoints, deadline).await?)
    }

    pub(super) fn check_job(self, job: &JobPlace) -> Result<(), Forbidden> {
        self.require(Consume, Resource::partition(&job.queue, &job.partition).group(&job.group))
    }
}
