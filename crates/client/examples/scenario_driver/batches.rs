//! The commands for batches of jobs, and what a handler does with them.

use std::time::Duration;

use queen_client::{BatchCounts, Error, ErrorKind, FinishedBatch, Job, NewBatch, NewJob};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::Driver;
use crate::commands::Command;

const FINISHING_KIND: &str = "mail.done";

#[derive(Deserialize)]
pub(crate) struct Part {
    id: Option<String>,
    data: Value,
}

/// The batch that a handler opens.
#[derive(Deserialize)]
pub(crate) struct Opening {
    id: String,
    data: Value,
    parts: Vec<Part>,
    #[serde(default)]
    checkpoints: bool,
}

impl Part {
    pub(crate) fn job(&self, driver: &Driver, key: &str) -> NewJob<Value> {
        let job = driver.kind("mail.send", key).job(&self.data);
        if let Some(id) = &self.id { job.id(id) } else { job }
    }
}

impl Opening {
    pub(crate) async fn open(&self, driver: &Driver, job: &Job) -> Result<(), Error> {
        let batch = job.open_batch(driver.kind(FINISHING_KIND, "").job(&self.data).id(&self.id))?;
        for (count, part) in (1_u64..).zip(&self.parts) {
            batch.enqueue(part.job(driver, ""))?;
            if self.checkpoints {
                job.checkpoint(&count).await?;
            }
        }
        batch.seal();
        Ok(())
    }
}

pub(crate) async fn call(driver: &Driver, command: &Command) -> Result<Value, Error> {
    let kind = driver.kind(FINISHING_KIND, &command.key);
    let id = command.id.as_deref().unwrap_or("");
    if command.op == "batch" {
        return build(driver, command, NewBatch::new(kind.job(&command.data).id(id))).await;
    }
    let batch = driver.client.batch_of(&kind, id);
    let batch = if command.key.is_empty() { batch } else { batch.key(&command.key) };
    Ok(match &*command.op {
        "batchCancel" => counts(batch.cancel().await?.counts),
        "batchLetters" => {
            let letters = batch.dead_letters().await?.into_iter();
            json!({"ids": letters.map(|it| it.transaction_id).collect::<Value>()})
        }
        "batchReplay" => json!({"count": batch.replay().await?}),
        _ => counts(batch.counts().await?),
    })
}

async fn build(
    driver: &Driver,
    command: &Command,
    mut new: NewBatch<Value>,
) -> Result<Value, Error> {
    if let Some(millis) = command.deadline_ms {
        new = new.deadline(Duration::from_millis(millis));
    }
    let mut batch = driver.client.open_batch(new).await?;
    for part in &command.parts {
        batch.enqueue(part.job(driver, &command.key)).await?;
    }
    if command.abort {
        return Err(Error::new(ErrorKind::Other, "asked to abort"));
    }
    Ok(json!({"duplicate": batch.seal().await?.is_duplicate()}))
}

/// The field `finished` of the event `start`.
pub(crate) fn finished(batch: &FinishedBatch) -> Value {
    let mut fields = counts(batch.counts);
    if let Some(fields) = fields.as_object_mut() {
        fields.insert("reason".into(), format!("{:?}", batch.reason).to_lowercase().into());
    }
    fields
}

fn counts(BatchCounts { total, pending, completed, failed, cancelled }: BatchCounts) -> Value {
    json!({"total": total, "pending": pending, "completed": completed, "failed": failed,
        "cancelled": cancelled})
}
