//! The job that stores the buffered events of jobs, and removes the oldest beyond their limit.
//!
//! It does one of the two at a time, because an append would make a trim out of date.

mod limit;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use metrics::{Counter, Recorder};
use queen_api::CallError;
use queen_cycle::EventBuffer;
use queen_service::Service;
use tokio::time::Instant;

use super::{Idleness, Job, UNTIL_WOKEN};
use crate::local::LocalNode;
use crate::shared::{Progress, Shared};

const BATCH_MAX: usize = 512;
/// How long a smaller batch waits for more events, so that they share a sync.
const GATHER: Duration = Duration::from_millis(100);
/// The time between two checks of the limit, and the same after events were stored or removed.
const CHECK_EVERY: Duration = Duration::from_secs(1);
const CHECK_BUSY: Duration = Duration::from_millis(100);
const LOG_EVERY: Duration = Duration::from_mins(1);

pub(super) struct EventWriter {
    buffer: Arc<EventBuffer>,
    service: Arc<Service<LocalNode>>,
    node: Arc<LocalNode>,
    stored: Counter,
    dropped: Counter,
    due: Option<Instant>,
    /// The batch that is being written. It returns its error.
    write: Option<BoxFuture<'static, Option<CallError>>>,
    /// The check of the limit that is under way. It returns whether it has removed events.
    check: Option<BoxFuture<'static, Result<bool, CallError>>>,
    check_due: Instant,
    logged: Option<Instant>,
    progress: Arc<Progress>,
    idleness: Idleness,
}

impl EventWriter {
    pub(super) fn new(shared: &Shared, recorder: &dyn Recorder) -> Self {
        let counter =
            |name: &'static str| metrics::with_local_recorder(recorder, || metrics::counter!(name));
        Self {
            buffer: shared.events.clone(),
            service: shared.service.clone(),
            stored: counter("queen_timeline_events_total"),
            dropped: counter("queen_timeline_events_dropped_total"),
            due: None,
            write: None,
            node: shared.node.clone(),
            check: None,
            check_due: Instant::now() + CHECK_EVERY,
            logged: None,
            progress: shared.progress.clone(),
            idleness: Idleness::default(),
        }
    }

    fn next_batch(&self) -> BoxFuture<'static, Option<CallError>> {
        let (events, overflow) = self.buffer.take(BATCH_MAX);
        self.dropped.increment(overflow);
        let service = self.service.clone();
        let [stored, dropped] = [&self.stored, &self.dropped].map(Counter::clone);
        let has_room = limit::bytes_max(&self.node) > 0;
        Box::pin(async move {
            let (count, error) = if has_room {
                service.store_events(&events).await
            } else {
                (0, Some(CallError::NoRoom("a volume is close to its disk limit".to_owned())))
            };
            stored.increment(count as u64);
            dropped.increment((events.len() - count) as u64);
            error
        })
    }

    /// Checks the limit if that is due. It is pending until the check has ended.
    fn poll_check(&mut self, now: Instant, cx: &mut Context<'_>) -> Poll<()> {
        if self.check.is_none() && now >= self.check_due {
            self.check_due = now + CHECK_EVERY;
            let lifecycle = &self.node.lifecycle;
            if lifecycle.is_planning() && !lifecycle.is_restoring.load(Ordering::Acquire) {
                let service = self.service.clone();
                let bytes_max = limit::bytes_max(&self.node);
                self.check = Some(Box::pin(async move { service.limit_events(bytes_max).await }));
            }
        }
        let Some(check) = &mut self.check else { return Poll::Ready(()) };
        match std::task::ready!(check.as_mut().poll(cx)) {
            Ok(true) => self.check_due = now + CHECK_BUSY,
            Err(error) if self.may_log(now) => {
                tracing::warn!("cannot remove old traces or job events, will retry: {error}");
            }
            Ok(false) | Err(_) => {}
        }
        self.check = None;
        Poll::Ready(())
    }

    fn may_log(&mut self, now: Instant) -> bool {
        let is_due = self.logged.is_none_or(|at| now - at >= LOG_EVERY);
        if is_due {
            self.logged = Some(now);
        }
        is_due
    }
}

impl Job for EventWriter {
    fn step(&mut self, now: Instant, cx: &mut Context<'_>) -> Option<Duration> {
        if let Some(write) = &mut self.write {
            let Poll::Ready(error) = write.as_mut().poll(cx) else { return Some(UNTIL_WOKEN) };
            self.write = None;
            self.check_due = self.check_due.min(now + CHECK_BUSY);
            if let Some(error) = error
                && self.may_log(now)
            {
                tracing::warn!("cannot store job events, so timelines will have gaps: {error}");
            }
        }
        if self.poll_check(now, cx).is_pending() {
            return Some(UNTIL_WOKEN);
        }
        let buffered = self.buffer.watch(cx.waker());
        if buffered == 0 {
            // Only a leader checks the limit, which follows the free disk space.
            if self.idleness.is_idle(&self.progress.activity, cx)
                && !self.node.lifecycle.is_planning()
            {
                return Some(UNTIL_WOKEN);
            }
            return Some(self.check_due.saturating_duration_since(now));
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
