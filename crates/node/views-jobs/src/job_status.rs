//! Reads the state, the progress and the result of jobs, and tells when one of them may have ended.

mod search;
mod state;

use bytes::Bytes;
use queen_api::{CallError, JobPlace, JobRead, JobState, JobStatus, NoteKind};
use queen_record::hash::queue_id;
use queen_record::ids::{Tenant, Uuid};
use queen_views::arrivals::Watched;
use queen_views::{Views, load_error};

use crate::job_values::note;
use search::{Found, Place, Search};

/// Once the values of one read have this many bytes, those of further jobs are left out.
const VALUE_BYTES_MAX: usize = 1 << 20;

/// The jobs of one request, and where each was found last.
pub struct JobReads {
    tenant: Tenant,
    jobs: Vec<(JobRead, Option<Place>)>,
}

impl JobReads {
    /// Nothing is read yet.
    pub fn new(tenant: Tenant, jobs: Vec<JobRead>) -> Self {
        Self { tenant, jobs: jobs.into_iter().map(|job| (job, None)).collect() }
    }

    /// One answer for each job, which is `None` if nothing is known of it.
    ///
    /// # Errors
    /// A message, a dead letter or a value cannot be read.
    pub fn read(&mut self, views: &Views) -> Result<Vec<Option<JobStatus>>, CallError> {
        let _fatal = queen_api::panic::fatal();
        let (mut statuses, mut bytes) = (Vec::with_capacity(self.jobs.len()), 0);
        for (job, place) in &mut self.jobs {
            let search = Search::new(views, self.tenant, job);
            let Some(found) = search.run()? else {
                statuses.push(None);
                continue;
            };
            *place = found.place;
            let status = status_of(&search, found, bytes >= VALUE_BYTES_MAX)?;
            let values = [&status.progress, &status.result].into_iter().flatten().map(Bytes::len);
            bytes += values.chain(status.error.as_ref().map(String::len)).sum::<usize>();
            // The next read need not search for this message again.
            if job.message_id.is_some() && job.message_id == status.stamp.message_id {
                job.offset = status.offset;
            }
            statuses.push(Some(status));
        }
        Ok(statuses)
    }

    /// What can end one of the jobs, sorted.
    pub fn watched(&self) -> Vec<Watched> {
        let watched = self.jobs.iter().filter_map(|(job, place)| match (*place)? {
            Place::Timer(_) => Some(Watched::Timers(queue_id(self.tenant, &job.queue))),
            Place::Message(message) => Some(Watched::Jobs(message.partition)),
        });
        watched.collect::<std::collections::BTreeSet<_>>().into_iter().collect()
    }

    /// Whether a job has ended, or has ceased to be a timer, since the last read. It reads no log.
    pub fn has_news(&self, views: &Views) -> bool {
        let _fatal = queen_api::panic::fatal();
        let (state, now) = (views.read_state(), views.now());
        self.jobs.iter().any(|(job, place)| match *place {
            Some(Place::Timer(id)) => {
                let mut timers =
                    state.timers_named(self.tenant, &job.queue, &job.id, job.scope.only());
                !timers.any(|timer| timer.view.id == id)
            }
            Some(Place::Message(message)) => state::of_message(&state, message, &job.group, now)
                .is_none_or(|it| it.state.has_ended()),
            None => true,
        })
    }
}

/// Adds the values of a job to its state.
fn status_of(search: &Search<'_>, found: Found, is_cut: bool) -> Result<JobStatus, CallError> {
    let Found { state, partition, offset, stamp, letter, .. } = found;
    let Search { views, tenant, job, .. } = *search;
    let message_id: Option<Uuid> = stamp.message_id;
    let mut status = JobStatus {
        state,
        partition,
        offset,
        stamp,
        progress: None,
        result: None,
        error: None,
        is_cut,
    };
    match (state, offset) {
        _ if is_cut => {}
        (JobState::Completed, _) if job.wants_result => {
            status.result = search.stored_result(message_id)?.and_then(Result::ok);
        }
        (JobState::Failed, _) => {
            status.error = letter.map(|letter| load_error(views, &letter)).transpose()?.flatten();
            if status.error.is_none() && job.wants_result {
                status.error = search.stored_result(message_id)?.and_then(Result::err);
            }
        }
        (_, Some(offset)) if !state.has_ended() => {
            let (queue, partition, group) =
                (job.queue.clone(), status.partition.clone(), job.group.clone());
            let place = JobPlace { queue, partition, group, offset };
            status.progress = note(views, tenant, &place, NoteKind::Progress)?.map(|it| it.json);
        }
        _ => {}
    }
    Ok(status)
}
