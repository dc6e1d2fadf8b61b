//! Asks other threads to release their free memory.
//!
//! Each thread has its own mimalloc heap, whose empty pages only that thread can free. They add up to megabytes after large
//! requests, and a thread that is blocked keeps them.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError};

/// How often a waiting thread should call [`release_if_requested`].
pub const RELEASE_POLL: Duration = Duration::from_millis(500);
const IDLE_POLL: Duration = Duration::from_secs(4);

static REQUESTS: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static SERVED: Cell<u64> = const { Cell::new(0) };
}

/// Makes the next [`release_if_requested`] of each thread take effect.
pub fn request_release() {
    REQUESTS.fetch_add(1, Ordering::Relaxed);
}

/// Calls [`release`](crate::release) if there has been a request since this thread's last call, and returns whether it did.
pub fn release_if_requested() -> bool {
    let requests = REQUESTS.load(Ordering::Relaxed);
    let is_requested = SERVED.replace(requests) != requests;
    if is_requested {
        crate::release();
    }
    is_requested
}

/// Waits for a message, and serves release requests meanwhile. `None` once the senders are gone.
pub fn receive<T>(channel: &Receiver<T>) -> Option<T> {
    let mut wait = RELEASE_POLL;
    loop {
        wait = match channel.recv_timeout(wait) {
            Err(RecvTimeoutError::Timeout) if release_if_requested() => RELEASE_POLL,
            // A thread that does no work gains few free pages.
            Err(RecvTimeoutError::Timeout) => (2 * wait).min(IDLE_POLL),
            received => return received.ok(),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_thread_serves_a_request_once() {
        let twice = || [release_if_requested(), release_if_requested()];
        assert_eq!(twice(), [false, false]);
        request_release();
        assert_eq!(twice(), [true, false]);
        assert_eq!(std::thread::spawn(twice).join().unwrap(), [true, false]);
    }
}
