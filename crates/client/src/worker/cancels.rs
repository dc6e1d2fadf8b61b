//! Asks once a second which of a client's jobs have been cancelled, if they have been leased for a
//! second and have not ended (rule D4).

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::sleep;

use super::job::Message;
use super::lease::Lease;
use super::notes::{Running, Source};
use crate::clock::Moment;
use crate::connection::Connection;
use crate::error::ErrorKind;
use crate::lock;
use crate::transport::Request;

const INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(5);
/// After a refusal. Renewals still report a cancel.
const REFUSAL_PAUSE: Duration = Duration::from_mins(1);
const ENTRIES_MAX: usize = 1000;

#[derive(Default)]
pub(crate) struct Watch(Mutex<State>);

#[derive(Default)]
struct State {
    /// By their numbers, which rise with their arrival.
    lanes: BTreeMap<u64, Lane>,
    last_number: u64,
    has_task: bool,
}

/// The jobs that one pop has taken from one partition.
struct Lane {
    asked_from: Moment,
    source: Arc<Source>,
    lease: Arc<Lease>,
    partition: String,
    /// Those of the jobs that run or wait, in order.
    offsets: VecDeque<u64>,
}

/// One job of a request.
struct Question {
    lane: u64,
    offset: u64,
    place: Value,
}

/// Watches a lane's jobs until it is dropped.
pub(super) struct Watched {
    connection: Arc<Connection>,
    number: u64,
}

impl Watched {
    pub(super) fn new(
        source: &Arc<Source>,
        lease: &Arc<Lease>,
        partition: String,
        messages: &[Message],
    ) -> Self {
        let connection = Arc::clone(&source.connection);
        let mut state = lock(&source.connection.watch.0);
        state.last_number += 1;
        let number = state.last_number;
        let lane = Lane {
            asked_from: Moment::now().plus(INTERVAL),
            source: Arc::clone(source),
            lease: Arc::clone(lease),
            partition,
            offsets: messages.iter().map(|it| it.offset).collect(),
        };
        state.lanes.insert(number, lane);
        if !std::mem::replace(&mut state.has_task, true) {
            // Lanes start on the client's own runtime.
            tokio::spawn(run(Arc::clone(&connection)));
        }
        Self { connection, number }
    }

    /// Stops asking about the lane's next `count` jobs, whose handler has ended.
    pub(super) fn pass(&self, count: usize) {
        if let Some(lane) = lock(&self.connection.watch.0).lanes.get_mut(&self.number) {
            lane.offsets.drain(..count.min(lane.offsets.len()));
        }
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        lock(&self.connection.watch.0).lanes.remove(&self.number);
    }
}

impl Watch {
    /// `None` ends the task.
    fn questions(&self) -> Option<Vec<Question>> {
        let mut state = lock(&self.0);
        state.has_task = !state.lanes.is_empty();
        let mut questions = Vec::new();
        for (&number, lane) in state.lanes.iter().take_while(|(_, it)| it.asked_from.has_passed()) {
            let Lane { source, lease, partition, offsets, .. } = lane;
            let open =
                offsets.iter().filter(|&&it| lease.withdrawn_at(partition, it..=it).is_none());
            questions.extend(open.map(|&offset| {
                let place = source.place(&lease.group, partition, offset);
                Question { lane: number, offset, place }
            }));
        }
        state.has_task.then_some(questions)
    }
}

async fn run(connection: Arc<Connection>) {
    sleep(INTERVAL).await;
    while let Some(questions) = connection.watch.questions() {
        let next = sleep(INTERVAL);
        for some in questions.chunks(ENTRIES_MAX) {
            ask(&connection, some).await;
        }
        next.await;
    }
}

async fn ask(connection: &Connection, questions: &[Question]) {
    let places: Vec<&Value> = questions.iter().map(|it| &it.place).collect();
    let request = Request::post(&["jobs", "running"]).json(&json!({"entries": places}));
    match connection.attempt_aside(&request, TIMEOUT.min(connection.options.timeout)).await {
        Ok(Running { entries }) => {
            let state = lock(&connection.watch.0);
            for (question, entry) in questions.iter().zip(entries) {
                if entry.get("cancelled").is_some_and(|it| it == true)
                    && let Some(lane) = state.lanes.get(&question.lane)
                {
                    lane.lease.withdraw(&lane.partition, question.offset);
                }
            }
        }
        Err(error) if error.kind == ErrorKind::Forbidden => {
            // A grant covers all jobs of a lane or none.
            if let (Some(first), Some(last)) = (questions.first(), questions.last())
                && first.lane == last.lane
            {
                lock(&connection.watch.0).lanes.remove(&first.lane);
                return;
            }
            for half in questions.chunks(questions.len().div_ceil(2)) {
                Box::pin(ask(connection, half)).await;
            }
        }
        Err(error) if error.is_transient() => {}
        Err(_) => sleep(REFUSAL_PAUSE).await,
    }
}
