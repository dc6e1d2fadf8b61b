//! The axum router, built from the route table.
//!
//! Each name in a path is percent-decoded once, after the path was split, so it may hold any character. It is never empty.

use std::collections::BTreeSet;

use axum::Router;
use axum::extract::rejection::RawPathParamsRejection;
use axum::extract::{RawPathParams, Request};
use axum::http::Method;
use axum::middleware::map_request;
use axum::routing::MethodRouter;

use crate::error::ApiError;
use crate::routes::{Op, Route, TABLE};

/// The request extension with the result of routing. A 404 or 405 is sent only to an authorized caller, so it is a value here.
pub(crate) type Routed = Result<Route, ApiError>;

/// A router that adds [`Routed`] to every request and passes it to `handler`.
pub(crate) fn build(handler: &MethodRouter) -> Router {
    let unknown = map_request(async |mut request: Request| {
        let routed: Routed = Err(ApiError::no_such_route(request.uri().path()));
        request.extensions_mut().insert(routed);
        request
    });
    let mut router = Router::new().fallback_service(handler.clone().layer(unknown));
    for path in TABLE.iter().map(|spec| spec.path).collect::<BTreeSet<_>>() {
        let routes: std::sync::Arc<[Route]> = routes_at(path).into();
        let matched = map_request(
            move |names: Result<RawPathParams, RawPathParamsRejection>, mut request: Request| {
                let routed = select(&routes, &request, names.ok());
                request.extensions_mut().insert(routed);
                std::future::ready(request)
            },
        );
        router = router.route(path, handler.clone().layer(matched));
    }
    router.with_state(())
}

/// The routes of a path, followed by those that take its last segment as a name: a group may be called `lagging`.
fn routes_at(path: &str) -> Vec<Route> {
    let own =
        TABLE.iter().filter(|spec| spec.path == path).map(|spec| Route { spec, names: Vec::new() });
    let (parent, last) = path.rsplit_once('/').unwrap_or_default();
    let shadowed = TABLE.iter().filter(|spec| {
        spec.path
            .rsplit_once('/')
            .is_some_and(|(other, name)| other == parent && name != last && name.starts_with('{'))
    });
    own.chain(shadowed.map(|spec| Route { spec, names: vec![last.to_owned()] })).collect()
}

fn select(routes: &[Route], request: &Request, names: Option<RawPathParams>) -> Routed {
    if names.iter().flatten().any(|(_, name)| name.is_empty()) {
        return Err(ApiError::no_such_route(request.uri().path()));
    }
    let of = |method: &str| routes.iter().find(|route| route.spec.method == method);
    let route = match request.method().as_str() {
        // A pop changes something, so it has no HEAD.
        "HEAD" => of("GET").filter(|route| !route.is_change()),
        method => of(method),
    };
    let Some(route) = route else {
        let allowed =
            ["GET", "POST", "PUT", "DELETE"].into_iter().filter(|method| of(method).is_some());
        return Err(ApiError::method_not_allowed(&allowed.collect::<Vec<_>>()));
    };
    let names =
        names.ok_or_else(|| ApiError::bad_request("a path parameter is not valid UTF-8"))?;
    let names = names.iter().map(|(_, name)| name.to_owned()).chain(route.names.clone());
    Ok(Route { spec: route.spec, names: names.collect() })
}

