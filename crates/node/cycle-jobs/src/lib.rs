//! Plans jobs: enqueues and their duplicates, timers and schedules, batches, failure jobs and expiry.
//!
//! The planners of pushes, transactions and pops call these modules. Some rules for jobs are elsewhere:
//! `state/src/batches/` counts the endings of parts, `planner/src/consume/outcomes/letters.rs` notes
//! which dead letters get a failure job, and `lookup/src/overdue.rs` finds expired jobs in the logs.
//!
//! | when | module |
//! | --- | --- |
//! | A job is enqueued. | [`enqueues`] finds its duplicate, and [`batches`] counts it as a part. |
//! | It waits for its time. | [`timers`] holds it, and pushes it when it is due. |
//! | A pop claims it. | [`expiry`] and [`only_delivery`] may end the claim early. |
//! | Its handler runs. | [`notes`] stores its progress and its checkpoint. |
//! | It fails. | [`unknown_kinds`] may give it up, and [`failure_jobs`] follows its dead letter. |
//!
//! The transcripts in `tests/it/` test these rules through a whole cycle.
#![forbid(unsafe_code)]
#![expect(clippy::missing_errors_doc, reason = "an error is the refusal that the client gets")]

pub mod batches;
pub mod enqueues;
pub mod expiry;
pub mod failure_jobs;
pub mod notes;
pub mod only_delivery;
pub mod timers;
pub mod unknown_kinds;
