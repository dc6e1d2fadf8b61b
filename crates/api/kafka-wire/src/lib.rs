//! Decodes what Kafka clients send, and converts between record batches and message payloads.
//!
//! The decoders of the `kafka-protocol` crate reserve memory from unchecked counts, decompress without a limit and lose repeated
//! headers, so no client input reaches them.
//!
//! Invariants:
//! - W1: every length and count is compared with the bytes that remain before anything is allocated for it.
//! - W2: one request has at most [`ITEMS_MAX`] array items and as many records, and decompresses to a given limit.
//! - W3: a record's key, value, headers and timestamp are the same after [`batch::Batch::decode`] and [`batch::Writer`].
#![forbid(unsafe_code)]
#![expect(clippy::big_endian_bytes, reason = "the protocol is big-endian")]

pub mod batch;
mod compression;
pub mod envelope;
mod reader;
pub mod record_id;
pub mod request;
mod varint;

pub use reader::Malformed;

/// The most array items, and the most records, in one request.
pub const ITEMS_MAX: usize = 131_072;
