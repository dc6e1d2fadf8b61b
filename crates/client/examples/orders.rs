//! The first example of the README.
#![allow(clippy::print_stdout, reason = "an example shows its result")]

use std::time::Duration;

use queen_client::{Client, Error, Job, JobError, JobKind};

#[tokio::main]
async fn main() -> Result<(), Error> {
    let client = Client::from_env()?;
    let charge_order = JobKind::<u64>::new("order.charge", "orders");
    client.enqueue_job(charge_order.job(&17)).await?;
    let charge = charge_order.handle(async |job: Job, number: u64| {
        if job.attempt() == 1 {
            return Err(JobError::retry(Duration::from_millis(100)));
        }
        println!("charged order {number} on attempt {}", job.attempt());
        Ok(())
    });
    let worker = client.worker_for("billing", [charge]).concurrency(8);
    worker.stop_timeout(Duration::from_secs(5)).drain().run().await
}
