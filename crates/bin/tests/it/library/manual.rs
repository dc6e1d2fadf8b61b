//! The code of the library's README.

use std::time::Duration;

use opentelemetry::trace::{FutureExt, TraceContextExt, Tracer};
use opentelemetry::{Context, global};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::SdkTracerProvider;
use queen_client::{
    BoxFuture, Client, ClientOptions, Error, Expiry, Job, JobError, Middleware, Push, Request,
    Transaction, When, testing,
};
use serde_json::json;
use tracing::Instrument;

use crate::program::Program;

const HOUR: Duration = Duration::from_hours(1);

#[test]
fn the_readme_quotes_only_tested_code() {
    let squeezed = |text: &str| text.split_whitespace().collect::<String>();
    let sources = [
        include_str!("manual.rs"),
        include_str!("kinds.rs"),
        include_str!("process.rs"),
        include_str!("../../../../client/examples/orders.rs"),
    ];
    let sources = squeezed(&sources.concat());
    let blocks: Vec<_> =
        include_str!("../../../../client/README.md").split("```rust\n").skip(1).collect();
    assert!(!blocks.is_empty());
    for block in blocks.iter().filter_map(|rest| rest.split("```").next()) {
        assert!(sources.contains(&squeezed(block)), "{block}");
    }
}

#[tokio::test]
async fn messages_are_filtered_committed_and_replayed() -> Result<(), Error> {
    let (node, dir) = (Program::fresh(&[]), tempfile::tempdir().unwrap());
    let (urls, path) = ([node.url()], dir.path().join("token"));
    std::fs::write(&path, "token\n").unwrap();
    let token = move || std::future::ready(std::fs::read_to_string(&path));
    let client = Client::with_options(urls, ClientOptions::default().token(token))?;
    client.configure("orders", &json!({"preset": "recommended"})).await?;

    let order = Push::new("orders", &120).partition("customer-42").header("type", "sale");
    let pushed = client.push(order.transaction_id("order-1")).await?;
    assert_eq!((pushed.offset, pushed.is_duplicate), (0, false));
    assert!(
        client
            .push(Push::new("orders", &1).partition("customer-42").transaction_id("order-1"))
            .await?
            .is_duplicate
    );
    client.push(Push::new("orders", &7).header("type", "refund")).await?;
    client.push(Push::new("orders", &0).header("type", "sale")).await?;

    let invoice = async |job: Job| {
        let amount: i64 = job.data()?;
        if amount == 0 {
            return Err(JobError::DeadLetter("no amount".into()));
        }
        job.push(Push::new("invoices", &amount).partition(job.partition()));
        job.incr("shop", "revenue", amount, Expiry::Never);
        Ok(())
    };
    let worker = client.worker("orders", "billing", invoice).filter("headers.type = 'sale'");

    let job = testing::job(Push::new("orders", &120).partition("customer-42"), 1)?;
    assert_eq!(invoice(job.clone()).await, Ok(()));
    assert_eq!(testing::take_writes(&job)?.pushes[0].data::<i64>()?, 120);

    worker.drain().run().await?;
    assert_eq!(client.kv("shop").get::<i64>("revenue").await?.unwrap().value, 120);
    let invoices =
        client.request(&Request::new("GET", &["messages"]).with("queue", "invoices")).await?;
    assert_eq!(invoices["total"], 1);

    let letters = client.dead_letters("orders", "billing");
    let mut listing = letters.iterate();
    while let Some(letter) = listing.next().await? {
        tracing::info!("{}: {}", letter.transaction_id, letter.error_message);
    }
    letters.replay_all().await?;
    client.worker("orders", "billing", invoice).drain().run().await?;
    assert_eq!(letters.list(0).await?[0].error_message, "no amount");
    assert_eq!((letters.replay_all().await?, letters.list(0).await?.len()), (1, 0));
    Ok(())
}

