//! An async client for the Queen message broker. The crate's `README.md` is its manual.
//!
//! ```text
//!   Client        pushes in batches; keys, locks, timers, transactions, batches of jobs and dead letters
//!   Worker        pops, renews leases and acknowledges on a thread of the library, and runs a handler for each Job
//!     Connection  failover, backoff and tokens
//!       Transport   one HTTP exchange: reqwest, or the caller's own
//! ```
//!
//! The crate uses only the public HTTP API, and depends on no crate of the broker. The last two layers are in
//! `queen-client-connection`. `queen work` is built on it.
#![forbid(unsafe_code)]
#![allow(clippy::missing_errors_doc, reason = "`ErrorKind` describes the errors of all calls")]

mod batch;
mod cancel;
mod client;
mod connection;
mod dead_letters;
mod enqueue;
#[cfg(feature = "reqwest")]
mod environment;
#[cfg(feature = "reqwest")]
mod http;
mod job_handle;
mod keys;
mod kinds;
mod kv;
mod locks;
mod middleware;
mod names;
mod payload;
mod producer;
mod push;
mod queue_options;
mod repeats;
mod reports;
mod results;
pub mod testing;
mod timers;
#[cfg(feature = "opentelemetry")]
mod trace;
mod transaction;
#[cfg(doctest)]
mod type_tests;
mod worker;

pub use batch::NewBatch;
pub use batch::handle::BatchHandle;
pub use batch::handler::JobBatch;
pub use batch::producer::OpenBatch;
pub use batch::status::{BatchCounts, BatchReason, BatchState, BatchStatus, FinishedBatch};
pub use cancel::Cancelled;
pub use client::{Client, ClientOptions};
pub use clock::Moment;
pub use dead_letters::{DeadLetter, DeadLetterListing, DeadLetters};
pub use enqueue::NewJob;
pub use error::{Error, ErrorKind};
pub use job_handle::{JobHandle, JobState, JobStatus};
pub use keys::{KeyBacklog, KeyLimits, KeyScope, KeySettings, Purged, Share};
pub use kinds::{JobKind, Priority};
pub use kv::{Entry, Expiry, Kv, Written};
pub use locks::{Lock, Locks};
pub use middleware::Middleware;
#[doc(hidden)]
pub use names::spread_partition;
pub use producer::receipt::{Pushed, Receipt};
pub use push::Push;
#[cfg(feature = "reqwest")]
pub use queen_client_connection::http::HttpTransport;
use queen_client_connection::{clock, error, lock, new_id, token, transport};
pub use reports::{BlockingJob, GroupReport, JobEvent, JobReport, LastError, Progress};
pub use timers::{Timers, When};
#[cfg(feature = "reqwest")]
pub use tokio_rustls::rustls;
pub use transaction::Transaction;
pub use transport::{
    Attempt, BoxFuture, CONSUMER_HEADER, Request, Transport, consumer_name, parse_retry_after,
};
pub use worker::control::Control;
pub use worker::event::Event;
pub use worker::handler::{Handler, JobError};
pub use worker::job::{CancelCause, Failure, Job, Message};
pub use worker::routes::KindHandler;
pub use worker::{Start, Worker};
