//! The progress and the checkpoints of a running job (rules D5 and D6).

use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};

use super::job::Job;
use crate::connection::Connection;
use crate::error::{Error, ErrorKind};
use crate::lock;
use crate::push::not_json;
use crate::transaction::set;
use crate::transport::Request;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
const PROGRESS: (&str, usize) = ("progress", 4096);
const CHECKPOINT: (&str, usize) = ("checkpoint", 65_536);

/// Where a worker's jobs come from.
#[derive(Debug)]
pub(crate) struct Source {
    pub(super) connection: Arc<Connection>,
    pub(super) queue: String,
    pub(super) is_batch: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Notes {
    /// `None` for the job of a test, which keeps its values here.
    pub(crate) source: Option<Arc<Source>>,
    /// The newest value that has not been sent, and whether a task sends them.
    pub(crate) progress: Mutex<(Option<Value>, bool)>,
    pub(crate) checkpoint: Mutex<Option<Value>>,
    /// True from the start of a checkpoint until its commit. The job has then given up its writes.
    has_lost_writes: tokio::sync::Mutex<bool>,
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
        let (_, has_task) =
            std::mem::replace(&mut *lock(&self.notes().progress), (Some(value), true));
        if let Some(source) = self.notes().source.as_ref().filter(|_| !has_task)
            && let Ok(background) = source.connection.background.handle()
        {
            background.spawn(self.clone().write_progress(Arc::clone(source)));
        }
    }

    async fn write_progress(self, source: Arc<Source>) {
        let (connection, progress) = (&source.connection, &self.notes().progress);
        let next = || {
            let (value, has_task) = &mut *lock(progress);
            *has_task = value.is_some();
            value.take().filter(|_| self.is_running() && !self.cancel_at().has_passed())
        };
        // Without the version, the task stays marked as running, so that the job warns only once.
        if let Err(error) = connection.require_jobs().await {
            return tracing::warn!("no progress for {}: {error}", self.message());
        }
        while let Some(value) = next() {
            let body = json!({"job": self.noted(&source, PROGRESS.0, value.clone())});
            let request = Request::post(&["transaction"]).json(&body);
            match connection.attempt_aside::<Value>(&request, connection.options.timeout).await {
                Err(error) if error.is_transient() => _ = lock(progress).0.get_or_insert(value),
                Err(error) => return tracing::warn!("no progress for {}: {error}", self.message()),
                Ok(_) => {}
            }
            tokio::time::sleep(PROGRESS_INTERVAL).await;
        }
    }

    /// Commits the job's writes so far, with up to 64 KiB of JSON for the group's next attempt.
    /// The guards of locks stay. If the commit fails, so does this attempt.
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
        let Err(error) = source.connection.commit_alone::<IgnoredAny>(writes).await else {
            *has_lost_writes = false;
            return Ok(());
        };
        match error.code.as_deref() {
            Some("rejected_ack") => self.lease().lose(self.partition()),
            Some("job_cancelled") => self.lease().withdraw(self.message()),
            _ => {}
        }
        Err(error)
    }

    /// The value of the job's last checkpoint in this group. A replay or a seek starts without one.
    pub async fn last_checkpoint<T: DeserializeOwned>(&self) -> Result<Option<T>, Error> {
        self.refuse_batch(CHECKPOINT.0)?;
        let value = if let Some(source) = &self.notes().source {
            let body = json!({"entries": [self.place(source)], "checkpoints": true});
            let request = Request::post(&["jobs", "running"]).json(&body);
            let Running { mut entries } =
                source.connection.call_jobs(source.connection.deadline(), &request).await?;
            entries.pop().and_then(|mut entry| entry.get_mut(CHECKPOINT.0).map(Value::take))
        } else {
            lock(&self.notes().checkpoint).clone()
        };
        let mismatch = |error| Error::invalid(format!("the checkpoint has another type: {error}"));
        value.map(serde_json::from_value).transpose().map_err(mismatch)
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

    pub(super) fn place(&self, source: &Source) -> Value {
        json!({"queue": source.queue, "partition": self.partition(), "consumerGroup": self.group(),
            "offset": self.message().offset})
    }

    /// The field `job` of a transaction.
    fn noted(&self, source: &Source, name: &str, value: Value) -> Value {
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
