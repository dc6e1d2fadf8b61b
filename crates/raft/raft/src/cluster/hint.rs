//! Writes the commit index to `committed.json`, so that a restart can apply the log without waiting for a leader.
//!
//! The file is never synced, but a write to a frozen or hung file system blocks all the same. It therefore runs outside
//! openraft's task, which has to keep running to give up the leadership.

use std::sync::Arc;
use std::time::Duration;

use super::files::Hint;
use super::runtime::blocking;
use super::store::Shared;

/// The pause after a write. It grows while commits continue, because each write wakes two threads.
const PAUSE: Duration = Duration::from_millis(10);
/// The file may lag by this much, which a power loss exceeds anyway.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// Runs until the node stops or a write fails.
pub(crate) async fn keep(
    hint: Hint,
    store: Arc<Shared>,
    failed: Arc<dyn Fn(crate::Fatal) + Send + Sync>,
) {
    let hint = Arc::new(hint);
    let (mut committed, stopped) = (store.committed.subscribe(), store.stopped.subscribe());
    committed.mark_changed();
    let mut pause = PAUSE;
    loop {
        tokio::select! {
            biased;
            () = stopped.wait() => return,
            _ = committed.changed() => {}
        }
        let (Some(id), hint) = (*committed.borrow_and_update(), hint.clone()) else { continue };
        // `blocking` itself fails only while the runtime shuts down.
        if let Ok(Err(error)) = blocking(move || hint.write(id)).await {
            return failed(crate::Fatal::of(&error));
        }
        tokio::time::sleep(pause).await;
        pause = if committed.borrow().has_changed() { PAUSE_MAX.min(pause + PAUSE) } else { PAUSE };
    }
}
