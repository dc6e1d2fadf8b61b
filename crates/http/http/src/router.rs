//! Finds the route of a request.
//!
//! Each path parameter is percent-decoded once, after the path was split, so it may contain any character. It is never empty.

use std::sync::LazyLock;

use axum::Router;
use axum::extract::{FromRequestParts, RawPathParams};
use axum::http::Method;
use axum::http::request::Parts;
use axum::routing::any;
use queen_http_core::error::ApiError;
use queen_http_core::route::{Endpoint, Matched, Route, Server, Table};

use crate::{openapi, routes};

/// All routes of the API.
pub(crate) static TABLE: LazyLock<Table> = LazyLock::new(|| {
    let mut table = Table::new(openapi::base());
    routes::declare(&mut table);
    table
});

/// The operations that [`direct`] recognizes.
const DIRECT: [&str; 10] = [
    "Push",
    "PopQueue",
    "Ack",
    "AckBatch",
    "AckAndPop",
    "Transaction",
    "TransactionAndPop",
    "PopPartition",
    "AckParts",
    "TransactionBatch",
];

/// The result of routing. A 404 or 405 is sent only to an authorized caller, so it is a value here.
pub(crate) type Routed = Result<Matched, ApiError>;

/// The route with this operation ID.
pub(crate) fn route_named(id: &str) -> Option<&'static Route> {
    TABLE.routes.iter().find(|route| route.id == id)
}

/// A router that passes every request to `server`, including those without a route.
pub(crate) fn build(server: Server) -> Router {
    let mut router = Router::from(TABLE.router.clone()).fallback(Endpoint(None));
    for (index, route) in TABLE.routes.iter().enumerate() {
        if TABLE.routes.iter().position(|other| other.path == route.path) == Some(index) {
            router = router.route(route.path, any(Endpoint(Some(index))));
        }
    }
    router.with_state(server)
}

/// Completes the router's choice with the path's parameters.
pub(crate) async fn resolve(endpoint: Endpoint, parts: &mut Parts) -> Routed {
    let values = RawPathParams::from_request_parts(parts, &()).await.ok();
    let has_empty = values.iter().flatten().any(|(_, value)| value.is_empty());
    let Some(route) = endpoint.0.and_then(|index| TABLE.routes.get(index)).filter(|_| !has_empty)
    else {
        return Err(ApiError::no_such_route(parts.uri.path()));
    };
    let (route, last) = if accepts(route, &parts.method) {
        (route, None)
    } else {
        other_method(route.path, &parts.method)?
    };
    let values =
        values.ok_or_else(|| ApiError::bad_request("a path parameter is not valid UTF-8"))?;
    let values = values.iter().map(|(_, value)| value).chain(last).map(str::to_owned);
    Ok(Matched { route, values: values.collect() })
}

/// A pop is a GET that changes something, so it has no HEAD.
fn accepts(route: &Route, method: &Method) -> bool {
    method == route.method
        || method == Method::HEAD && route.method == "GET" && !route.rules.is_change()
}

/// For a method that `path` does not have: the route that takes its last segment as a parameter, and that segment. A consumer
/// group may be called `lagging`.
fn other_method(
    path: &'static str,
    method: &Method,
) -> Result<(&'static Route, Option<&'static str>), ApiError> {
    let (parent, last) = path.rsplit_once('/').unwrap_or_default();
    let is_shadowed = |route: &Route| {
        let (other, name) = route.path.rsplit_once('/').unwrap_or_default();
        other == parent && name != last && name.starts_with('{')
    };
    let routes = || TABLE.routes.iter().filter(|route| route.path == path || is_shadowed(route));
    if let Some(route) = routes().find(|route| accepts(route, method)) {
        return Ok((route, Some(last)));
    }
    let mut allowed = vec!["GET", "POST", "PUT", "PATCH", "DELETE"];
    allowed.retain(|method| routes().any(|route| route.method == *method));
    Err(ApiError::method_not_allowed(&allowed))
}

