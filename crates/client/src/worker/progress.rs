//! Writes the progress of all jobs of a client, in one request at a time (rule D5).

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::de::IgnoredAny;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::job::Job;
use crate::connection::Connection;
use crate::error::Error;
use crate::lock;
use crate::transaction::Outcome;
use crate::transport::Request;

const INTERVAL: Duration = Duration::from_secs(1);
/// With 4 KiB for each, a request stays below 1 MiB.
const JOBS_MAX: usize = 200;

/// The progress of one job.
#[derive(Debug, Default)]
pub(crate) struct Latest {
    /// The newest value, unless it has been sent.
    pub(crate) value: Option<Value>,
    /// Whether the job waits for a request, is in one, or pauses after one. It stays set after a
    /// refusal, so that the job warns only once.
    pub(super) is_taken: bool,
}

#[derive(Default)]
pub(crate) struct Writer(Mutex<State>);

#[derive(Default)]
struct State {
    jobs: VecDeque<Job>,
    has_task: bool,
}

/// A job and the transaction that stores its value.
struct Report {
    job: Job,
    value: Value,
    transaction: Value,
}

/// Adds jobs to the next request.
pub(super) fn submit(connection: &Arc<Connection>, jobs: impl IntoIterator<Item = Job>) {
    let mut state = lock(&connection.progress.0);
    state.jobs.extend(jobs);
    if !std::mem::replace(&mut state.has_task, true)
        && let Ok(background) = connection.background()
    {
        background.spawn(run(Arc::clone(connection)));
    }
}

impl Writer {
    /// An empty result ends the task.
    fn take(&self) -> Vec<Report> {
        let mut state = lock(&self.0);
        let jobs = std::iter::from_fn(|| state.jobs.pop_front());
        let reports: Vec<_> = jobs.filter_map(Report::of).take(JOBS_MAX).collect();
        state.has_task = !reports.is_empty();
        reports
    }
}

impl Report {
    /// Takes the job's newest value, if it has one and still runs.
    fn of(job: Job) -> Option<Self> {
        let value = {
            let mut latest = lock(&job.notes().progress);
            latest.is_taken = latest.value.is_some();
            latest.value.take()
        };
        let value = value.filter(|_| job.is_running() && !job.cancel_at().has_passed())?;
        let note = job.noted(job.notes().source.as_ref()?, "progress", value.clone());
        Some(Self { job, value, transaction: json!({"job": note}) })
    }
}

async fn run(connection: Arc<Connection>) {
    while let reports = connection.progress.take()
        && !reports.is_empty()
    {
        let results = write(&connection, &reports).await;
        let mut pausing = Vec::new();
        for (Report { job, value, .. }, result) in reports.into_iter().zip(results) {
            match result {
                Err(error) if error.is_transient() => {
                    lock(&job.notes().progress).value.get_or_insert(value);
                }
                Err(error) => {
                    tracing::warn!("no progress for {}: {error}", job.message());
                    continue;
                }
                Ok(()) => {}
            }
            pausing.push(job);
        }
        let connection = Arc::clone(&connection);
        tokio::spawn(async move {
            sleep(INTERVAL).await;
            submit(&connection, pausing);
        });
    }
}

/// Makes one attempt. A rollback counts as a success, because it means that the job has ended.
async fn write(connection: &Connection, reports: &[Report]) -> Vec<Result<(), Error>> {
    let fail_all = |error: Error| vec![Err(error); reports.len()];
    let timeout = connection.options.timeout;
    if reports.len() > 1 {
        let transactions: Vec<&Value> = reports.iter().map(|it| &it.transaction).collect();
        let body = json!({"transactions": transactions});
        let request = Request::post(&["transaction", "batch"]).json(&body);
        match connection.attempt_aside::<Vec<Outcome>>(&request, timeout).await {
            Ok(outcomes) if outcomes.len() == reports.len() => {
                let url = connection.current_url();
                return outcomes
                    .iter()
                    .map(|it| it.decision::<IgnoredAny>(url).map(drop))
                    .collect();
            }
            Ok(_) => return fail_all(Error::no_response("the response lacks some outcomes")),
            Err(error) if error.is_transient() => return fail_all(error),
            // A refusal of the whole request says nothing about any one job.
            Err(_) => {}
        }
    }
    let mut results = Vec::new();
    for report in reports {
        let request = Request::post(&["transaction"]).json(&report.transaction);
        results.push(connection.attempt_aside::<IgnoredAny>(&request, timeout).await.map(drop));
    }
    results
}
