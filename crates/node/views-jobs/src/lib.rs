//! Reads of jobs: the lookup by ID, their state, progress and results, and stalled batches.
//!
//! These reads keep the rules V1 to V3 of `queen-views`, and use its walks and its delivery reports.
#![forbid(unsafe_code)]
#![expect(clippy::missing_errors_doc, reason = "every read fails in the same way: see V2")]

mod batches;
mod job;
mod job_status;
mod job_values;
mod outcomes;

pub use batches::stalled_batches;
pub use job::find_job;
pub use job_status::JobReads;
pub use job_values::{open_results, running_jobs};
pub use outcomes::outcomes;
