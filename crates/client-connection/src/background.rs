//! The runtime on which a client's workers pop, renew and acknowledge.
//!
//! It has its own thread, timers and pool for name lookups, so a handler that blocks the application's runtime cannot
//! cost a lease.

use std::cell::Cell;
use std::sync::Mutex;

use tokio::runtime::{Builder, Handle, Runtime};

use crate::error::{Error, ErrorKind};
use crate::lock;

thread_local! {
    static IS_BACKGROUND: Cell<bool> = const { Cell::new(false) };
}

/// Starts with the client's first worker, and ends with the client.
#[derive(Default)]
pub(crate) struct Background(Mutex<Option<Runtime>>);

impl Background {
    pub(crate) fn handle(&self) -> Result<Handle, Error> {
        let mut runtime = lock(&self.0);
        if let Some(runtime) = &*runtime {
            return Ok(runtime.handle().clone());
        }
        // Unlike a current-thread runtime, this allows `block_in_place` in a callback.
        let started = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("queen-client")
            .on_thread_start(|| IS_BACKGROUND.set(true))
            .enable_all()
            .build()
            .map_err(|error| {
                Error::new(ErrorKind::Other, format!("cannot start the worker's thread: {error}"))
            })?;
        Ok(runtime.insert(started).handle().clone())
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        // The last owner can be a task, which must not wait for threads.
        if let Some(runtime) = lock(&self.0).take() {
            runtime.shutdown_background();
        }
    }
}

/// Whether the calling thread belongs to such a runtime.
#[cfg(feature = "reqwest")]
pub(crate) fn is_current() -> bool {
    IS_BACKGROUND.get()
}
