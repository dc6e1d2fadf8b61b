//! A value that many tasks wait for. They wake in the order in which they began to wait, so that a
//! simulation repeats. Tokio's `watch` wakes them in a random order.

use std::pin::pin;
use std::sync::Arc;

use tokio::sync::{Notify, watch};

/// The value and its waiters.
pub struct Latest<T> {
    value: watch::Sender<T>,
    changed: Notify,
}

impl<T> Latest<T> {
    /// Starts with `value`.
    pub fn new(value: T) -> Self {
        Self { value: watch::Sender::new(value), changed: Notify::new() }
    }

    /// The current value.
    pub fn borrow(&self) -> watch::Ref<'_, T> {
        self.value.borrow()
    }

    /// A receiver that does not keep that order.
    pub fn subscribe(&self) -> watch::Receiver<T> {
        self.value.subscribe()
    }

    /// Returns the previous value.
    pub fn send_replace(&self, value: T) -> T {
        let previous = self.value.send_replace(value);
        self.changed.notify_waiters();
        previous
    }

    /// Waits until `find` has a result.
    pub async fn until<R>(&self, find: impl Fn(&T) -> Option<R>) -> R {
        loop {
            let mut changed = pin!(self.changed.notified());
            changed.as_mut().enable();
            let found = find(&self.value.borrow());
            match found {
                Some(found) => return found,
                None => changed.await,
            }
        }
    }
}

impl<T: PartialOrd + Sync> Latest<T> {
    /// Waits until the value reaches `least`.
    pub async fn until_at_least(&self, least: T) {
        self.until(|value| (*value >= least).then_some(())).await;
    }
}

/// Whether a member has stopped. Its tasks end when it has, or when this is dropped.
pub struct Stop(Stopped);

/// A task's view of a [`Stop`].
#[derive(Clone)]
pub struct Stopped(Arc<Latest<bool>>);

impl Default for Stop {
    fn default() -> Self {
        Self(Stopped(Arc::new(Latest::new(false))))
    }
}

impl Stop {
    /// Ends every wait.
    pub fn set(&self) {
        self.0.0.send_replace(true);
    }

    /// A view for one task.
    pub fn subscribe(&self) -> Stopped {
        self.0.clone()
    }
}

impl Drop for Stop {
    fn drop(&mut self) {
        self.set();
    }
}

impl Stopped {
    /// Whether the member has stopped.
    pub fn is_set(&self) -> bool {
        *self.0.borrow()
    }

    /// Waits until the member has stopped.
    pub async fn wait(&self) {
        self.0.until_at_least(true).await;
    }
}
