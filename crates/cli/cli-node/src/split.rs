//! Sends a batch in parts when a proxy or a node refuses its size.
//!
//! A proxy may close the connection instead of responding 413, or before its 413 is read. The node
//! may then have carried out the request, so every part must be safe to repeat.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use queen_terminal::failure::Failure;

use super::{Call, CallError, Node, Reply};
use crate::retry;

/// A connection that closes under a smaller body has another cause than its size.
const CUT_OFF_BYTES_MIN: usize = 16 << 10;
/// A refused size is tried again after this time, because a restart can look like a refusal.
const REMEMBERED: Duration = Duration::from_mins(1);

/// The size of the body that was last refused, and when.
pub(crate) type Refused = Mutex<Option<(usize, Instant)>>;

/// Whether a batch may be split between two items.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cut {
    /// The split does no harm.
    Freely,
    /// Only if the batch has no place to split freely.
    AsLastResort,
    /// They must be in one request.
    Never,
}

/// The items of a batch that have not been sent yet.
pub struct Parts<'a, T> {
    /// The items, in order.
    pub rest: &'a [T],
    /// Whether a request may end between these neighbours.
    pub cut: fn(&T, &T) -> Cut,
    /// Whether temporary failures are retried.
    pub is_patient: bool,
}

/// The items of one request, and its result.
pub type Sent<'a, T> = (&'a [T], Result<Reply, CallError>);

impl<'a, T> Parts<'a, T> {
    /// Items that may be split anywhere, and are retried.
    pub fn of(items: &'a [T]) -> Self {
        Self { rest: items, cut: |_, _| Cut::Freely, is_patient: true }
    }

    /// Sends the next items, as many as are accepted in one request; `None` after the last.
    pub fn send(
        &mut self,
        node: &Node,
        request: impl Fn(&[T]) -> Result<Call, Failure>,
    ) -> Result<Option<Sent<'a, T>>, Failure> {
        let refused = || node.refused.lock().unwrap_or_else(PoisonError::into_inner);
        let mut part = self.rest;
        while !part.is_empty() {
            let call = request(part)?;
            let bytes = call.request.body.as_ref().map_or(0, Vec::len);
            let half = self.first_half(part);
            let can_split = half.is_some();
            let is_too_large = |error: &CallError| {
                error.status == Some(413) || error.is_cut_off && bytes >= CUT_OFF_BYTES_MIN
            };
            let is_known =
                refused().is_some_and(|(size, at)| bytes >= size && at.elapsed() < REMEMBERED);
            if !(can_split && is_known) {
                let attempt = || match node.call(&call) {
                    Err(error) if can_split && is_too_large(&error) => Ok(None),
                    result => result.map(Some),
                };
                let result = if self.is_patient { retry::patiently(attempt) } else { attempt() };
                if let Some(result) = result.transpose() {
                    self.rest = self.rest.split_at(part.len()).1;
                    return Ok(Some((part, result)));
                }
                *refused() = Some((bytes, Instant::now()));
            }
            part = half.unwrap_or(part);
        }
        Ok(None)
    }

    /// `None` if the items cannot be split.
    fn first_half(&self, items: &'a [T]) -> Option<&'a [T]> {
        let middle = items.len() / 2;
        let pairs = (1_usize..).zip(items.iter().zip(items.iter().skip(1)));
        let cuts = pairs.map(|(at, (a, b))| ((self.cut)(a, b), at.abs_diff(middle), at));
        let (cut, _, at) = cuts.min()?;
        (cut != Cut::Never).then(|| items.split_at(at).0)
    }
}
