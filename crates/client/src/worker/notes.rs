//! The progress and the checkpoints of a running job (rules D5 and D6).

use std::fmt;
use std::sync::{Arc, Mutex, OnceLock};

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::job::Job;
use super::progress::{self, Latest};
use crate::connection::Connection;
use crate::error::{Error, ErrorKind};
use crate::push::not_json;
use crate::transaction::commits::Commits;
use crate::transaction::set;
use crate::transport::Request;
use crate::{lock, payload};

const PROGRESS: (&str, usize) = ("progress", 4096);
const CHECKPOINT: (&str, usize) = ("checkpoint", 65_536);

/// Where a worker's jobs come from.
pub(crate) struct Source {
    pub(super) connection: Arc<Connection>,
    pub(super) commits: Arc<Commits>,
    pub(super) queue: String,
    pub(super) is_batch: bool,
}

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Source").field("queue", &self.queue).finish_non_exhaustive()
    }
}

impl Source {
    /// The fields that name a job.
    pub(super) fn place(&self, group: &str, partition: &str, offset: u64) -> Value {
        json!({"queue": self.queue, "partition": partition, "consumerGroup": group, "offset": offset})
    }
}

#[derive(Debug, Default)]
pub(crate) struct Notes {
    /// `None` for the job of a test, which keeps its values here.
    pub(crate) source: Option<Arc<Source>>,
    pub(crate) progress: Mutex<Latest>,
    pub(crate) checkpoint: Mutex<Option<Value>>,
    /// True from the start of a checkpoint until its commit. The job has then given up its writes.
    has_lost_writes: tokio::sync::Mutex<bool>,
    /// The error of a cap that has refused a checkpoint.
    pub(super) no_room: OnceLock<Box<Error>>,
}

impl Notes {
    pub(crate) fn of(source: &Arc<Source>) -> Self {
        Self { source: Some(Arc::clone(source)), ..Self::default() }
    }

    /// Fails a job that has ignored the failure of a checkpoint, or has not awaited it.
    pub(super) fn check(&self) -> Result<(), Error> {
        self.has_lost_writes.try_lock().is_ok_and(|it| !*it).then_some(()).ok_or_else(lost_writes)
    }
}

fn lost_writes() -> Error {
    Error::new(ErrorKind::Conflict, "a checkpoint of this attempt was not committed")
}

impl Job {
    /// Shows up to 4 KiB of JSON in `queen job` and on the dashboard. The newest value is written
    /// at most once a second, in the background. A failure is only logged.
    pub fn progress(&self, value: &impl Serialize) {
        let value = match self.note(PROGRESS, value) {
            Ok(value) => value,
            Err(error) => return tracing::warn!("no progress for {}: {error}", self.message()),
        };
        let latest = Latest { value: Some(value), is_taken: true };
        let before = std::mem::replace(&mut *lock(&self.notes().progress), latest);
        if let Some(source) = self.notes().source.as_ref().filter(|_| !before.is_taken) {
            progress::submit(&source.connection, [self.clone()]);
        }
    }

    /// Commits the job's writes so far, with up to 64 KiB of JSON for the group's next attempt.
    /// The guards of locks stay. If the commit fails, so does this attempt. If a cap has refused
    /// it, the job waits for room instead, and uses no attempt.
    pub async fn checkpoint(&self, value: &impl Serialize) -> Result<(), Error> {
        let (value, notes) = (self.note(CHECKPOINT, value)?, self.notes());
        let Some(source) = &notes.source else {
            *lock(&notes.checkpoint) = Some(value);
            return Ok(());
        };
        let mut has_lost_writes = notes.has_lost_writes.lock().await;
        if std::mem::replace(&mut *has_lost_writes, true) {
            return Err(lost_writes());
        }
        let mut writes = self.take_writes();
        self.restore_writes(writes.guards_only());
        writes.job = Some(self.noted(source, CHECKPOINT.0, value));
        let Err(error) = source.commits.commit(writes).await else {
            *has_lost_writes = false;
            return Ok(());
        };
        match error.code.as_deref() {
            Some("rejected_ack") => self.lease().lose(self.lane()),
            Some("job_cancelled") => self.lease().withdraw(self.partition(), self.message().offset),
            _ if error.kind == ErrorKind::Full => {
                notes.no_room.get_or_init(|| Box::new(error.clone()));
            }
            _ => {}
        }
        Err(error)
    }

    /// The value of the job's last checkpoint in this group. A replay or a seek starts without one.
    pub async fn last_checkpoint<T: DeserializeOwned>(&self) -> Result<Option<T>, Error> {
        self.refuse_batch(CHECKPOINT.0)?;
        let value = if let Some(source) = &self.notes().source {
            let body = json!({"entries": [self.place(source)], "checkpoints": true});
            let request = Request::post(&["jobs", "running"]).json(&body).in_turn();
            let Running { mut entries } = source.connection.call(&request).await?;
            entries.pop().and_then(|mut entry| entry.get_mut(CHECKPOINT.0).map(Value::take))
        } else {
            lock(&self.notes().checkpoint).clone()
        };
        let mismatch = |error| Error::invalid(format!("the checkpoint has another type: {error}"));
        value.map(|it| payload::decode(&it.to_string(), CHECKPOINT.0)).transpose().map_err(mismatch)
    }

    fn note(&self, (name, most): (&str, usize), value: &impl Serialize) -> Result<Value, Error> {
        self.refuse_batch(name)?;
        let value = serde_json::to_value(value).map_err(|error| not_json(&error))?;
        match value.to_string().len() {
            bytes if bytes <= most => Ok(value),
            bytes => Err(Error::invalid(format!("the {name} has {bytes} bytes: use up to {most}"))),
        }
    }

    fn refuse_batch(&self, name: &str) -> Result<(), Error> {
        if self.notes().source.as_ref().is_some_and(|source| source.is_batch) {
            return Err(Error::invalid(format!("the jobs of a batch worker have no {name}")));
        }
        Ok(())
    }

    fn place(&self, source: &Source) -> Value {
        source.place(self.group(), self.partition(), self.message().offset)
    }

    /// The field `job` of a transaction.
    pub(super) fn noted(&self, source: &Source, name: &str, value: Value) -> Value {
        let mut job = self.place(source);
        set(&mut job, "leaseId", &*self.message().lease_id);
        set(&mut job, name, value);
        job
    }
}

/// The response to `/jobs/running`.
#[derive(serde::Deserialize)]
pub(super) struct Running {
    pub(super) entries: Vec<Value>,
}
