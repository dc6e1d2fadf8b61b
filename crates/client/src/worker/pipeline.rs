//! Pipelined acks: one cumulative ack completes a lane's latest messages.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use super::Running;
use super::job::Job;
use super::settle::{self, Settled};
use crate::clock::Moment;

/// How long a completed message waits for an ack.
const DELAY: Duration = Duration::from_millis(250);

/// The messages of a lane that are completed, have no writes, and have no ack yet.
#[derive(Default)]
pub(super) struct Pipeline(Option<Unacked>);

struct Unacked {
    last: Job,
    count: u64,
    due: Moment,
}

impl Pipeline {
    pub(super) fn add(&mut self, last: Job) {
        let (count, due) =
            self.0.take().map_or_else(|| (0, Moment::now().plus(DELAY)), |it| (it.count, it.due));
        self.0 = Some(Unacked { last, count: count + 1, due });
    }

    /// Leaves them to the ack of a later message, and returns their number.
    pub(super) fn forget(&mut self) -> u64 {
        self.0.take().map_or(0, |unacked| unacked.count)
    }

    /// Runs a handler, and sends the ack beside it if that becomes due.
    pub(super) async fn beside<T>(
        &mut self,
        worker: &Arc<Running>,
        mut work: Pin<&mut impl Future<Output = T>>,
    ) -> T {
        let Some(Unacked { last, due, .. }) = &self.0 else { return work.await };
        tokio::select! {
            biased;
            () = last.lease().wait_until(|| *due) => {}
            output = &mut work => return output,
        }
        tokio::join!(work, self.flush(worker)).0
    }

    /// Sends the ack. If the broker does not confirm it, the partition's job is cancelled.
    pub(super) async fn flush(&mut self, worker: &Arc<Running>) {
        let Some(Unacked { last, count, .. }) = self.0.take() else { return };
        // Boxed, because the future of every lane would otherwise have room for it.
        match Box::pin(settle::settle(worker, &last, Ok(()), false, &mut None)).await {
            Ok(Settled::Completed) => drop(worker.control.0.completed.fetch_add(count - 1, SeqCst)),
            Ok(_) => last.lease().lose(last.lane()),
            Err(error) => worker.fail(error),
        }
    }
}
