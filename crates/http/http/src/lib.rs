//! The HTTP server, forwarding to the leader, and the message routes. The other routes are in the crates `http-state`, `http-admin`
//! and `http-monitor`, and what all routes share is in `http-core`.
//!
//! ```text
//!   server (accept, limits, stop) -> conn (head and idle deadlines) -> TLS, if any -> hyper
//!        -> service -> router (axum) -> authorize -> app (admit, forward) -> dispatch -> handler -> Scoped -> Api
//! ```
//!
//! Nothing here reads the environment, the disk or the log: the broker is
//! [`queen_api::Api`], the settings are [`AppOptions`] and [`ServeOptions`].
//!
//! Invariants:
//! - H1: a write is answered with a success status only after the broker's answer.
//! - H2: nothing a client sends can panic, and no buffer grows beyond a stated limit.
//! - H3: a payload is copied byte for byte, in and out; it is never parsed into a tree.
//! - H4: the text of every 503 contains the word "timeout": a released client polls on only then.
//! - H5: the body of a request is not read before its caller was let through to the route.

#![forbid(unsafe_code)]

mod audience;
mod audit;
mod authorize;
mod dispatch;
pub mod fuzzing;
mod link;
mod middleware;
mod router;
mod service;

mod app;
mod binary;
mod conn;
mod delivery;
mod forward;
mod groups;
mod openapi;
mod origin;
mod parameters;
mod platform;
mod routes;
mod server;

pub use app::App;
pub use audience::Audience;
pub use authorize::AccessOptions;
pub use openapi::{
    Example as ApiExample, document_text as api_document, markdown as api_markdown,
    pages as api_pages, transcripts as api_transcripts,
};
pub use queen_auth::{
    Accepted, AuthError, AuthOptions, Authenticator, Denied, JwksOptions, Keeper, Role, RoleNames,
    Roles, UnknownAlgorithm,
};
pub use queen_groups::Gate;
pub use queen_http_core::group_filter::FilterOptions;
pub use queen_http_core::guard::LoadLimits;
pub use queen_http_core::metrics::HttpMetrics;
pub use queen_http_core::options::{
    AppOptions, KvLimits, NodeHistory, ServeOptions, Source, SubscribeDefault, TimerLimits,
};
pub use queen_http_core::rates::{KvRates, Rate};
pub use queen_traffic::{Activity, HttpStats, Served};
pub use server::overflow::OVERFLOW_CONNECTIONS_MAX;
pub use server::serve;
pub use server::tls::HttpTls;

/// Times in requests and responses.
pub mod time {
    pub use queen_time::{iso_offset, iso0, iso3, iso6, parse};
}
