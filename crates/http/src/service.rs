//! Sends each request through the router and its middleware.
//!
//! Push, pop, ack and transaction run the same steps without the router, whose boxed layers are a measurable share of such a small request.

use std::pin::pin;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Router};
use queen_api::Api;
use tower::{ServiceBuilder, ServiceExt};

use crate::app::App;
use crate::authorize::{Caller, authorize};
use crate::delivery::forwarded;
use crate::error::ApiError;
use crate::link::Link;
use crate::middleware::{refusal, report};
use crate::router::{self, Routed};

pub(crate) struct Service<A> {
    pub(crate) app: Arc<App<A>>,
    router: Router,
}

impl<A: Api> Service<A> {
    pub(crate) fn new(app: Arc<App<A>>) -> Self {
        let layers = ServiceBuilder::new()
            .layer(from_fn_with_state(Arc::clone(&app), reported::<A>))
            .layer(from_fn_with_state(Arc::clone(&app), authorized::<A>));
        let handler = axum::routing::any(handle::<A>).layer(layers).with_state(Arc::clone(&app));
        Self { app, router: router::build(&handler) }
    }

    pub(crate) async fn call(&self, mut request: Request, link: Link) -> Response {
        let Some(route) = router::hot_route(request.method(), request.uri().path()) else {
            if forwarded::is_notice(&request) {
                let (parts, _) = request.into_parts();
                let taken = Box::pin(self.app.take_notice(&parts)).await;
                return taken.unwrap_or_else(ApiError::into_answer).into_response();
            }
            request.extensions_mut().insert(link);
            let Ok(response) = Box::pin(self.router.clone().oneshot(request)).await;
            return response;
        };
        let (app, spec) = (&*self.app, Some(route.spec));
        let response = pin!(async {
            let (mut parts, mut body) = request.into_parts();
            let result = match authorize(app, &parts, spec).await {
                Ok(caller) => app.serve(&mut parts, &mut body, (route, caller), link).await,
                Err(error) => Err(error),
            };
            result.map_or_else(
                |error| refusal(app, (&parts, body), spec, error),
                IntoResponse::into_response,
            )
        });
        report(app, spec, response).await
    }
}

async fn reported<A: Api>(
    State(app): State<Arc<App<A>>>,
    Extension(routed): Extension<Routed>,
    request: Request,
    next: Next,
) -> Response {
    report(&app, routed.ok().map(|route| route.spec), pin!(next.run(request))).await
}

async fn authorized<A: Api>(
    State(app): State<Arc<App<A>>>,
    Extension(routed): Extension<Routed>,
    request: Request,
    next: Next,
) -> Response {
    let ((mut parts, body), spec) = (request.into_parts(), routed.ok().map(|route| route.spec));
    match authorize(&app, &parts, spec).await {
        Ok(caller) => {
            parts.extensions.insert(caller);
            next.run(Request::from_parts(parts, body)).await
        }
        Err(error) => refusal(&app, (&parts, body), spec, error),
    }
}

async fn handle<A: Api>(
    State(app): State<Arc<App<A>>>,
    Extension(routed): Extension<Routed>,
    Extension(caller): Extension<Caller>,
    Extension(link): Extension<Link>,
    request: Request,
) -> Response {
    let (mut parts, mut body) = request.into_parts();
    let (spec, result) = match routed {
        Ok(route) => {
            (Some(route.spec), app.serve(&mut parts, &mut body, (route, caller), link).await)
        }
        Err(error) => (None, Err(error)),
    };
    result.map_or_else(
        |error| refusal(&app, (&parts, body), spec, error),
        IntoResponse::into_response,
    )
}