#[tokio::test]
async fn keys_locks_and_timers_work() -> Result<(), Error> {
    let node = Program::fresh(&[]);
    let client = Client::new([node.url()])?;
    let carts = client.kv("carts");
    let first = carts.put("customer-42", &["tea"], Expiry::After(HOUR)).await?;
    let second = carts.put_if("customer-42", first.version, &["milk"], Expiry::Never).await?;
    assert!(
        second.applied
            && !carts.put_if("customer-42", first.version, &1, Expiry::Never).await?.applied
    );
    assert!(carts.delete("customer-42").await?.applied);
    assert_eq!(carts.get::<u8>("customer-42").await?, None);

    if let Some(mut lock) = client.locks().acquire("report", HOUR).await? {
        lock.keep_renewed()?;
        let write = Transaction::new().guard(&lock).put("shop", "report", &"done", Expiry::Never);
        client.commit(write).await?;
        lock.release().await?;
    }
    assert_eq!(client.kv("shop").get::<String>("report").await?.unwrap().value, "done");
    let mut lock = client.locks().acquire("report", HOUR).await?.unwrap();
    let (stale, token) = (Transaction::new().guard(&lock), lock.token());
    assert!(lock.renew().await? && lock.token() > token);
    let error = client.commit(stale.delete("shop", "report")).await.unwrap_err();
    assert_eq!(error.code.as_deref(), Some("kv_precondition"));

    client.timers().schedule("order-17", &When::After(HOUR), Push::new("reminders", &17)).await?;
    let yearly = When::Cron { cron: "@yearly".into(), timezone: "UTC".into() };
    client.timers().schedule("year", &yearly, Push::new("reminders", "text")).await?;
    for (key, was_pending) in [("order-17", true), ("year", true), ("year", false)] {
        assert_eq!(client.timers().cancel("reminders", key).await?, was_pending);
    }
    Ok(())
}

#[tokio::test]
async fn a_trace_continues_in_the_handler() -> Result<(), Error> {
    let node = Program::fresh(&[]);
    let client = Client::new([node.url()])?;
    global::set_text_map_propagator(TraceContextPropagator::new());
    global::set_tracer_provider(SdkTracerProvider::builder().build());
    let context = Context::current_with_span(global::tracer("shop").start("checkout"));
    let producer = context.span().span_context().clone();
    async { client.push(Push::new("q", &1)).await }.with_context(context).await?;
    let (sender, spans) = std::sync::mpsc::channel();
    let handler = move |_: Job| {
        sender.send(Context::current().span().span_context().clone()).unwrap();
        std::future::ready(Ok(()))
    };
    client.worker("q", "g", handler).drain().run().await?;
    let consumer = spans.try_recv().unwrap();
    assert!(producer.is_valid() && consumer.span_id() != producer.span_id());
    assert_eq!(consumer.trace_id(), producer.trace_id());
    Ok(())
}

struct Audit;

impl Middleware for Audit {
    fn prepare(&self, message: Push) -> Result<Push, Error> {
        Ok(message.header("service", "shop"))
    }

    fn handle<'a>(
        &'a self,
        job: &'a Job,
        next: BoxFuture<'a, Result<(), JobError>>,
    ) -> BoxFuture<'a, Result<(), JobError>> {
        Box::pin(next.instrument(tracing::info_span!("job", partition = job.partition())))
    }
}

#[tokio::test]
async fn results_and_delayed_pushes_work() -> Result<(), Error> {
    let node = Program::fresh(&[]);
    let client = Client::with_options([node.url()], ClientOptions::default().middleware(Audit))?;
    let double = async |job: Job| {
        job.set_result(&(job.data::<u64>()? * 2));
        Ok(())
    };
    let worker = client.worker("sums", "math", double).result_ttl(HOUR);
    tokio::spawn(worker.run());
    let pushed = client.push(Push::new("sums", &21).spread()).await?;
    let doubled: u64 = client.result_of(&pushed, "math", Duration::from_mins(1)).await?;
    assert_eq!(doubled, 42);

    let key = client.push_later(&When::After(HOUR), Push::new("reminders", &17)).await?;
    client.debounce("reindex", &When::After(HOUR), Push::new("search", &17)).await?;
    assert!(client.timers().cancel("reminders", &key).await?);
    Ok(())
}
