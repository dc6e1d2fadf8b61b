//! The requests for batches and for the options of their kinds, without a broker.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::{Value, json};

use super::producer::{BYTES_MAX, PARTS_MAX};
use crate::testing::{self, Recording};
use crate::{
    Attempt, BatchCounts, BatchReason, BatchState, BoxFuture, Client, ClientOptions, Error,
    ErrorKind, JobKind, Middleware, NewBatch, NewJob, Priority, Push, Transport, lock,
};

const HOUR: Duration = Duration::from_hours(1);

fn kind(name: &str) -> JobKind<Value> {
    JobKind::new(name, "imports").group("importers")
}

fn finishing() -> NewJob {
    kind("done").key(|_| "acme".to_owned()).job(&json!("archive")).id("import")
}

fn part(n: usize) -> NewJob {
    kind("parse").job(&json!(n)).id(n.to_string())
}

/// A recording that also keeps the requests which add to a batch, and can replace a response.
#[derive(Clone, Default)]
struct Spy {
    recording: Recording,
    bodies: Arc<Mutex<Vec<Value>>>,
    next_response: Arc<Mutex<Option<Result<Value, Error>>>>,
}

impl Spy {
    fn client(&self, options: ClientOptions) -> Client {
        Client::with_transport(["http://spy"], options, self.clone()).unwrap()
    }

    fn sent(&self, pointer: &str) -> Vec<Value> {
        let field = |body: &Value| body.pointer(pointer).cloned().unwrap_or_default();
        lock(&self.bodies).iter().map(field).collect()
    }

    fn part_counts(&self) -> Vec<usize> {
        self.sent("/batch/parts").iter().map(|it| it.as_array().unwrap().len()).collect()
    }
}

impl Transport for Spy {
    fn send<'a>(&'a self, attempt: Attempt<'a>) -> BoxFuture<'a, Result<Vec<u8>, Error>> {
        if attempt.request.path.last().is_some_and(|it| it == "batch") {
            let body = serde_json::from_slice(attempt.request.body.as_ref().unwrap()).unwrap();
            lock(&self.bodies).push(body);
            if let Some(response) = lock(&self.next_response).take() {
                return Box::pin(async { response.map(|it| it.to_string().into_bytes()) });
            }
        }
        self.recording.send(attempt)
    }
}

fn spied() -> (Spy, Client) {
    let spy = Spy::default();
    let client = spy.client(ClientOptions::default());
    (spy, client)
}

#[track_caller]
fn assert_invalid<T>(result: Result<T, Error>, text: &str) {
    let error = result.err().expect("it was accepted");
    assert!(error.kind == ErrorKind::Invalid && error.message.contains(text), "{error:?}");
}

#[tokio::test]
async fn parts_are_sent_in_bounded_requests_and_the_last_one_seals() -> Result<(), Error> {
    let (spy, client) = spied();
    let mut batch = client.open_batch(NewBatch::new(finishing()).deadline(HOUR)).await?;
    for n in 0..=PARTS_MAX {
        batch.enqueue(part(n)).await?;
    }
    for id in ["large", "larger"] {
        batch.enqueue(kind("parse").job(&json!("x".repeat(BYTES_MAX / 2))).id(id)).await?;
    }
    let batch = batch.seal().await?;

    assert_eq!(spy.part_counts(), [0, PARTS_MAX, 2, 1]);
    assert_eq!(spy.sent("/batch/seal"), [false, false, false, true]);
    let has = |pointer| spy.sent(pointer).iter().map(Value::is_string).collect::<Vec<_>>();
    assert_eq!(has("/idempotencyKey"), [false, false, false, true]);
    assert_eq!(has("/batch/messageId"), [false, true, true, true]);
    let first = json!({"queue": "imports", "kind": "parse", "payload": 0, "transactionId": "0",
        "consumerGroup": "importers"});
    assert_eq!(spy.sent("/batch/parts/0")[1], first);
    assert_eq!(spy.recording.batches()[0].deadline, Some(HOUR));
    assert_eq!((batch.is_duplicate(), batch.counts().await?.pending), (false, 503));
    Ok(())
}

