//! Tells the panic hook whether a panic may fail one request or must abort the node.
//!
//! Every thread starts outside any scope, where a panic is fatal. The HTTP server polls each request in a recoverable
//! scope, which includes the request's [`offload`](crate::offload::offload) work and its reads of the state. The broker opens
//! a fatal scope wherever a request uses storage or Raft, or changes state that other requests share, because unwinding
//! does not poison its locks.

use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::marker::PhantomData;
use std::pin::Pin;

thread_local! {
    static IS_RECOVERABLE: Cell<bool> = const { Cell::new(false) };
}

/// Restores the enclosing scope when dropped. It is not `Send`, so a task cannot hold it across an `await`.
#[derive(Debug)]
#[must_use = "the scope ends when it is dropped"]
pub struct Scope {
    was_recoverable: bool,
    thread: PhantomData<*const ()>,
}

impl Scope {
    #[inline]
    fn enter(is_recoverable: bool) -> Self {
        Self { was_recoverable: IS_RECOVERABLE.replace(is_recoverable), thread: PhantomData }
    }
}

impl Drop for Scope {
    #[inline]
    fn drop(&mut self) {
        IS_RECOVERABLE.set(self.was_recoverable);
    }
}

/// Whether a panic on this thread would now be caught, and leave no shared state inconsistent.
pub fn is_recoverable() -> bool {
    IS_RECOVERABLE.get()
}

/// Makes a panic on this thread fatal until the scope is dropped.
#[inline]
pub fn fatal() -> Scope {
    Scope::enter(false)
}

/// Makes work for another thread run in the current scope. The caller must pass a panic of the work on.
pub fn inherit<T>(work: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let is_recoverable = is_recoverable();
    move || {
        let _scope = Scope::enter(is_recoverable);
        work()
    }
}

/// Polls a future in a fatal scope.
pub fn fatal_future<F: Future>(future: Pin<&mut F>) -> impl Future<Output = F::Output> {
    poll_in_scope(false, future)
}

/// Polls a future in a recoverable scope. The caller must catch the unwinding.
pub fn recoverable_future<F: Future>(future: Pin<&mut F>) -> impl Future<Output = F::Output> {
    poll_in_scope(true, future)
}

fn poll_in_scope<F: Future>(
    is_recoverable: bool,
    mut future: Pin<&mut F>,
) -> impl Future<Output = F::Output> {
    poll_fn(move |context| {
        let _scope = Scope::enter(is_recoverable);
        future.as_mut().poll(context)
    })
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    #[test]
    fn scopes_nest_and_end_with_each_poll() {
        let request = pin!(async {
            assert!(is_recoverable());
            let scope = fatal();
            assert!(!is_recoverable());
            drop(scope);
            assert!(!fatal_future(pin!(async { is_recoverable() })).await);
            assert!(crate::offload::offload(u64::MAX, is_recoverable));
            assert!(!std::thread::spawn(is_recoverable).join().unwrap());
            assert!(std::thread::spawn(inherit(is_recoverable)).join().unwrap());
            std::future::pending::<()>().await;
        });
        let polled =
            pin!(recoverable_future(request)).poll(&mut Context::from_waker(Waker::noop()));
        assert_eq!(polled, Poll::Pending);
        assert!(!is_recoverable());
    }
}
