//! The payloads, errors, results and middleware of jobs.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context;
use queen_client::{
    BoxFuture, Client, ClientOptions, Error, ErrorKind, Expiry, Job, JobError, Middleware, Push,
    Pushed, Transaction, When, testing,
};
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::{PATIENCE, lossy, soon, stored};
use crate::program::Program;

const LARGE: u64 = (1 << 60) + 1;

#[tokio::test]
async fn a_payload_that_cannot_be_parsed_fails_only_its_message() {
    let node = Program::fresh(&[]);
    let client = Client::new([node.url()]).unwrap();
    client.configure("q", &json!({"retryLimit": 0})).await.unwrap();
    // The broker refuses deeper nesting than serde_json parses, but accepts the other two that it does not.
    let deep = "[".repeat(120) + &"]".repeat(120);
    for text in [deep, "1e999".to_owned(), r#""\ud800""#.to_owned(), LARGE.to_string()] {
        client.push(Push::new("q", &RawValue::from_string(text).unwrap())).await.unwrap();
    }
    let handler = async |job: Job| {
        let data: Value = job.data()?;
        assert!(data.is_array() || data == LARGE);
        Ok(())
    };
    let worker = client.worker("q", "g", handler).prefetch(4).drain();
    let control = worker.control();
    soon(worker.run()).await.unwrap();
    assert_eq!((control.completed(), control.failed()), (2, 2));
    for letter in client.dead_letters("q", "g").list(0).await.unwrap() {
        assert!(letter.error_message.starts_with("invalid payload"), "{}", letter.error_message);
    }
}

#[tokio::test]
async fn waiting_callers_share_reads_and_get_a_value_or_the_error_with_its_sources() {
    let node = Program::fresh(&[]);
    let (client, routes) = lossy(&node, ClientOptions::default(), 0);
    client.configure("q", &json!({"retryLimit": 0})).await.unwrap();
    let mut ids = Vec::new();
    for data in ["value", "nothing", "error"] {
        ids.push(client.push(Push::new("q", data)).await.unwrap().message_id);
    }
    let all = |limit| {
        let results = ids.iter().map(|id| client.result::<Value>(id, "g", limit));
        futures_util::future::join_all(results.collect::<Vec<_>>())
    };
    let handler = async |job: Job| {
        match job.data()? {
            "value" => job.set_result(&LARGE),
            "error" => Err(std::io::Error::other("disk full")).context("cannot save")?,
            _ => {}
        }
        Ok(())
    };
    let reads = || routes.lock().unwrap().iter().filter(|route| *route == "kv").count();
    for result in all(Duration::ZERO).await {
        assert_eq!(result.unwrap_err().kind, ErrorKind::NoResult);
    }
    assert_eq!(reads(), 1);

    let worker = client.worker("q", "g", handler).result_ttl(Duration::from_hours(1)).drain();
    let (results, ended) = tokio::join!(all(PATIENCE), worker.run());
    ended.unwrap();
    let results = results.into_iter().map(|it| it.map_err(|error| (error.kind, error.message)));
    let failure = (ErrorKind::JobFailed, "cannot save: disk full".to_owned());
    assert_eq!(results.collect::<Vec<_>>(), [Ok(json!(LARGE)), Ok(Value::Null), Err(failure)]);
    // The other libraries read the same key.
    let entry = client.kv("queen-results").get::<Value>(&format!("g/{}", ids[0])).await;
    assert_eq!(entry.unwrap().unwrap().value, json!({"value": LARGE}));
    let mismatch =
        tokio::spawn(async move { client.result::<String>(&ids[0], "g", PATIENCE).await });
    assert_eq!(mismatch.await.unwrap().unwrap_err().kind, ErrorKind::Invalid);
}

