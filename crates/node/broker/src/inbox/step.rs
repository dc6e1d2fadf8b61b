//! Requests that enter the inbox together, so that one round takes all of them.

use queen_cycle::Command;

use super::load::Load;
use super::{Inbox, NotTaken};

/// Requests that the inbox has admitted, and that the core thread cannot see yet.
pub(crate) struct Step<'a> {
    inbox: &'a Inbox,
    requests: Vec<(Command, Load)>,
}

impl<'a> Step<'a> {
    pub(crate) fn new(inbox: &'a Inbox) -> Self {
        Self { inbox, requests: Vec::new() }
    }

    /// Adds a request, unless the inbox would refuse it now.
    pub(crate) fn add(&mut self, request: Command) -> Result<(), NotTaken> {
        let load = Load::of(&request);
        self.inbox.queue.lock().admit(true, Some(&load))?;
        self.requests.push((request, load));
        Ok(())
    }

    /// Hands in the requests so far. A closed inbox drops them, which their senders notice.
    pub(crate) fn hand_in(&mut self) {
        if self.requests.is_empty() {
            return;
        }
        // Only the requests of one queue keep their order, so all count for the first queue named.
        let first = self.requests.iter().find_map(|(_, load)| load.queue);
        let requests = self.requests.drain(..);
        let requests =
            requests.map(|(request, load)| (request, Some(Load { queue: first, ..load })));
        let queue = self.inbox.queue.lock();
        if !queue.closed {
            self.inbox.announce(self.inbox.put(queue, requests));
        }
    }
}
