//! Builds the router, the OpenAPI document and the list of routes from the same declarations.

use std::mem::take;
use std::sync::Arc;

use axum::extract::Request;
use axum::response::Response;
use axum::routing::on;
use futures_util::future::BoxFuture;
use utoipa::openapi::{HttpMethod, OpenApi, Paths, RefOr};
use utoipa_axum::PathItemExt;
use utoipa_axum::router::{OpenApiRouter, UtoipaMethodRouter};

use super::{Route, Rules};

const METHODS: [(HttpMethod, &str); 5] = [
    (HttpMethod::Get, "GET"),
    (HttpMethod::Post, "POST"),
    (HttpMethod::Put, "PUT"),
    (HttpMethod::Patch, "PATCH"),
    (HttpMethod::Delete, "DELETE"),
];

/// Runs the steps that all requests share, and then the route's handler.
pub trait Serve: Send + Sync {
    fn serve(self: Arc<Self>, endpoint: Endpoint, request: Request)
    -> BoxFuture<'static, Response>;
}

/// The router's state. It hides the type of the broker, so the router and the document do not depend on it.
pub type Server = Arc<dyn Serve>;

/// The axum handler of the route at this position in [`Table::routes`], or of unknown paths.
#[derive(Clone, Copy, Debug)]
pub struct Endpoint(pub Option<usize>);

impl axum::handler::Handler<(), Server> for Endpoint {
    type Future = BoxFuture<'static, Response>;

    fn call(self, request: Request, server: Server) -> Self::Future {
        server.serve(self, request)
    }
}

/// The routes declared so far.
pub struct Table {
    pub router: OpenApiRouter<Server>,
    pub routes: Vec<Route>,
}

impl Table {
    /// An empty table that adds its operations to `document`.
    pub fn new(document: OpenApi) -> Self {
        Self { router: OpenApiRouter::with_openapi(document), routes: Vec::new() }
    }

    pub fn next_endpoint(&self) -> Endpoint {
        Endpoint(Some(self.routes.len()))
    }

    /// Adds the route of [`Table::next_endpoint`], and its aliases.
    ///
    /// # Panics
    /// If the handler does not have exactly one supported method, or the route exists already.
    pub fn add(
        &mut self,
        described: UtoipaMethodRouter<Server>,
        arguments: &'static [&'static str],
        rules: &Rules,
    ) {
        let paths = &described.1;
        let found = paths.paths.keys().flat_map(|path| {
            METHODS.into_iter().filter_map(move |(method, name)| {
                let operation = paths.get_path_operation(path, method.clone())?;
                Some((path.clone(), method, name, operation.clone()))
            })
        });
        let Ok([(path, method, method_name, operation)]) =
            <[_; 1]>::try_from(found.collect::<Vec<_>>())
        else {
            panic!(
                "{:?} must have one method: GET, POST, PUT, PATCH or DELETE",
                paths.paths.keys()
            );
        };
        let handler = self.routes.last().map_or(0, |route| route.handler + 1);
        let route = |id, path: &'static str, is_alias| {
            let names =
                path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
            let query = operation.parameters.iter().flatten().filter_map(|it| match it {
                RefOr::T(parameter) => Some(parameter.name.clone()),
                RefOr::Ref(_) => None,
            });
            Route {
                id,
                method: method_name,
                path,
                rules: *rules,
                handler,
                arguments,
                is_alias,
                path_names: names.map(|name| name.trim_start_matches('*')).collect(),
                query_names: query.collect(),
                has_body: operation.request_body.is_some(),
            }
        };
        // A process builds one table and keeps it.
        let id = operation.operation_id.clone().unwrap_or_default();
        self.push(route(id.leak(), path.leak(), false), described);
        for alias in rules.aliases {
            let (mut operation, mut paths) = (operation.clone(), Paths::new());
            operation.operation_id = Some(alias.id.to_owned());
            operation.summary = Some(alias.summary.to_owned());
            paths.add_path_operation(alias.path, vec![method.clone()], operation);
            let router = on(method.to_method_filter(), self.next_endpoint());
            self.push(route(alias.id, alias.path, true), (Vec::new(), paths, router));
        }
    }

    fn push(&mut self, route: Route, described: UtoipaMethodRouter<Server>) {
        self.routes.push(route);
        self.router = take(&mut self.router).routes(described);
    }
}
