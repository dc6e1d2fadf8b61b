//! Digests of a member's rows, which its cluster compares with those of the others.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError};
use parking_lot::RwLock;
use queen_cycle::Command;
use queen_raft::Digested;
use queen_state::DIGEST_FORMAT;
use queen_state::State;

use crate::inbox::Inbox;
use crate::lifecycle::Lifecycle;

const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Rows counted under one hold of the state's lock, and the pause after it.
const ROWS_PER_HOLD: usize = 256;
const PAUSE: Duration = Duration::from_micros(200);

/// What this job uses of the node.
pub(crate) struct Handles {
    pub(crate) state: Arc<RwLock<State>>,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) lifecycle: Arc<Lifecycle>,
}

/// Counts whenever an entry has asked for it, until the sender of `stopped` is gone. While this node leads it asks for a
/// digest every `every`; zero is never.
pub(crate) fn run(handles: &Handles, every: Duration, stopped: &Receiver<()>) {
    let mut due = Instant::now() + every;
    let goes_on = |wait| matches!(stopped.recv_timeout(wait), Err(RecvTimeoutError::Timeout));
    while goes_on(LOOK_EVERY) {
        let now = Instant::now();
        if !handles.lifecycle.is_planning() || every.is_zero() {
            due = now + every;
        } else if now >= due {
            due = now + every;
            // A node that takes nothing more has ended.
            drop(handles.inbox.send_now(Command::Digest));
        }
        while handles.state.read().is_digesting() {
            let counted = handles.state.write().next_of_digest(ROWS_PER_HOLD);
            if let (Some((index, tables)), Some(cluster)) =
                (counted, handles.lifecycle.cluster.get())
            {
                let (format, tables) = (DIGEST_FORMAT, tables.to_vec());
                cluster.digested(Digested { index, format, tables });
            }
            if !goes_on(PAUSE) {
                return;
            }
        }
    }
}
