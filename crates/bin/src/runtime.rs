//! The runtime that serves HTTP, and the word to the core that no more requests are at hand.

use std::sync::{Arc, OnceLock};

use tokio::runtime::{Builder, Runtime};

/// How many tasks a busy thread runs before it polls for new requests. Responses are woken by the core thread, so they wait in
/// the runtime's global queue. With the default of 61, new requests overtake them, and some responses wait ten times the median.
const TASKS_PER_IO_POLL: u32 = 4096;

/// Something to call; it must return at once.
pub(crate) type Hook = Arc<dyn Fn() + Send + Sync>;

/// Called by the threads of the runtime when they fall asleep and when they wake.
///
/// A thread that falls asleep has passed on every request that was ready: the core need not wait for more
/// before it closes a batch. Empty until the broker is open.
#[derive(Clone, Default)]
pub(crate) struct Hooks {
    park: Arc<OnceLock<Hook>>,
    unpark: Arc<OnceLock<Hook>>,
}

impl Hooks {
    /// Sets both hooks, once.
    pub(crate) fn set(&self, park: Hook, unpark: Hook) {
        // There is one node per process, and its hooks cover all of its Raft groups.
        self.park.get_or_init(|| park);
        self.unpark.get_or_init(|| unpark);
    }
}

/// Makes the runtime.
///
/// # Errors
/// The system gives no threads.
pub(crate) fn build(threads: u64, hooks: &Hooks) -> std::io::Result<Runtime> {
    build_named("queen-http", threads, hooks)
}

/// Like [`build`], for another listener.
pub(crate) fn build_named(name: &str, threads: u64, hooks: &Hooks) -> std::io::Result<Runtime> {
    let call = |cell: &Arc<OnceLock<Hook>>| {
        let cell = Arc::clone(cell);
        move || {
            if let Some(hook) = cell.get() {
                hook();
            }
        }
    };
    Builder::new_multi_thread()
        .worker_threads(usize::try_from(threads).unwrap_or(1).max(1))
        .thread_name(name)
        .enable_all()
        .event_interval(TASKS_PER_IO_POLL)
        .on_thread_park(call(&hooks.park))
        .on_thread_unpark(call(&hooks.unpark))
        .build()
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn tasks_woken_by_another_thread_run_before_new_input_is_read() {
        let runtime = build(1, &Hooks::default()).unwrap();
        let (order, ran) = mpsc::channel();
        let (mut client, server) = std::os::unix::net::UnixStream::pair().unwrap();
        server.set_nonblocking(true).unwrap();
        let (reader, blocker) = (order.clone(), order.clone());
        runtime.spawn(async move {
            let server = tokio::net::UnixStream::from_std(server).unwrap();
            server.readable().await.unwrap();
            reader.send("input").unwrap();
        });
        let (release, released) = mpsc::channel();
        runtime.spawn(async move {
            blocker.send("blocked").unwrap();
            released.recv().unwrap();
        });
        assert_eq!(ran.recv().unwrap(), "blocked");
        for order in vec![order; 1000] {
            runtime.spawn(async move { order.send("response").unwrap() });
        }
        std::io::Write::write_all(&mut client, b"x").unwrap();
        release.send(()).unwrap();
        assert_eq!(ran.iter().position(|task| task == "input"), Some(1000));
    }

    #[test]
    fn a_thread_that_falls_asleep_calls_the_hook() {
        let hooks = Hooks::default();
        let runtime = build(1, &hooks).unwrap();
        let (sender, receiver) = mpsc::channel();
        let park = move || sender.send(()).unwrap_or_default();
        hooks.set(Arc::new(park), Arc::new(|| {}));
        runtime.spawn(async {});
        receiver.recv().unwrap();
        runtime.shutdown_background();
    }
}
