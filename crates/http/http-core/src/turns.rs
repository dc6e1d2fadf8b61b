//! Large requests take turns on the HTTP threads, so that a small one does not wait behind all of them.
//!
//! Tokio's run queue is FIFO regardless of a task's cost, and a busy worker polls its sockets only at intervals.

use std::sync::OnceLock;

use tokio::runtime::Handle;
use tokio::sync::Semaphore;

/// From this size, parsing or rendering costs far more than yielding to the runtime.
const LARGE_BYTES: usize = 16 << 10;

#[derive(Debug, Default)]
pub struct Turns {
    /// A permit for each thread.
    next: OnceLock<Semaphore>,
}

impl Turns {
    /// Call this before parsing or rendering `bytes`. From `LARGE_BYTES`, the task first yields to pending small requests.
    pub async fn wait(&self, bytes: usize) {
        if bytes >= LARGE_BYTES {
            Box::pin(self.wait_in_line()).await;
        }
    }

    async fn wait_in_line(&self) {
        let threads = || Semaphore::new(Handle::current().metrics().num_workers());
        // The semaphore is never closed.
        let _next = self.next.get_or_init(threads).acquire().await;
        tokio::task::yield_now().await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use tokio::task::JoinSet;

    use super::*;

    #[tokio::test]
    async fn a_small_request_overtakes_the_large_ones_that_wait() {
        let (turns, served) = (Arc::new(Turns::default()), Arc::new(Mutex::new(Vec::new())));
        let (arrive, arrival) = tokio::sync::watch::channel(());
        let mut requests = JoinSet::new();
        for name in ["first", "second", "third", "small"] {
            let (turns, served) = (turns.clone(), served.clone());
            let (arrive, mut arrival) = (arrive.clone(), arrival.clone());
            requests.spawn(async move {
                if name == "small" {
                    // It arrives while the first is being served.
                    arrival.changed().await.unwrap();
                }
                turns.wait(if name == "small" { 300 } else { LARGE_BYTES }).await;
                served.lock().unwrap().push(name);
                arrive.send_replace(());
            });
        }
        requests.join_all().await;
        assert_eq!(*served.lock().unwrap(), ["first", "small", "second", "third"]);
    }
}
