//! Keeps a worker from popping while it has a suspect: a message that may have ended the process of an earlier consumer.
//!
//! If it ends this one too, no other message may be leased, or that message would use up its deliveries as well.

use tokio::sync::watch;

use super::wait_for;

#[derive(Default)]
pub(super) struct Gate(watch::Sender<State>);

#[derive(Default)]
struct State {
    has_suspect: bool,
    /// The requests in flight that can lease messages.
    pops: usize,
}

/// Allows one pop. It is held until the response's lease is counted.
pub(super) struct Pass(watch::Sender<State>);

impl Gate {
    pub(super) fn try_pass(&self) -> Option<Pass> {
        let mut is_open = false;
        // Nobody waits for an increase.
        self.0.send_if_modified(|state| {
            is_open = !state.has_suspect;
            state.pops += usize::from(is_open);
            false
        });
        is_open.then(|| Pass(self.0.clone()))
    }

    pub(super) async fn pass(&self) -> Pass {
        loop {
            if let Some(pass) = self.try_pass() {
                return pass;
            }
            wait_for(&self.0, |state| !state.has_suspect).await;
        }
    }

    /// Decides whether a pop's messages may run. A suspect that may run closes the gate.
    pub(super) fn admit(&self, is_suspect: bool) -> bool {
        let mut is_open = false;
        self.0.send_if_modified(|state| {
            is_open = !state.has_suspect;
            state.has_suspect |= is_suspect;
            is_suspect
        });
        is_open
    }

    /// Called when the suspect's lease has ended.
    pub(super) fn open(&self) {
        self.0.send_modify(|state| state.has_suspect = false);
    }

    pub(super) async fn closed(&self) {
        wait_for(&self.0, |state| state.has_suspect).await;
    }

    pub(super) async fn without_pops(&self) {
        wait_for(&self.0, |state| state.pops == 0).await;
    }
}

impl Drop for Pass {
    fn drop(&mut self) {
        self.0.send_if_modified(|state| {
            state.pops -= 1;
            state.has_suspect
        });
    }
}
