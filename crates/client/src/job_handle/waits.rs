//! The waits for jobs to end. They share a few reads that the broker holds (rule D3).

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::{Entry, Response, Target};
use crate::clock::{self, Moment};
use crate::connection::Connection;
use crate::error::{Error, ErrorKind};
use crate::lock;
use crate::transport::Request;

/// The most jobs in one read.
const JOBS_MAX: usize = 200;
/// The readers that keep their jobs until one ends. One more takes turns among the other jobs.
const HOLDERS_MAX: usize = 4;
/// The time in which that reader tries to visit all other jobs.
const ROUND: Duration = Duration::from_millis(500);
const TURN_MIN: Duration = Duration::from_millis(20);
/// How long a caller waits beyond its limit for the broker's response.
const GRACE: Duration = Duration::from_secs(1);

pub(crate) struct Waits {
    connection: Arc<Connection>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The waits that are in no request.
    idle: VecDeque<Wait>,
    holders: usize,
    has_visitor: bool,
}

struct Wait {
    target: Arc<Target>,
    group: String,
    until: Moment,
    /// It is dropped without a value at the limit.
    reply: oneshot::Sender<Result<Entry, Error>>,
}

impl Waits {
    pub(crate) fn new(connection: Arc<Connection>) -> Self {
        Self { connection, state: Mutex::default() }
    }

    /// Returns the job's entry when it has ended.
    pub(super) async fn wait(
        self: &Arc<Self>,
        target: &Arc<Target>,
        group: &str,
        limit: Duration,
    ) -> Result<Entry, Error> {
        let (reply, response) = oneshot::channel();
        let (target, group, until) =
            (Arc::clone(target), group.to_owned(), Moment::now().plus(limit));
        lock(&self.state).idle.push_back(Wait { target, group, until, reply });
        self.add_reader();
        let reason = match timeout(limit.saturating_add(GRACE), response).await {
            Ok(Ok(entry)) => return entry,
            Ok(Err(_)) if !until.has_passed() => {
                let reason = "the runtime that read the results has shut down";
                return Err(Error::new(ErrorKind::Unavailable, reason));
            }
            Ok(Err(_)) => "the job has not ended",
            Err(_) => "the broker has not responded",
        };
        let message = format!("no result within {} ms: {reason}", clock::millis(limit));
        Err(Error::new(ErrorKind::NoResult, message))
    }

    fn add_reader(self: &Arc<Self>) {
        let mut state = lock(&self.state);
        let holds = state.holders < HOLDERS_MAX;
        if holds {
            state.holders += 1;
        } else if std::mem::replace(&mut state.has_visitor, true) {
            return;
        }
        drop(state);
        tokio::spawn(Reader { waits: Arc::clone(self), holds, has_ended: false }.run());
    }

    /// Reads jobs, for up to `time` if none has ended. Returns the waits that go on.
    async fn read(&self, waits: Vec<Wait>, time: Duration) -> Vec<Wait> {
        let jobs: Value = waits.iter().map(|it| it.target.wanted(&it.group, true)).collect();
        let body = json!({"jobs": jobs, "waitMs": clock::millis(time)});
        let mut request = Request::post(&["jobs", "read"]).json(&body);
        request.poll_length = time;
        let is_complete = |response: &Response| response.jobs.len() == waits.len();
        let is_wanted = || waits.iter().any(|it| !it.reply.is_closed());
        let (deadline, url) = (self.connection.deadline(), self.connection.current_url());
        let entries =
            match self.connection.call_while(deadline, &request, is_complete, is_wanted).await {
                Ok(response) => response.jobs.into_iter().map(|entry| entry.checked(url)).collect(),
                Err(error) if error.is_transient() => {
                    tracing::debug!("cannot read jobs: {error}; retrying");
                    return waits;
                }
                Err(error) => waits.iter().map(|_| Err(error.clone())).collect::<Vec<_>>(),
            };
        let open = waits.into_iter().zip(entries).filter_map(|(wait, entry)| {
            if let Ok(entry) = &entry {
                wait.target.learn(entry);
                if !entry.ended {
                    return (!wait.until.has_passed()).then_some(wait);
                }
            }
            // The caller may have left.
            drop(wait.reply.send(entry));
            None
        });
        open.collect()
    }
}