#[tokio::test]
async fn a_producer_runs_again_until_it_has_sealed() -> Result<(), Error> {
    let (spy, client) = spied();
    for (seals, is_duplicate) in [(false, false), (true, false), (true, true)] {
        let mut batch = client.open_batch(finishing()).await?;
        assert_eq!(batch.is_duplicate(), is_duplicate);
        for n in 0..=PARTS_MAX {
            batch.enqueue(part(n)).await?;
        }
        if seals {
            assert_eq!(batch.seal().await?.is_duplicate(), is_duplicate);
        }
        assert_eq!(spy.recording.batches()[0].is_sealed, seals);
    }
    assert_eq!(spy.part_counts(), [0, PARTS_MAX, 0, PARTS_MAX, 1, 0]);
    assert_eq!(spy.recording.batches()[0].parts.len(), PARTS_MAX + 1);
    Ok(())
}

#[tokio::test]
async fn a_refused_request_keeps_its_parts() -> Result<(), Error> {
    let (spy, client) = spied();
    let mut batch = client.open_batch(finishing()).await?;
    for n in 0..PARTS_MAX {
        batch.enqueue(part(n)).await?;
    }
    let full = Error::from_status(429, Some("backlog_full".to_owned()), true, "full");
    *lock(&spy.next_response) = Some(Err(full));
    assert_eq!(batch.enqueue(part(PARTS_MAX)).await.unwrap_err().kind, ErrorKind::Full);
    batch.enqueue(part(PARTS_MAX)).await?;
    assert_eq!(batch.seal().await?.counts().await?.total, 501);
    Ok(())
}

#[tokio::test]
async fn a_later_duplicate_is_an_error_unless_another_producer_has_sealed() -> Result<(), Error> {
    let (spy, client) = spied();
    let (mut batches, handle) = (Vec::new(), client.batch_of(&kind("done"), "import").key("acme"));
    for _ in 0..4 {
        let mut batch = client.open_batch(finishing()).await?;
        batch.enqueue(part(1)).await?;
        batches.push(batch);
    }
    assert!(!batches.remove(0).seal().await?.is_duplicate());
    assert!(batches.remove(0).seal().await?.is_duplicate());

    let cancelled = handle.cancel().await?;
    assert_eq!(cancelled.reason, Some(BatchReason::Cancelled));
    assert_eq!(cancelled.counts, BatchCounts { total: 1, cancelled: 1, ..BatchCounts::default() });
    let error = batches.remove(0).seal().await.unwrap_err();
    assert_eq!(error.message, "the batch \"import\" has ended: it was cancelled");

    let erased = json!({"status": "duplicate", "partition": "p", "batch": null});
    *lock(&spy.next_response) = Some(Ok(erased));
    let error = batches.remove(0).seal().await.unwrap_err();
    assert_eq!((error.kind, error.code.as_deref()), (ErrorKind::Conflict, Some("batch_ended")));
    Ok(())
}

#[tokio::test]
async fn a_handle_needs_the_key_of_its_batch() -> Result<(), Error> {
    let client = Recording::default().client()?;
    let mut batch = client.open_batch(finishing()).await?;
    assert_eq!(batch.handle().status().await?.state, BatchState::Open);
    batch.enqueue(part(1)).await?;
    batch.seal().await?;
    let batch = client.batch_of(&kind("done"), "import");
    assert_eq!(batch.counts().await.unwrap_err().code.as_deref(), Some("batch_not_found"));
    let batch = batch.key("acme");
    assert_eq!(batch.status().await?.state, BatchState::Sealed);
    assert_eq!((batch.dead_letters().await?.len(), batch.replay().await?), (0, 0));
    Ok(())
}

#[tokio::test]
async fn what_cannot_be_in_a_batch_is_refused_at_its_call() -> Result<(), Error> {
    let (spy, client) = spied();
    assert_invalid(client.open_batch(kind("done").job(&json!(1))).await, "needs an ID");
    assert_invalid(client.open_batch(finishing().delay(HOUR)).await, "cannot be delayed");
    let mut batch = client.open_batch(finishing()).await?;
    let refused = [
        (kind("parse").job(&json!(1)), "needs an ID"),
        (part(1).delay(HOUR), "cannot be delayed"),
        (kind("parse").unique(|_| "u".to_owned()).job(&json!(1)).id("1"), "unique"),
        (JobKind::new("parse", "imports").job(&json!(1)).id("1"), "needs a group"),
        (kind("parse").validate(|_| Err("empty")).job(&json!(1)).id("1"), "invalid payload"),
    ];
    for (part, text) in refused {
        assert_invalid(batch.enqueue(part).await, text);
    }
    batch.seal().await?;
    assert_eq!(spy.part_counts(), [0, 0]);
    assert_invalid(testing::job_of(part(1), 1)?.add_part(part(2)), "no part of a batch");
    Ok(())
}

