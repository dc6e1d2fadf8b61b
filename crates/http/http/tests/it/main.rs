//! The routes over a real listener, with a scripted broker behind them.
#![recursion_limit = "256"]
#![expect(clippy::unwrap_used, reason = "helpers of tests fail by panicking, as tests do")]

mod access;
mod auth;
mod backup;
mod binary;
mod browsers;
mod ceilings;
mod changes;
mod ephemeral;
mod errors;
mod fake;
mod fake_ephemeral;
mod fake_reads;
mod fake_switches;
mod group_reads;
mod gzip;
mod hostile;
mod kv;
mod life;
mod locks;
mod members;
mod node;
mod offset_reads;
mod page;
mod reads;
mod streams;
mod sums;
mod switches;
mod traces;
mod writes;
