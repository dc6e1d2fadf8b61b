//! Imports documents as a batch, with a failure job for each that fails, and one summary at the end.
#![allow(clippy::print_stdout, reason = "an example shows what happens")]

use std::time::Duration;

use queen_client::{BatchHandle, Client, Error, Expiry, Job, JobError, JobKind, Priority};

const MINUTE: Duration = Duration::from_mins(1);

fn kind<R>(name: &str) -> JobKind<String, R> {
    JobKind::new(name, "imports").group("importers")
}

fn parse() -> JobKind<String> {
    kind("parse").on_failure(&parse_failed()).priority(Priority::Low).time_limit(MINUTE)
}

fn parse_failed() -> JobKind<String> {
    kind("parse.failed")
}

fn import_done() -> JobKind<String, String> {
    kind("import.done").result_ttl(MINUTE)
}

/// It can run again after a crash, because the batch and its parts have IDs.
async fn start_import(
    client: &Client,
    archive: &str,
    documents: &[&str],
) -> Result<BatchHandle<String>, Error> {
    let mut batch = client.open_batch(import_done().job(&archive.to_owned()).id(archive)).await?;
    for &document in documents {
        batch.enqueue(parse().job(&document.to_owned()).id(document)).await?;
    }
    batch.seal().await
}

async fn parse_document(job: Job, document: String) -> Result<(), JobError> {
    match document.rsplit_once('.') {
        Some((_, "txt")) => Ok(()),
        Some((content, "gz")) => Ok(job.add_part(parse().job(&content.to_owned()))?),
        _ => Err(JobError::DeadLetter("unknown format".into())),
    }
}

async fn mark_failed(job: Job, document: String) -> Result<(), JobError> {
    let failure = job.failure().ok_or("this is no failure job")?;
    job.put("imports", &document, &failure.error, Expiry::Never);
    Ok(())
}

async fn summarize(job: Job, archive: String) -> Result<String, JobError> {
    let counts = job.batch().ok_or("this is no finishing job")?.counts;
    Ok(format!("{archive}: {} of {} parts failed", counts.failed, counts.total))
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let client = Client::from_env()?;
    let import = start_import(&client, "2026.zip", &["a.txt", "b.txt.gz", "c.exe"]).await?;
    let handlers = [
        parse().handle(parse_document),
        parse_failed().handle(mark_failed),
        import_done().handle(summarize),
    ];
    let worker = client.worker_for_kinds(handlers);
    let control = worker.control();
    let summary = async {
        let summary = import.job().wait(MINUTE).await;
        control.stop();
        summary
    };
    let ((), summary) = tokio::try_join!(worker.run(), summary)?;
    println!("{summary}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use queen_client::testing::{self, Recording};
    use queen_client::{BatchCounts, BatchReason};

    use super::*;

    #[tokio::test]
    async fn an_import_is_one_sealed_batch() -> Result<(), Error> {
        let recording = Recording::default();
        start_import(&recording.client()?, "2026.zip", &["a.txt", "b.txt"]).await?;
        let batch = recording.batches().remove(0);
        assert!(batch.is_sealed);
        assert_eq!(batch.parts.iter().map(|it| &it.id).collect::<Vec<_>>(), ["a.txt", "b.txt"]);
        Ok(())
    }

    #[tokio::test]
    async fn a_compressed_document_adds_its_content() -> Result<(), Error> {
        let job = testing::part_of(parse().job(&"b.txt.gz".to_owned()), 1)?;
        assert_eq!(parse_document(job.clone(), job.data()?).await, Ok(()));
        assert_eq!(testing::take_writes(&job)?.parts[0].payload, "b.txt");
        Ok(())
    }

    #[tokio::test]
    async fn a_failed_document_is_marked() -> Result<(), Error> {
        let job = testing::failure_job(parse().job(&"c.exe".to_owned()), "unknown format")?;
        assert_eq!(mark_failed(job.clone(), job.data()?).await, Ok(()));
        assert_eq!(testing::take_writes(&job)?.keys[0]["value"], "unknown format");
        Ok(())
    }

    #[tokio::test]
    async fn the_summary_has_the_counts() -> Result<(), Error> {
        let counts = BatchCounts { total: 4, completed: 3, failed: 1, ..BatchCounts::default() };
        let finishing = import_done().job(&"2026.zip".to_owned());
        let job = testing::finishing_job(finishing, BatchReason::Done, counts)?;
        let summary = summarize(job.clone(), job.data()?).await;
        assert_eq!(summary.as_deref(), Ok("2026.zip: 1 of 4 parts failed"));
        Ok(())
    }
}
