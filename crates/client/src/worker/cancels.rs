//! Asks once a second which of a client's long jobs have been cancelled (rule D4).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::sleep;

use super::job::Job;
use super::notes::Running;
use crate::clock::Moment;
use crate::connection::Connection;
use crate::error::ErrorKind;
use crate::lock;
use crate::transport::Request;

const INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(5);
/// After a refusal, such as that of an older broker. Renewals still report a cancel.
const REFUSAL_PAUSE: Duration = Duration::from_mins(1);
const ENTRIES_MAX: usize = 1000;

#[derive(Default)]
pub(crate) struct Watch(Mutex<State>);

#[derive(Default)]
struct State {
    /// The running jobs by their numbers, each with the time from which it is asked about.
    jobs: BTreeMap<u64, (Moment, Job)>,
    last_number: u64,
    has_task: bool,
}

/// Watches a job until it is dropped.
pub(super) struct Watched<'a>(&'a Watch, u64);

impl<'a> Watched<'a> {
    pub(super) fn new(connection: &'a Arc<Connection>, job: &Job) -> Self {
        let mut state = lock(&connection.watch.0);
        state.last_number += 1;
        let number = state.last_number;
        state.jobs.insert(number, (Moment::now().plus(INTERVAL), job.clone()));
        if !std::mem::replace(&mut state.has_task, true)
            && let Ok(background) = connection.background.handle()
        {
            background.spawn(run(Arc::clone(connection)));
        }
        Self(&connection.watch, number)
    }
}

impl Drop for Watched<'_> {
    fn drop(&mut self) {
        lock(&self.0.0).jobs.remove(&self.1);
    }
}

async fn run(connection: Arc<Connection>) {
    let old_jobs = || {
        let mut state = lock(&connection.watch.0);
        state.has_task = !state.jobs.is_empty();
        let old = state.jobs.iter().take_while(|(_, (from, _))| from.has_passed());
        let wanted = old.filter(|(_, (_, job))| job.withdrawn_at().is_none());
        let jobs =
            wanted.flat_map(|(&number, (_, job))| std::iter::repeat(number).zip(job.batch()));
        state.has_task.then(|| jobs.collect::<Vec<_>>())
    };
    sleep(INTERVAL).await;
    while let Some(jobs) = old_jobs() {
        let next = sleep(INTERVAL);
        for some in jobs.chunks(ENTRIES_MAX) {
            ask(&connection, some).await;
        }
        next.await;
    }
}

async fn ask(connection: &Connection, jobs: &[(u64, Job)]) {
    let places = jobs.iter().filter_map(|(_, job)| Some(job.place(job.notes().source.as_ref()?)));
    let body = json!({"entries": places.collect::<Value>()});
    let request = Request::post(&["jobs", "running"]).json(&body);
    match connection.attempt_aside(&request, TIMEOUT.min(connection.options.timeout)).await {
        Ok(Running { entries }) => {
            for ((_, job), entry) in jobs.iter().zip(entries) {
                if entry.get("cancelled").is_some_and(|it| it == true) {
                    job.lease().withdraw(job.message());
                }
            }
        }
        Err(error) if error.kind == ErrorKind::Forbidden => {
            if let [(number, _)] = jobs {
                return drop(Watched(&connection.watch, *number));
            }
            for half in jobs.chunks(jobs.len().div_ceil(2)) {
                Box::pin(ask(connection, half)).await;
            }
        }
        Err(error) if error.is_transient() && error.status != Some(404) => {}
        Err(_) => sleep(REFUSAL_PAUSE).await,
    }
}