/// A task that sends one read after another, until no wait is idle.
struct Reader {
    waits: Arc<Waits>,
    holds: bool,
    has_ended: bool,
}

impl Reader {
    async fn run(mut self) {
        let mut open = Vec::new();
        while let Some((waits, time)) = self.next(open) {
            let first_limit = waits.iter().map(|it| it.until.remaining()).fold(time, Duration::min);
            let (count, earliest) = (waits.len(), Moment::now().plus(first_limit.min(ROUND)));
            open = self.waits.read(waits, first_limit).await;
            // A node that is stopping, or has too many waits, responds at once.
            if open.len() == count {
                sleep(earliest.remaining()).await;
            }
        }
    }

    /// Takes back the waits that go on, and returns those of the next read with its length.
    fn next(&mut self, mut open: Vec<Wait>) -> Option<(Vec<Wait>, Duration)> {
        let mut state = lock(&self.waits.state);
        if !self.holds {
            state.idle.extend(open.drain(..));
        }
        open.retain(|wait| !wait.reply.is_closed());
        while open.len() < JOBS_MAX
            && let Some(wait) = state.idle.pop_front()
        {
            open.extend(Some(wait).filter(|wait| !wait.reply.is_closed()));
        }
        if open.is_empty() {
            self.has_ended = true;
            state.leave(self.holds);
            return None;
        }
        let options = &self.waits.connection.options;
        // An attempt must outlast its wait, also if it has only its share of the deadline.
        let longest = options.timeout.min(options.deadline / 4) / 2;
        let turns = u32::try_from(state.idle.len().div_ceil(JOBS_MAX) + 1).unwrap_or(u32::MAX);
        Some((open, if self.holds { longest } else { (ROUND / turns).max(TURN_MIN).min(longest) }))
    }
}

impl State {
    fn leave(&mut self, holds: bool) {
        self.holders -= usize::from(holds);
        self.has_visitor &= holds;
    }
}

impl Drop for Reader {
    /// A runtime drops its tasks when it shuts down. The client must still work on another one.
    fn drop(&mut self) {
        if !self.has_ended {
            let mut state = lock(&self.waits.state);
            state.leave(self.holds);
            if state.holders == 0 && !state.has_visitor {
                state.idle.clear();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

    use super::*;
    use crate::{Attempt, BoxFuture, Client, ClientOptions, JobHandle, Transport};

    /// A node that holds no read. It counts its requests.
    struct Immediate(Arc<AtomicUsize>);

    impl Transport for Immediate {
        fn send<'a>(&'a self, _: Attempt<'a>) -> BoxFuture<'a, Result<Vec<u8>, Error>> {
            self.0.fetch_add(1, SeqCst);
            let body = json!({"raft": {"kinds": 15, "clusterVersion": 15},
                "jobs": [{"status": 200, "state": "waiting", "ended": false}]});
            Box::pin(std::future::ready(Ok(body.to_string().into_bytes())))
        }
    }

    #[tokio::test]
    async fn a_node_that_responds_at_once_is_not_asked_in_a_tight_loop() {
        let requests = Arc::<AtomicUsize>::default();
        let node = Immediate(Arc::clone(&requests));
        let client =
            Client::with_transport(["http://node"], ClientOptions::default(), node).unwrap();
        let job = JobHandle::<()>::new(&client, "q", "7");
        let error = job.result("g", Duration::from_millis(300)).await.unwrap_err();
        assert_eq!(error.kind, ErrorKind::NoResult);
        assert!(requests.load(SeqCst) < 20, "{requests:?}");
    }
}