/// Recognizes a push, an ack, a transaction or a pop whose names need no decoding.
pub(crate) fn hot_route(method: &Method, path: &str) -> Option<Route> {
    let (op, names) = match (method.as_str(), path.strip_prefix("/api/v1/")?) {
        ("POST", "push") => (Op::Push, Vec::new()),
        ("POST", "ack" | "ack/batch") => (Op::Ack, Vec::new()),
        ("POST", "transaction") => (Op::Transaction, Vec::new()),
        ("POST", rest) => match rest.strip_prefix("ack/pop/") {
            Some(queue) => (Op::AckAndPop, vec![queue.to_owned()]),
            None => {
                (Op::TransactionAndPop, vec![rest.strip_prefix("transaction/pop/")?.to_owned()])
            }
        },
        ("GET", rest) => {
            let rest = rest.strip_prefix("pop/queue/")?;
            match rest.split_once('/') {
                Some((queue, rest)) => {
                    let partition = rest.strip_prefix("partition/")?;
                    (Op::PopPartition, vec![queue.to_owned(), partition.to_owned()])
                }
                None => (Op::PopQueue, vec![rest.to_owned()]),
            }
        }
        _ => return None,
    };
    let spec = TABLE.iter().find(|spec| spec.op == op && (op != Op::Ack || spec.path == path))?;
    names
        .iter()
        .all(|name| !name.is_empty() && !name.contains(['/', '%']))
        .then_some(Route { spec, names })
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use axum::Extension;
    use axum::body::Body;
    use futures_util::FutureExt;
    use tower::ServiceExt;

    use super::*;

    static ROUTER: LazyLock<Router> =
        LazyLock::new(|| build(&axum::routing::any(async |routed: Extension<Routed>| routed)));

    fn check(method: &Method, path: &str, expected: Result<(Op, &[&str]), u16>) {
        let request = Request::builder().method(method).uri(path).body(Body::empty()).unwrap();
        let mut response = ROUTER.clone().oneshot(request).now_or_never().unwrap().unwrap();
        let routed = response.extensions_mut().remove::<Routed>().unwrap();
        for found in [routed].into_iter().chain(hot_route(method, path).map(Ok)) {
            let found = found
                .map(|route| (route.spec.op, route.names.join("|")))
                .map_err(|error| error.into_answer().status().as_u16());
            assert_eq!(found, expected.map(|(op, names)| (op, names.join("|"))), "{method} {path}");
        }
    }

    #[test]
    fn every_row_is_found_under_its_own_path() {
        for spec in TABLE {
            let names: Vec<_> = spec.path.split('/').filter(|part| part.starts_with('{')).collect();
            check(&spec.method.parse().unwrap(), spec.path, Ok((spec.op, &names)));
        }
    }

    #[test]
    fn a_name_may_equal_a_fixed_segment() {
        check(
            &Method::DELETE,
            "/api/v1/consumer-groups/lagging",
            Ok((Op::DeleteGroup, &["lagging"])),
        );
        check(&Method::GET, "/api/v1/consumer-groups/positions", Ok((Op::Group, &["positions"])));
        check(
            &Method::POST,
            "/api/v1/consumer-groups/lagging/subscription",
            Ok((Op::Resubscribe, &["lagging"])),
        );
        check(
            &Method::GET,
            "/api/v1/pop/queue/partition/partition/a",
            Ok((Op::PopPartition, &["partition", "a"])),
        );
    }

    #[test]
    fn the_rest_of_a_path_may_be_a_name() {
        for key in ["k", "a/b/c/d/e/f/g/h/i/j", "/", "a//b/"] {
            check(&Method::GET, &format!("/api/v1/kv/n/{key}"), Ok((Op::KvGet, &["n", key])));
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
        let find = |path: &str, name: &str| check(&Method::GET, path, Ok((Op::Queue, &[name])));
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
        check(&Method::HEAD, "/health", Ok((Op::Health, &[])));
        check(&Method::GET, "/", Ok((Op::Page, &[])));
        check(&Method::GET, "/assets/pages/keys.js", Ok((Op::PageFile, &["pages/keys.js"])));
        check(&Method::POST, "/", Err(405));
        check(&Method::HEAD, "/api/v1/pop/queue/q", Err(405));
        check(&Method::GET, "/api/v1/push", Err(405));
        check(&Method::PUT, "/api/v1/resources/queues/q", Err(405));
        check(&Method::from_bytes(b"get").unwrap(), "/health", Err(405));
    }
}