/// Records its calls, and adds its name to a header.
struct Layer(&'static str, Arc<Mutex<Vec<String>>>);

impl Layer {
    fn around<'a, T: 'a + Send>(&'a self, call: &str, next: BoxFuture<'a, T>) -> BoxFuture<'a, T> {
        self.1.lock().unwrap().push(format!("{} {call}", self.0));
        Box::pin(async move {
            let result = next.await;
            self.1.lock().unwrap().push(format!("{} end", self.0));
            result
        })
    }
}

impl Middleware for Layer {
    fn prepare(&self, message: Push) -> Result<Push, Error> {
        if message.queue_name() == "refused" {
            return Err(Error::new(ErrorKind::Invalid, "refused by middleware"));
        }
        let layers = message.headers().get("layers").cloned().unwrap_or_default() + self.0;
        let data = message.data::<u8>()? + 1;
        Ok(message.header("layers", layers).payload(&data))
    }

    fn push<'a>(
        &'a self,
        _: &'a Push,
        next: BoxFuture<'a, Result<Pushed, Error>>,
    ) -> BoxFuture<'a, Result<Pushed, Error>> {
        self.around("push", next)
    }

    fn handle<'a>(
        &'a self,
        _: &'a Job,
        next: BoxFuture<'a, Result<(), JobError>>,
    ) -> BoxFuture<'a, Result<(), JobError>> {
        self.around("handle", next)
    }
}

#[tokio::test]
async fn middleware_surrounds_pushes_and_handlers_and_sees_every_message_once() {
    let (node, calls) = (Program::fresh(&[]), Arc::default());
    let layer = |name| Layer(name, Arc::clone(&calls));
    let options = ClientOptions::default().middleware(layer("a")).middleware(layer("b"));
    let client = Client::with_options([node.url()], options).unwrap();
    client.push(Push::new("q", &0)).await.unwrap();
    client.enqueue(Push::new("out", &0)).await.unwrap().await.unwrap();
    client.commit(Transaction::new().push(Push::new("out", &0))).await.unwrap();
    let handler = async |job: Job| {
        job.push(Push::new("out", &0));
        Ok(())
    };
    client.worker("q", "g", handler).drain().run().await.unwrap();
    assert_eq!(
        calls.lock().unwrap().join(", "),
        "a push, b push, b end, a end, a handle, b handle, b end, a end"
    );
    client.push_later(&When::After(Duration::ZERO), Push::new("later", &0)).await.unwrap();
    let later = node.get("/api/v1/pop/queue/later?wait=true&timeout=30000")["messages"][0].clone();
    let messages = [stored(&node, "q"), stored(&node, "out"), vec![later]].concat();
    let seen: Vec<_> =
        messages.iter().map(|it| json!([it["data"], it["headers"]["layers"]])).collect();
    assert_eq!(seen, vec![json!([2, "ab"]); 5]);

    let refused = || Push::new("refused", &0);
    let committed = client.commit(Transaction::new().push(refused())).await;
    for result in [client.push(refused()).await.map(drop), committed] {
        assert_eq!(result.unwrap_err().message, "refused by middleware");
    }
}

#[tokio::test]
async fn a_job_for_a_test_has_its_message_and_shows_its_writes() {
    let job = testing::job(Push::new("q", &7).partition("p").header("h", "v"), 3).unwrap();
    assert_eq!((job.data::<u8>().unwrap(), job.partition(), job.attempt()), (7, "p", 3));
    assert_eq!(job.headers()["h"], "v");
    job.incr("n", "k", 2, Expiry::Never);
    job.with_ack(|it| it.push_later(&When::After(Duration::from_secs(1)), Push::new("t", &1)));
    job.set_result(&"done");
    let writes = testing::take_writes(&job).unwrap();
    assert_eq!(
        json!([writes.keys[0]["delta"], writes.timers[0]["delayMs"], writes.result]),
        json!([2, 1000, "done"])
    );
    job.push(Push::new("", &1));
    assert_eq!(testing::take_writes(&job).unwrap_err().kind, ErrorKind::Invalid);

    assert!(!job.is_cancelled());
    job.control().abort();
    soon(job.cancelled()).await;
}
