//! Reads the states and the results of jobs.
//!
//! A state needs `read` on the job's partition and group. A result needs `read` on the group's
//! results, and `read` or `produce` on the partition.

use std::time::Duration;

use queen_api::{JobName, JobRead, JobStatus, RESULTS_NAMESPACE, Resolution};
use queen_model::Partitions;
use queen_record::ids::{Offset, Tenant, Uuid};

use super::Scoped;
use super::jobs::line_instead;
use crate::Action::{Produce, Read};
use crate::grants::{Keys, Resource};
use crate::{Error, Forbidden, JobCaller};

/// A job whose state or result is wanted.
#[derive(Clone, Debug)]
pub struct WantedJob {
    /// Its `group` is the one that runs the job.
    pub name: JobName,
    /// See [`JobRead::message_id`].
    pub message_id: Option<Uuid>,
    /// See [`JobRead::offset`].
    pub offset: Option<Offset>,
    /// Whether its result is wanted.
    pub wants_result: bool,
}

/// A job as its caller may see it.
#[derive(Clone, Debug)]
pub struct SeenJob {
    /// Without `read`, it has no progress.
    pub status: JobStatus,
    /// Without `read`, only an ending may be shown.
    pub shows_state: bool,
}

impl Scoped<'_> {
    /// Searches for the partition of a job, unless its name has one, and checks the grants.
    pub async fn locate_job(
        self,
        job: WantedJob,
        caller: JobCaller<'_>,
    ) -> Result<Resolution<JobRead>, Error> {
        let WantedJob { name, message_id, offset, wants_result } = job;
        let group = name.group.clone().unwrap_or_default();
        if let Some(grants) = self.grants.filter(|_| wants_result) {
            grants.require_keys(Read, RESULTS_NAMESPACE, Keys::Prefix(&format!("{group}/")))?;
        }
        let scope = match &name.partition {
            // A message ID comes from an enqueue, which has also returned the real partition.
            Some(partition) if message_id.is_none() && line_instead(&name).is_some() => {
                let newest = Box::pin(self.jobs_with_id(&name)).await?.into_iter().next();
                Some(Partitions::One(newest.map_or_else(|| partition.clone(), |it| it.partition)))
            }
            Some(partition) => Some(Partitions::One(partition.clone())),
            None => match Box::pin(self.resolve_job(&name, caller)).await? {
                Resolution::One(job) => Some(Partitions::One(job.partition)),
                // It may have ended as a timer.
                Resolution::Missing => self.scope_of(&name)?,
                Resolution::Ambiguous(names) => return Ok(Resolution::Ambiguous(names)),
            },
        };
        let Some(scope) = scope else { return Ok(Resolution::Missing) };
        let JobName { queue, id, kind, .. } = name;
        let read = JobRead { queue, scope, id, kind, group, message_id, offset, wants_result };
        if let Some(partition) = read.scope.only() {
            self.check_job_read(&read, partition)?;
        }
        Ok(Resolution::One(read))
    }

    /// Returns whether the caller may see the job's state.
    fn check_job_read(self, job: &JobRead, partition: &str) -> Result<bool, Forbidden> {
        let partition = Resource::partition(&job.queue, partition);
        match self.require(Read, partition.group(&job.group)) {
            Ok(()) => Ok(true),
            Err(_) if job.wants_result && self.allows(Produce, partition) => Ok(false),
            Err(forbidden) => Err(forbidden),
        }
    }

    /// Takes the jobs of [`Scoped::locate_job`]. One that the caller may not see is not found.
    pub async fn read_jobs(
        self,
        tenant: Tenant,
        jobs: Vec<JobRead>,
        wait: Duration,
    ) -> Result<Vec<Option<SeenJob>>, Error> {
        let statuses = self.api.jobs.read_jobs(tenant, jobs.clone(), wait).await?;
        let seen = |(job, status): (&JobRead, Option<JobStatus>)| {
            let mut status = status?;
            let shows_state = self.check_job_read(job, &status.partition).ok()?;
            status.progress.take_if(|_| !shows_state);
            Some(SeenJob { status, shows_state })
        };
        Ok(jobs.iter().zip(statuses).map(seen).collect())
    }
}
