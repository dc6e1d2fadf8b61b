//! The calls that must not compile. Each differs from the first example in one type.
//!
//! ```
//! # async fn run(client: queen_client::Client) -> Result<(), queen_client::Error> {
//! let double = queen_client::JobKind::<u64, u64>::new("double", "sums");
//! double.handle(async |_job, n: u64| Ok(n * 2));
//! let job = client.enqueue_job(double.job(&21)).await?;
//! let result: u64 = job.result("math", std::time::Duration::ZERO).await?;
//! # Ok(()) }
//! ```
//!
//! The payload of a job:
//!
//! ```compile_fail,E0308
//! let double = queen_client::JobKind::<u64, u64>::new("double", "sums");
//! double.job(&"21");
//! ```
//!
//! The payload of a handler:
//!
//! ```compile_fail,E0631
//! let double = queen_client::JobKind::<u64, u64>::new("double", "sums");
//! double.handle(async |_job, n: u32| Ok(u64::from(n) * 2));
//! ```
//!
//! The result of a handler:
//!
//! ```compile_fail
//! let double = queen_client::JobKind::<u64, u64>::new("double", "sums");
//! double.handle(async |_job, n: u64| Ok(n.to_string()));
//! ```
//!
//! The result that a caller waits for:
//!
//! ```compile_fail,E0308
//! # async fn run(client: queen_client::Client) -> Result<(), queen_client::Error> {
//! let double = queen_client::JobKind::<u64, u64>::new("double", "sums");
//! let job = client.enqueue_job(double.job(&21)).await?;
//! let result: String = job.result("math", std::time::Duration::ZERO).await?;
//! # Ok(()) }
//! ```
