//! What the routes share whose parts each have an outcome of their own.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::Poll;

use futures_util::StreamExt;
use futures_util::future::{join, ready};
use futures_util::stream::FuturesUnordered;
use hyper::body::Body;
use queen_api::together;
use queen_http_core::error::{Answer, ApiError, Handled};
use queen_http_core::json::Json;

use super::next;

/// Runs the parts beside each other, and returns their results in order.
///
/// A part starts when the one before it has reached the broker or has ended. The broker therefore
/// gets them in their order, and in one step unless one has to wait.
pub(super) async fn in_order<F: Future>(parts: Vec<Pin<Box<F>>>) -> Vec<F::Output> {
    let mut results: Vec<_> = std::iter::repeat_with(|| None).take(parts.len()).collect();
    let (mut unsent, mut submitted) = (VecDeque::from(parts), FuturesUnordered::new());
    std::future::poll_fn(|context| {
        together::submit(|| {
            while let Some(mut part) = unsent.pop_front() {
                let at = results.len() - unsent.len() - 1;
                match together::watch(|| part.as_mut().poll(context)) {
                    (Poll::Ready(result), _) => store(&mut results, at, result),
                    (Poll::Pending, true) => submitted.push(join(ready(at), part)),
                    (Poll::Pending, false) => return unsent.push_front(part),
                }
            }
        });
        while let Poll::Ready(Some((at, result))) = submitted.poll_next_unpin(context) {
            store(&mut results, at, result);
        }
        if submitted.is_empty() && unsent.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    results.into_iter().flatten().collect()
}

fn store<T>(results: &mut [Option<T>], at: usize, result: T) {
    if let Some(slot) = results.get_mut(at) {
        *slot = Some(result);
    }
}

/// The error that stands for the whole request, so that it is held or repeated like a single part.
pub(super) fn shared_error(outcomes: &[Handled]) -> Option<&ApiError> {
    let mut errors = outcomes.iter().filter_map(|outcome| outcome.as_ref().err());
    let first = outcomes.first()?.as_ref().err().filter(|error| !error.is_callers());
    let kind = |error: &ApiError| (error.status(), error.is_standby());
    let is_shared = |first: &&ApiError| {
        outcomes.iter().all(|it| it.as_ref().err().map(kind) == Some(kind(first)))
    };
    errors.find(|error| error.is_unknown()).or(first.filter(is_shared))
}

/// An array with the `status` and the `body` of each response.
pub(super) async fn render(responses: Vec<Answer>) -> Result<Json, ApiError> {
    /// The bytes of an element beside its body.
    const ELEMENT_BYTES: u64 = 24;
    let bytes: u64 = responses.iter().map(|it| it.body().size_hint().lower() + ELEMENT_BYTES).sum();
    let mut json = Json::with_capacity(usize::try_from(bytes).unwrap_or(0) + 2);
    json.raw("[");
    for response in responses {
        json.next().raw("{").field("status").u64(response.status().as_u16().into());
        json.field("body").verbatim(&next::body_of(response).await?).raw("}");
    }
    json.raw("]");
    Ok(json)
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    #[tokio::test]
    async fn a_part_that_has_to_wait_is_not_overtaken() {
        let submitted = &Mutex::new(Vec::new());
        let all_submitted = &tokio::sync::Barrier::new(3);
        let part = |n: u32| async move {
            if n == 1 {
                tokio::task::yield_now().await;
            }
            submitted.lock().unwrap().push(n);
            together::defer(|| ());
            all_submitted.wait().await;
            n
        };
        assert_eq!(in_order((0..3).map(part).map(Box::pin).collect()).await, [0, 1, 2]);
        assert_eq!(*submitted.lock().unwrap(), [0, 1, 2]);
    }
}
