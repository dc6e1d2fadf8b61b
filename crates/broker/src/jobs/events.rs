//! The job that stores the buffered events of jobs. It sleeps while there are none.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use metrics::{Counter, Recorder};
use queen_api::CallError;
use queen_cycle::EventBuffer;
use queen_service::Service;
use tokio::time::Instant;

use super::{Job, UNTIL_WOKEN};
use crate::local::LocalNode;
use crate::shared::Shared;

const BATCH_MAX: usize = 512;
/// How long a smaller batch waits for more events, so that they share a sync.
const GATHER: Duration = Duration::from_millis(100);
const LOG_EVERY: Duration = Duration::from_mins(1);

pub(super) struct EventWriter {
    buffer: Arc<EventBuffer>,
    service: Arc<Service<LocalNode>>,
    stored: Counter,
    dropped: Counter,
    due: Option<Instant>,
    /// The batch that is being written. It returns its error.
    write: Option<BoxFuture<'static, Option<CallError>>>,
    logged: Option<Instant>,
}

impl EventWriter {
    pub(super) fn new(shared: &Shared, recorder: &dyn Recorder) -> Self {
        let counter = |name: &'static str, help: &'static str| {
            metrics::with_local_recorder(recorder, || {
                metrics::describe_counter!(name, help);
                metrics::counter!(name)
            })
        };
        Self {
            buffer: shared.events.clone(),
            service: shared.service.clone(),
            stored: counter("queen_timeline_events_total", "job events stored"),
            dropped: counter("queen_timeline_events_dropped_total", "job events not stored"),
            due: None,
            write: None,
            logged: None,
        }
    }

    fn next_batch(&self) -> BoxFuture<'static, Option<CallError>> {
        let (events, overflow) = self.buffer.take(BATCH_MAX);
        self.dropped.increment(overflow);
        let service = self.service.clone();
        let [stored, dropped] = [&self.stored, &self.dropped].map(Counter::clone);
        Box::pin(async move {
            let (count, error) = service.store_events(&events).await;
            stored.increment(count as u64);
            dropped.increment((events.len() - count) as u64);
            error
        })
    }
}

impl Job for EventWriter {
    fn step(&mut self, now: Instant, cx: &mut Context<'_>) -> Option<Duration> {
        if let Some(write) = &mut self.write {
            let Poll::Ready(error) = write.as_mut().poll(cx) else { return Some(UNTIL_WOKEN) };
            self.write = None;
            if let Some(error) = error
                && self.logged.is_none_or(|at| now - at >= LOG_EVERY)
            {
                self.logged = Some(now);
                tracing::warn!("cannot store job events, so timelines will have gaps: {error}");
            }
        }
        let buffered = self.buffer.watch(cx.waker());
        if buffered == 0 {
            return Some(UNTIL_WOKEN);
        }
        let due = *self.due.get_or_insert(now + GATHER);
        if buffered < BATCH_MAX && now < due {
            return Some(due - now);
        }
        self.due = None;
        self.write = Some(self.next_batch());
        Some(Duration::ZERO)
    }
}
