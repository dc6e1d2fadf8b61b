//! The broker behind its HTTP server, compiled once.
//!
//! The servers are generic over the broker, and a future is compiled in the crate that first polls it. Without this crate, the
//! program and each of its test executables would compile them again. Their handlers are not compiled here: they use `DynApi`.
#![forbid(unsafe_code)]

use std::sync::Arc;

use futures_util::future::{BoxFuture, join};
use queen_broker::Broker;
use queen_http::{App, ServeOptions};
use tokio::net::TcpListener;

/// [`queen_http::serve`] for the real broker.
#[must_use]
pub fn serve(
    listener: TcpListener,
    app: Arc<App<Broker>>,
    options: ServeOptions,
    shutdown: BoxFuture<'static, ()>,
) -> BoxFuture<'static, ()> {
    Box::pin(queen_http::serve(listener, app, options, shutdown))
}

/// [`App::maintain_groups`] and [`App::probe_leaders`] for the real broker.
#[must_use]
pub fn maintain_groups(app: Arc<App<Broker>>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        join(app.maintain_groups(Broker::tenants), app.probe_leaders()).await;
    })
}

/// [`queen_kafka::Server::serve`] for the real broker.
#[must_use]
pub fn serve_kafka(
    listener: TcpListener,
    server: queen_kafka::Server<Broker>,
    shutdown: BoxFuture<'static, ()>,
) -> BoxFuture<'static, ()> {
    Box::pin(server.serve(listener, shutdown))
}
