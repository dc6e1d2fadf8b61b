//! Tests of the queue logs on a simulated disk.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test may fail loudly")]

mod appends;
mod bounded;
mod common;
mod crash;
mod create;
mod damage;
mod entries;
mod follow;
mod many_files;
mod model;
mod reclaim;
mod refuse;
mod restart;
mod rolls;
mod scrub;
mod search;
mod shortage;
mod truncate;
