//! A library for programs that consume from a Queen broker. `queen work` is built on it.
//!
//! ```text
//!   Worker     pops, renews leases, acknowledges and retries
//!     Handler    the caller's code, run for each message
//!     Transport  the caller's HTTP client
//!     Control    stops the worker from another thread
//! ```
//!
//! The crate uses only the public HTTP API, and depends on no other crate of the broker.
#![forbid(unsafe_code)]

mod clock;
mod transport;
mod worker;

pub use clock::Moment;
pub use transport::{CONSUMER_HEADER, Request, RequestError, Transport, consumer_name};
pub use worker::control::Control;
pub use worker::event::Event;
pub use worker::job::{Handler, Job, Message, Outcome};
pub use worker::{Start, Worker, WorkerError, WorkerOptions};
