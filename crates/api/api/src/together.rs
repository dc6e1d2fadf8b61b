//! Lets a front end submit several calls so that they reach the broker in one step, and in their order.

use std::cell::Cell;

thread_local! {
    static IS_OPEN: Cell<bool> = const { Cell::new(false) };
    static FLUSH: Cell<Option<fn()>> = const { Cell::new(None) };
    static DEFERRED: Cell<u64> = const { Cell::new(0) };
}

/// Also hands in what was deferred if the work panics.
struct Open;

impl Drop for Open {
    fn drop(&mut self) {
        IS_OPEN.set(false);
        FLUSH.take().inspect(|flush| flush());
    }
}

/// Runs `work`, which polls the calls. They are handed in when it returns.
pub fn submit<T>(work: impl FnOnce() -> T) -> T {
    let _open = (!IS_OPEN.replace(true)).then(|| Open);
    work()
}

/// Within [`submit`]: runs `poll`, and also returns whether that has submitted a call.
pub fn watch<T>(poll: impl FnOnce() -> T) -> (T, bool) {
    let before = DEFERRED.get();
    (poll(), DEFERRED.get() != before)
}

/// For the broker: whether this thread is in [`submit`]. If so, it keeps the call until `flush` is run.
pub fn defer(flush: fn()) -> bool {
    FLUSH.set(IS_OPEN.get().then_some(flush));
    DEFERRED.set(DEFERRED.get().wrapping_add(1));
    IS_OPEN.get()
}
