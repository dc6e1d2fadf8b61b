//! Chooses the handler of a job by its kind (rule D2).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::handler::Handler;
use super::job::Job;
use super::{Options, Style, Worker};
use crate::client::Client;
use crate::error::Error;

/// A kind of job and its handler, from [`JobKind::handle`](crate::JobKind::handle).
#[derive(Clone)]
pub struct KindHandler {
    pub(crate) kind: String,
    pub(crate) queue: String,
    pub(crate) group: Option<String>,
    pub(crate) result_ttl: Option<Duration>,
    pub(crate) time_limit: Option<Duration>,
    pub(crate) handler: Arc<dyn Handler>,
}

pub(super) enum Route<'a> {
    Kind(&'a KindHandler),
    /// The worker's own handler.
    Plain,
    Skip,
    Unknown,
}

impl Client {
    /// A worker for these kinds. Its options, such as the concurrency, apply to each of their queues.
    ///
    /// It returns a job of another kind, which is tried again every 5 seconds.
    pub fn worker_for(
        &self,
        group: impl Into<String>,
        handlers: impl IntoIterator<Item = KindHandler>,
    ) -> Worker {
        let group = Some(group.into());
        self.worker_for_kinds(
            handlers.into_iter().map(|it| KindHandler { group: group.clone(), ..it }),
        )
    }

    /// As [`Client::worker_for`], in the [groups that the kinds name](crate::JobKind::group).
    /// The kinds of one queue must name the same group.
    pub fn worker_for_kinds(&self, handlers: impl IntoIterator<Item = KindHandler>) -> Worker {
        let mut worker = self.worker("", "", async |_: Job| Ok(()));
        worker.options.kinds = handlers.into_iter().collect();
        worker.options.has_plain_handler = false;
        worker
    }
}

impl Worker {
    /// Completes the jobs of this kind without a handler.
    pub fn skip(mut self, kind: impl Into<String>) -> Self {
        self.options.skipped.push(kind.into());
        self
    }

    /// For [`Client::worker_for`], the handler of the jobs that have no header `kind`.
    pub fn without_kind(mut self, handler: impl Handler) -> Self {
        self.options.has_plain_handler = true;
        Self { handler: Arc::new(handler), ..self }
    }
}

impl Options {
    /// The queues to consume, each with its group.
    pub(super) fn queues(&self) -> Result<BTreeMap<&str, &str>, Error> {
        let (mut seen, mut queues) = (BTreeSet::new(), BTreeMap::new());
        for KindHandler { kind, queue, group, result_ttl, time_limit, .. } in &self.kinds {
            let Some(group) = group.as_deref() else {
                return Err(Error::invalid(format!(
                    "the kind {kind:?} names no group: give it one, or use worker_for"
                )));
            };
            if let Some(other) = queues.insert(&**queue, group).filter(|it| *it != group) {
                let text = format!(
                    "the kinds of the queue {queue:?} name the groups {other:?} and {group:?}: use a worker for each, which must `skip` the other's kinds"
                );
                return Err(Error::invalid(text));
            }
            if !seen.insert((&**queue, kind)) || self.skipped.contains(kind) {
                let text = format!("the kind {kind:?} has two handlers, or is skipped: keep one");
                return Err(Error::invalid(text));
            }
            if kind.is_empty() || [result_ttl, time_limit].contains(&&Some(Duration::ZERO)) {
                return Err(Error::invalid(
                    "a kind needs a name, and its result_ttl and time_limit must be above 0",
                ));
            }
        }
        if !self.has_plain_handler && self.result_ttl.is_some() {
            return Err(Error::invalid("result_ttl is for without_kind: set it on each kind"));
        }
        if self.style == Style::Batch && !self.skipped.is_empty() {
            return Err(Error::invalid("a batch worker cannot skip kinds"));
        }
        queues.extend(self.kinds.is_empty().then_some((&*self.queue, &*self.group)));
        Ok(queues)
    }

    pub(super) fn route(&self, job: &Job) -> Route<'_> {
        let kind = job.kind().unwrap_or_default();
        match self.kinds.iter().find(|it| it.kind == kind && it.queue == self.queue) {
            Some(handler) => Route::Kind(handler),
            None if self.skipped.iter().any(|name| name == kind) => Route::Skip,
            None if self.kinds.is_empty() => Route::Plain,
            None if kind.is_empty() && self.has_plain_handler => Route::Plain,
            None => Route::Unknown,
        }
    }

    pub(super) fn time_limit_of(&self, job: &Job) -> Option<Duration> {
        match self.route(job) {
            Route::Kind(handler) => handler.time_limit.or(self.time_limit),
            Route::Plain | Route::Skip | Route::Unknown => self.time_limit,
        }
    }

    pub(super) fn result_ttl_of(&self, job: &Job) -> Option<Duration> {
        match self.route(job) {
            Route::Kind(handler) => handler.result_ttl,
            Route::Plain => self.result_ttl,
            Route::Skip | Route::Unknown => None,
        }
    }
}