/// Recognizes a push, pop, ack or transaction whose parameters need no decoding, without the router.
pub(crate) fn direct(method: &Method, path: &str) -> Option<Matched> {
    static ROUTES: LazyLock<Vec<&Route>> =
        LazyLock::new(|| DIRECT.into_iter().filter_map(route_named).collect());
    let mut routes = ROUTES.iter().filter(|route| method == route.method);
    routes.find_map(|route| Some(Matched { route, values: plain_values(route.path, path)? }))
}

fn plain_values(mut pattern: &str, mut path: &str) -> Option<Vec<String>> {
    let mut values = Vec::new();
    while let Some((fixed, rest)) = pattern.split_once('{') {
        path = path.strip_prefix(fixed)?;
        let (value, after) = path.split_at(path.find('/').unwrap_or(path.len()));
        if value.is_empty() || value.contains('%') {
            return None;
        }
        values.push(value.to_owned());
        (pattern, path) = (rest.split_once('}')?.1, after);
    }
    (pattern == path).then_some(values)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use axum::Extension;
    use axum::body::Body;
    use axum::extract::Request;
    use axum::response::{IntoResponse, Response};
    use futures_util::FutureExt;
    use futures_util::future::BoxFuture;
    use queen_http_core::route::Serve;
    use queen_http_core::route::rules::{Effect, Level, Load, Locality, Retry};
    use tower::ServiceExt;

    use super::*;

    type Found = Result<(&'static str, String), u16>;

    fn found(routed: Routed) -> Found {
        routed.map(|it| (it.route.id, it.values.join("|"))).map_err(|error| error.status())
    }

    struct Echo;

    impl Serve for Echo {
        fn serve(self: Arc<Self>, to: Endpoint, request: Request) -> BoxFuture<'static, Response> {
            let (mut parts, _) = request.into_parts();
            Box::pin(async move { Extension(found(resolve(to, &mut parts).await)).into_response() })
        }
    }

    static ROUTER: LazyLock<Router> = LazyLock::new(|| build(Arc::new(Echo)));

    fn check(method: &Method, path: &str, expected: Result<(&'static str, &[&str]), u16>) {
        let request = Request::builder().method(method).uri(path).body(Body::empty()).unwrap();
        let mut response = ROUTER.clone().oneshot(request).now_or_never().unwrap().unwrap();
        assert!(!response.headers().contains_key("allow"), "{method} {path}");
        let routed = response.extensions_mut().remove::<Found>().unwrap();
        for found in [routed].into_iter().chain(direct(method, path).map(Ok).map(found)) {
            assert_eq!(found, expected.map(|(id, names)| (id, names.join("|"))), "{method} {path}");
        }
    }

    #[test]
    fn every_route_is_found_under_its_own_path() {
        for route in &TABLE.routes {
            let names: Vec<_> = route.path.split('/').filter(|it| it.starts_with('{')).collect();
            let method = route.method.parse().unwrap();
            check(&method, route.path, Ok((route.id, &names)));
            assert_eq!(direct(&method, route.path).is_some(), DIRECT.contains(&route.id));
        }
        assert!(DIRECT.into_iter().all(|id| route_named(id).is_some()));
    }

    #[test]
    fn a_handler_takes_the_parameters_of_its_paths() {
        for route in &TABLE.routes {
            let same = || TABLE.routes.iter().filter(|other| other.handler == route.handler);
            for name in &route.path_names {
                assert!(route.arguments.contains(name), "{} ignores {name}", route.id);
            }
            for name in route.arguments.iter().filter(|name| **name != "body") {
                assert!(
                    same().any(|it| it.path_names.contains(name)),
                    "{} has no {name}",
                    route.id
                );
            }
            assert!(route.has_body || !route.arguments.contains(&"body"), "{}", route.id);
        }
    }

    #[test]
    fn the_rules_of_a_route_agree() {
        for Route { id, method, rules, .. } in &TABLE.routes {
            if rules.is_change() {
                assert!(!matches!(rules.access, Level::Public | Level::ReadOnly), "{id}");
                // An import is audited when it begins. Its lines are payloads.
                assert!(
                    rules.access != Level::Admin || rules.is_audited() || *id == "ImportLines",
                    "{id}"
                );
                assert!(
                    !matches!(rules.locality, Locality::AnyNode | Locality::LeaderIfAny),
                    "{id}"
                );
            } else {
                let may_read = matches!(rules.access, Level::Public | Level::ReadOnly);
                assert!(
                    may_read || rules.access == Level::Admin && rules.covers_all_tenants(),
                    "{id}"
                );
                assert_eq!(rules.retry, Retry::Safe, "{id}");
            }
            // Memory pressure must not refuse what relieves it.
            assert!(
                *method != "DELETE" || rules.is_destructive() && rules.load == Load::Light,
                "{id}"
            );
            assert!(
                rules.long_poll.is_none() || rules.leases && rules.effect == Effect::Changes,
                "{id}"
            );
        }
    }

    #[test]
    fn a_name_may_equal_a_fixed_segment() {
        check(
            &Method::DELETE,
            "/api/v1/consumer-groups/lagging",
            Ok(("DeleteGroup", &["lagging"])),
        );
        check(&Method::GET, "/api/v1/consumer-groups/positions", Ok(("Group", &["positions"])));
        check(
            &Method::POST,
            "/api/v1/consumer-groups/lagging/subscription",
            Ok(("Resubscribe", &["lagging"])),
        );
        check(
            &Method::GET,
            "/api/v1/pop/queue/partition/partition/a",
            Ok(("PopPartition", &["partition", "a"])),
        );
    }

    #[test]
    fn the_rest_of_a_path_may_be_a_name() {
        for key in ["k", "a/b/c/d/e/f/g/h/i/j", "/", "a//b/"] {
            check(&Method::GET, &format!("/api/v1/kv/n/{key}"), Ok(("KvGet", &["n", key])));
        }
        for path in [
            "kv/n",
            "kv/n/",
            "kv//k",
            "kv/",
            "pop/queue/",
            "pop/queue//partition/p",
            "pop/queue/a/b",
        ] {
            check(&Method::GET, &format!("/api/v1/{path}"), Err(404));
        }
        check(&Method::POST, "/api/v1/kv/n/k", Err(405));
    }

    #[test]
    fn names_are_decoded_once_after_the_split() {
        let find = |path: &str, name: &str| check(&Method::GET, path, Ok(("Queue", &[name])));
        find("/api/v1/resources/queues/a%2Fb%20c+d", "a/b c+d");
        find("/api/v1/resources/queues/%252F", "%2F");
        find("/api/v1/resources/queues/..%2f..%2fetc", "../../etc");
        find("/api/v1/resources/queues/%00;x", "\0;x");
        find("/api/v1/resources/queues/.", ".");
        check(&Method::GET, "/api/v1/resources/queues/%FF", Err(400));
    }

    #[test]
    fn a_path_has_one_spelling() {
        for path in [
            "/api/v1//push",
            "/api/v1/push/",
            "//health",
            "//",
            "*",
            "/api/v1/%70ush",
            "/API/v1/push",
        ] {
            check(&Method::POST, path, Err(404));
        }
        check(&Method::GET, "/a/b/c/d/e/f/g/h/i/j", Err(404));
        check(&Method::GET, "/queues", Err(404));
    }

    #[test]
    fn methods() {
        check(&Method::HEAD, "/health", Ok(("Health", &[])));
        check(&Method::GET, "/", Ok(("Page", &[])));
        check(&Method::GET, "/assets/pages/keys.js", Ok(("PageFile", &["pages/keys.js"])));
        check(&Method::POST, "/", Err(405));
        check(&Method::HEAD, "/api/v1/pop/queue/q", Err(405));
        check(&Method::GET, "/api/v1/push", Err(405));
        check(&Method::PUT, "/api/v1/resources/queues/q", Err(405));
        check(&Method::from_bytes(b"get").unwrap(), "/health", Err(405));
    }
}
