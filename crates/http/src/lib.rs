//! The JSON API: routes, parsing, rendering, and the mapping of refusals to status codes.
//!
//! ```text
//!   server (accept, limits, stop) -> conn (head and idle deadlines) -> TLS, if any -> hyper
//!        -> service -> router (axum) -> middleware (report, authorize) -> app -> routes/* -> Api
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

mod audit;
mod authorize;
mod call;
pub mod fuzzing;
#[doc(hidden)]
mod link;
mod middleware;
mod router;
mod service;
pub mod time;
mod wire;

mod activity;
mod answer;
mod app;
mod attempt;
mod backlog_history;
mod binary;
mod body;
mod budget;
mod conn;
mod delivery;
mod error;
mod forward;
mod gate;
mod groups;
mod guard;
mod json;
mod metrics;
mod openapi;
mod options;
mod origin;
mod parameters;
mod query;
mod rates;
mod read;
mod routes;
mod server;
mod stats;
mod tenancy;
mod warning;

pub use activity::{Activity, Served};
pub use app::App;
pub use authorize::AccessOptions;
pub use backlog_history::BacklogHistory;
pub use gate::Gate;
pub use guard::LoadLimits;
pub use metrics::HttpMetrics;
pub use openapi::{
    Example as ApiExample, document_text as api_document, markdown as api_markdown,
    pages as api_pages, transcripts as api_transcripts,
};
pub use options::{AppOptions, KvLimits, ServeOptions, Source, SubscribeDefault, TimerLimits};
pub use queen_auth::{
    Accepted, Algorithm, AuthError, AuthOptions, Authenticator, Denied, Identity, JwksOptions,
    Keeper, Role, RoleNames, Roles, UnknownAlgorithm,
};
pub use rates::{KvRates, Rate};
pub use routes::history::NodeHistory;
pub use server::overflow::OVERFLOW_CONNECTIONS_MAX;
pub use server::serve;
pub use server::tls::HttpTls;
pub use stats::HttpStats;
