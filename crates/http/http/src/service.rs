//! Takes each request through routing, authorization and its handler.
//!
//! Push, pop, ack and transaction skip the router, which is a measurable share of such a small request.

use std::pin::pin;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use futures_util::future::BoxFuture;
use queen_http_core::error::ApiError;
use queen_http_core::route::{Endpoint, Matched, Serve};
use tower::ServiceExt;

use crate::app::App;
use crate::authorize::authorize;
use crate::delivery::forwarded;
use crate::link::Link;
use crate::middleware::{refusal, report};
use crate::router;

pub(crate) struct Service {
    pub(crate) app: Arc<App>,
    router: Router,
}

impl Service {
    pub(crate) fn new(app: Arc<App>) -> Self {
        Self { router: router::build(Arc::<App>::clone(&app)), app }
    }

    pub(crate) async fn call(&self, mut request: Request, link: Link) -> Response {
        if let Err(error) = self.app.audience.admit(&request, link.is_local) {
            let (parts, body) = request.into_parts();
            return refusal(&self.app, (&parts, body), None, error);
        }
        if let Some(matched) = router::direct(request.method(), request.uri().path()) {
            let (mut parts, body) = request.into_parts();
            return respond(&self.app, &mut parts, body, Ok((matched, link))).await;
        }
        if forwarded::is_notice(&request) {
            let (parts, _) = request.into_parts();
            let taken = Box::pin(self.app.take_notice(&parts)).await;
            return taken.unwrap_or_else(ApiError::into_answer).into_response();
        }
        request.extensions_mut().insert(link);
        let Ok(response) = Box::pin(self.router.clone().oneshot(request)).await;
        response
    }
}

impl Serve for App {
    fn serve(
        self: Arc<Self>,
        endpoint: Endpoint,
        request: Request,
    ) -> BoxFuture<'static, Response> {
        Box::pin(async move {
            let (mut parts, body) = request.into_parts();
            let routed = router::resolve(endpoint, &mut parts).await;
            // `Service::call` has inserted it.
            let link = parts.extensions.remove::<Link>().ok_or_else(ApiError::panicked);
            respond(&self, &mut parts, body, routed.and_then(|matched| Ok((matched, link?)))).await
        })
    }
}

async fn respond(
    app: &App,
    parts: &mut Parts,
    mut body: Body,
    routed: Result<(Matched, Link), ApiError>,
) -> Response {
    let route = routed.as_ref().ok().map(|(matched, _)| matched.route);
    let response = pin!(async {
        let result = match (authorize(app, parts, route).await, routed) {
            (Ok(caller), Ok((matched, link))) => {
                // A plain `.await` would copy the future's 3 kB twice.
                pin!(app.handle(parts, &mut body, (&matched, &caller), link)).await
            }
            (Err(error), _) | (_, Err(error)) => Err(error),
        };
        result.map_or_else(
            |error| refusal(app, (parts, body), route, error),
            IntoResponse::into_response,
        )
    });
    report(app, route, response).await
}
