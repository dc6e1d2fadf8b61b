//! The first example of the README.
#![allow(clippy::print_stdout, reason = "an example shows its result")]

use std::time::Duration;

use queen_client::{Client, Error, Job, JobError, Push};

#[tokio::main]
async fn main() -> Result<(), Error> {
    let client = Client::from_env()?;
    // Without `spread()` or a partition, the jobs of a queue run one at a time.
    client.push(Push::new("orders", &17).spread()).await?;
    let charge = async |job: Job| {
        if job.attempt() == 1 {
            return Err(JobError::retry(Duration::from_millis(100)));
        }
        println!("charged order {} on attempt {}", job.data::<u64>()?, job.attempt());
        Ok(())
    };
    let worker = client.worker("orders", "billing", charge).concurrency(8);
    worker.stop_timeout(Duration::from_secs(5)).drain().run().await
}
