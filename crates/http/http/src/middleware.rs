//! The steps around every handler.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::task::Poll;

use axum::body::Body;
use axum::http::header::CACHE_CONTROL;
use axum::http::request::Parts;
use axum::http::{HeaderValue, Version};
use axum::response::{IntoResponse, Response};
use futures_util::FutureExt;
use queen_api::panic::recoverable_future;
use queen_http_core::error::ApiError;
use queen_http_core::route::Route;
use queen_http_core::route::rules::ErrorFormat;
use queen_http_core::{body, warning};

use crate::app::App;

/// The most that is discarded of the body of a refused request, to keep its connection.
const DISCARDED_BYTES_MAX: usize = 256 << 10;

/// Adds the request's warnings and `Cache-Control` to its response, and turns a panic into a 500.
pub(crate) async fn report(
    app: &App,
    route: Option<&Route>,
    mut response: Pin<&mut impl Future<Output = Response>>,
) -> Response {
    // A future that panicked is never polled again, so no half-done state of it is used. The broker guards its own state
    // with fatal scopes, in which the panic hook aborts the process.
    // The steps are not nested futures, because each of those would add a cache miss to every poll.
    let (is_destructive, mut warnings) =
        (route.is_some_and(|route| route.rules.is_destructive()), Vec::new());
    let caught = poll_fn(|context| {
        let poll = AssertUnwindSafe(|| pin!(recoverable_future(response.as_mut())).poll(context));
        let caught = warning::collect(is_destructive, &mut warnings, || catch_unwind(poll));
        caught.map_or_else(|panic| Poll::Ready(Err(panic)), |poll| poll.map(Ok))
    });
    let mut response = caught.await.unwrap_or_else(|_| {
        app.options.metrics.panics.increment(1);
        ApiError::panicked().into_answer().into_response()
    });
    // A pop is a GET, and a cache must neither replay nor keep it.
    response.headers_mut().entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    app.warnings.publish(&warnings, route.map_or("", |route| route.path), &mut response);
    response
}

/// Counts an error, and renders it in the form that the route's clients expect.
pub(crate) fn refusal(
    app: &App,
    (parts, body): (&Parts, Body),
    route: Option<&Route>,
    error: ApiError,
) -> Response {
    // hyper closes an HTTP/1 connection whose request body has not arrived yet, without telling the client.
    let is_reusable = parts.version == Version::HTTP_2
        || body::discard(body, DISCARDED_BYTES_MAX).now_or_never() == Some(true);
    let error = if is_reusable { error } else { error.closing() };
    tracing::debug!(method = %parts.method, path = parts.uri.path(), ?error, "refused");
    if let Some(metric) = route.and_then(|route| route.rules.refusals) {
        app.options.metrics.refused(metric, error.status());
    }
    app.guard.memory_refused.increment(error.is_memory_pressure().into());
    let error = match route.map_or(ErrorFormat::Standard, |route| route.rules.errors) {
        ErrorFormat::Membership => error.into_not_ok(),
        ErrorFormat::Kv => error.into_kv(),
        ErrorFormat::Timers => error.into_timers(),
        ErrorFormat::Ephemeral => error.into_ephemeral(),
        ErrorFormat::Standard if route.is_some_and(|it| it.path.starts_with("/api/v1/pop")) => {
            error.for_pop_clients()
        }
        ErrorFormat::Standard => error,
    };
    error.into_answer().into_response()
}
