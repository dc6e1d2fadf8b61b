//! Long computations of the edges, off the threads that serve connections.

use std::cell::Cell;

use tokio::runtime::{Handle, RuntimeFlavor};

/// Work on fewer bytes than this is done where it arises: it takes about a millisecond at most.
const BYTES_MIN: u64 = 256 << 10;

/// Does work on this many bytes. Large work leaves the serving thread's other tasks to another thread first.
pub fn offload<T>(bytes: impl TryInto<u64>, work: impl FnOnce() -> T) -> T {
    let is_large = bytes.try_into().unwrap_or(u64::MAX) >= BYTES_MIN;
    // A runtime of one thread has nobody to leave them to.
    let can_leave = |handle: Handle| handle.runtime_flavor() == RuntimeFlavor::MultiThread;
    if is_large && Handle::try_current().is_ok_and(can_leave) {
        IS_SERVING.set(false);
        tokio::task::block_in_place(work)
    } else {
        work()
    }
}

thread_local! {
    static IS_SERVING: Cell<bool> = const { Cell::new(false) };
}

/// Whether this thread says when it has no more to do: the members' own threads never do, and one that left for a long
/// computation may end without.
pub fn is_serving() -> bool {
    IS_SERVING.get()
}

/// This thread serves, and says when it has no more to do.
pub fn serves() {
    IS_SERVING.set(true);
}