#[tokio::test]
async fn middleware_prepares_the_finishing_job_and_each_part() -> Result<(), Error> {
    struct Audit;
    impl Middleware for Audit {
        fn prepare(&self, message: Push) -> Result<Push, Error> {
            Ok(message.header("service", "shop"))
        }
    }
    let spy = Spy::default();
    let client = spy.client(ClientOptions::default().middleware(Audit));
    let mut batch = client.open_batch(finishing()).await?;
    batch.enqueue(part(1)).await?;
    batch.seal().await?;
    assert_eq!(spy.sent("/headers/service"), ["shop", "shop"]);
    assert_eq!(spy.sent("/batch/parts/0/headers/service")[1], "shop");
    Ok(())
}

#[test]
fn each_commit_of_a_handler_has_the_parts_since_the_last() -> Result<(), Error> {
    let job = testing::part_of(part(0), 1)?;
    let committed = || {
        let batches = testing::take_writes(&job).unwrap().batches.into_iter();
        batches.map(|it| (it.job.id, it.parts.len(), it.is_sealed)).collect::<Vec<_>>()
    };
    let (batch, other) = (job.open_batch(finishing())?, job.open_batch(finishing().id("other"))?);
    batch.enqueue(part(1))?;
    other.seal();
    batch.enqueue(part(2))?;
    assert_eq!(committed(), [("import".to_owned(), 2, false), ("other".to_owned(), 0, true)]);
    assert_eq!(committed(), []);
    batch.enqueue(part(3))?;
    batch.seal();
    assert_eq!(committed(), [("import".to_owned(), 1, true)]);

    job.add_part(part(4))?;
    job.enqueue(part(5));
    let writes = testing::take_writes(&job)?;
    assert_eq!((writes.parts.len(), writes.jobs.len()), (1, 1));
    assert_eq!([&writes.parts[0].id, &writes.jobs[0].id], ["4", "5"]);
    Ok(())
}

#[tokio::test]
async fn a_kind_sends_its_options_or_is_refused() -> Result<(), Error> {
    let recording = Recording::default();
    let (client, failed) = (recording.client()?, kind("failed"));
    let bare = || JobKind::<Value>::new("parse", "imports");
    let refused = [
        (bare().expiry(HOUR), "an expiry needs a group"),
        (bare().on_failure(&bare()), "a failure job needs a group"),
        (bare().group("others").on_failure(&failed), "must have the queue and the group"),
        (JobKind::new("parse", "mail").group("importers").on_failure(&failed), "must have"),
        (bare().priority(Priority::High).partition(|_| "p".to_owned()), "remove its priority"),
    ];
    for (kind, text) in refused {
        assert_invalid(client.enqueue_job(kind.job(&json!(1))).await, text);
    }
    let parse = bare().on_failure(&failed).expiry(HOUR).priority(Priority::Low).group("importers");
    client.enqueue_job(parse.job(&json!(1))).await?;
    let jobs = recording.jobs().into_iter().map(|it| (it.on_failure, it.expiry, it.priority));
    assert_eq!(jobs.collect::<Vec<_>>(), [(Some("failed".to_owned()), Some(HOUR), Priority::Low)]);

    let job = testing::failure_job_after_expiry(parse.job(&json!(1)).id("7"))?;
    let failure = job.failure().unwrap();
    assert_eq!((&*failure.kind, &*failure.error, failure.is_expired), ("parse", "expired", true));
    assert!(!job.message().to_string().contains("spread-"));
    assert!(job.message().to_string().starts_with("message 7 (kind failed"));
    assert_invalid(testing::failure_job(part(1), "boom"), "has no `on_failure`");
    Ok(())
}
