//! Kinds of job, with the code of their section in the README. The conformance suite has the rules
//! that all libraries share.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use queen_client::testing::{self, Recording};
use queen_client::{
    CancelCause, Client, ClientOptions, Error, ErrorKind, Expiry, Job, JobError, JobKind, JobState,
    Push, Transaction, When,
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::sleep;

use super::{PATIENCE, lossy, payloads, soon, stored};
use crate::program::Program;

const HOUR: Duration = Duration::from_hours(1);
const STEP: Duration = Duration::from_millis(20);

#[derive(Serialize, Deserialize)]
struct Mail {
    tenant: String,
    to: String,
}

fn send_mail() -> JobKind<Mail, usize> {
    JobKind::new("mail.send", "mail")
        .key(|mail: &Mail| mail.tenant.clone())
        .validate(|mail| if mail.to.is_empty() { Err("no recipient") } else { Ok(()) })
        .result_ttl(HOUR)
}

fn mail(to: &str) -> Mail {
    Mail { tenant: "acme".to_owned(), to: to.to_owned() }
}

fn start() -> (Program, Client) {
    let node = Program::fresh(&[]);
    let client = Client::new([node.url()]).unwrap();
    (node, client)
}

async fn export(job: Job, pages: u64) -> Result<(), JobError> {
    for page in job.last_checkpoint().await?.unwrap_or(0)..pages {
        job.enqueue(send_mail().job(&mail("ada")));
        job.checkpoint(&(page + 1)).await?;
        job.progress(&json!({"page": page + 1, "of": pages}));
    }
    Ok(())
}

#[tokio::test]
async fn one_worker_serves_the_kinds_of_two_queues() -> Result<(), Error> {
    let (node, client) = start();
    let send = send_mail().handle(async |_job, mail: Mail| Ok(mail.to.len()));
    let exports = JobKind::new("export", "exports");
    let worker = client.worker_for("senders", [send, exports.handle(export)]).concurrency(8);
    let control = worker.control();
    let running = tokio::spawn(worker.run());

    let job = client.enqueue_job(send_mail().job(&mail("ada")).id("welcome-ada")).await?;
    assert_eq!(job.result("senders", Duration::from_mins(1)).await?, 3);
    let again = client.enqueue_job(send_mail().job(&mail("ada")).id("welcome-ada")).await?;
    assert!(again.is_duplicate() && !job.is_duplicate());

    client.enqueue_job(send_mail().job(&mail("bob")).id("reminder-bob").delay(HOUR)).await?;
    let job = client.job(&send_mail(), "reminder-bob").key("acme");
    if job.state("senders").await? == JobState::Scheduled {
        job.cancel().await?;
    }
    assert_eq!((job.cancel().await?, job.state("senders").await?), (None, JobState::Cancelled));

    client.enqueue_job(exports.job(&2)).await?;
    soon(async {
        while control.completed() < 4 {
            sleep(STEP).await;
        }
    })
    .await;
    control.stop();
    soon(running).await.unwrap()?;
    assert_eq!(node.get("/api/v1/resources/queues/mail")["totals"]["total"], 3);
    Ok(())
}

#[tokio::test]
async fn an_invalid_payload_is_refused_fails_in_a_worker_and_is_repaired() -> Result<(), Error> {
    let (node, client) = start();
    let refused = client.enqueue_job(send_mail().job(&mail(""))).await.unwrap_err();
    assert_eq!(refused.message, "invalid payload for mail.send: no recipient");
    let refused = client.commit(Transaction::new().enqueue(send_mail().job(&mail("")))).await;
    assert_eq!(refused.unwrap_err().code.as_deref(), Some("invalid_payload"));

    client.configure("mail", &json!({"retryLimit": 0})).await?;
    let others = json!({"tenant": "globex", "to": ""});
    for (id, data) in [("empty", json!(mail(""))), ("other", others), ("wrong", json!(7))] {
        let message = Push::new("mail", &data).header("kind", "mail.send");
        client.push(message.transaction_id(id)).await?;
    }
    let worker = || {
        let send = send_mail().handle(async |_, mail: Mail| Ok(mail.to.len()));
        soon(client.worker_for("senders", [send]).drain().run())
    };
    worker().await?;

    let letters = client.dead_letters("mail", "senders").error("no recipient");
    let mut listing = letters.filter("data.tenant = 'acme'").iterate();
    while let Some(letter) = listing.next().await? {
        letters.repair(&letter.id, &mail("ada")).await?;
    }
    worker().await?;
    let job = client.job(&send_mail(), "empty");
    assert_eq!(job.state("senders").await?, JobState::Completed);
    assert_eq!(job.result("senders", PATIENCE).await?, 3);
    assert_eq!(letters.delete_all().await?, 1);
    assert_eq!(node.get("/api/v1/dlq?queue=mail")["messages"][0]["transactionId"], "wrong");
    Ok(())
}

#[tokio::test]
async fn a_handler_and_a_producer_are_tested_without_a_broker() -> Result<(), Error> {
    let recording = Recording::default();
    let client = recording.client()?;
    client.enqueue_job(send_mail().job(&mail("ada")).delay(HOUR)).await?;
    let job = &recording.jobs()[0];
    assert_eq!(
        (&*job.kind, job.key.as_deref(), job.delay),
        ("mail.send", Some("acme"), Some(HOUR))
    );

    client.enqueue_job(send_mail().job(&mail("bob")).id("now")).await?;
    client.commit(Transaction::new().enqueue(send_mail().job(&mail("eve")).id("with"))).await?;
    let jobs = recording.jobs();
    assert_eq!([&jobs[1].id, &jobs[2].id], ["now", "with"]);
    assert_eq!((jobs.len(), &jobs[2].payload), (3, &json!(mail("eve"))));

    let job = testing::job_of(JobKind::<u64>::new("export", "exports").job(&3), 2)?;
    job.checkpoint(&1).await?;
    assert_eq!(export(job.clone(), 3).await, Ok(()));
    let writes = testing::take_writes(&job)?;
    assert_eq!((writes.jobs.len(), writes.checkpoint), (2, Some(json!(3))));
    assert_eq!(writes.progress, Some(json!({"page": 3, "of": 3})));
    assert_eq!(job.checkpoint(&"x".repeat(65_535)).await.unwrap_err().kind, ErrorKind::Invalid);
    Ok(())
}

#[tokio::test]
async fn concurrent_jobs_share_their_requests_and_keep_their_order() {
    let node = Program::fresh(&[]);
    let (client, routes) = lossy(&node, ClientOptions::default(), 1);
    let kind = JobKind::<u64>::new("count", "q").partition(|_| "p".to_owned());
    let jobs = (0..300).map(|n| client.enqueue_job(kind.job(&n)));
    try_join_all(jobs).await.unwrap();
    assert_eq!(payloads(&node, "q"), json!((0..300).collect::<Vec<_>>()));
    let routes = routes.lock().unwrap();
    assert_eq!(routes[..2], ["jobs/enqueue"; 2]);
    assert!(routes.len() < 30, "{routes:?}");
}

#[tokio::test]
async fn a_job_enqueues_with_the_separator_of_the_target_queue() -> Result<(), Error> {
    let (node, client) = start();
    client.configure("mail", &json!({})).await?;
    node.ask("PUT", "/api/v1/limits/mail", r#"{"perKey":{"separator":"::"}}"#);
    client.push(Push::new("q", &1)).await?;
    let handler = async |job: Job| {
        let kind = send_mail().partition(|mail| mail.to.clone());
        job.enqueue(kind.job(&mail("ada")));
        job.enqueue(kind.job(&mail("bob")).delay(HOUR));
        Ok(())
    };
    soon(client.worker("q", "g", handler).drain().run()).await?;
    assert_eq!(stored(&node, "mail")[0]["partition"], "acme::ada");
    let timer = &node.get("/api/v1/timers/mail")["rows"][0];
    assert!(timer["timerKey"].as_str().unwrap().starts_with("acme::bob/"), "{timer}");
    Ok(())
}

#[tokio::test]
async fn a_unique_kind_names_its_group() -> Result<(), Error> {
    let (_node, client) = start();
    let index = JobKind::<Mail, usize>::new("index", "search")
        .group("indexers")
        .unique(|mail| mail.tenant.clone())
        .result_ttl(HOUR);
    let first = client.enqueue_job(index.job(&mail("ada"))).await?;
    let second = client.enqueue_job(index.job(&mail("grace"))).await?;
    tokio::spawn(client.worker_for_kinds([index.handle(async |_, mail| Ok(mail.to.len()))]).run());
    assert_eq!(second.wait(Duration::from_mins(1)).await?, 5);
    assert_eq!(first.status().await?.state, JobState::Replaced);
    Ok(())
}

#[tokio::test]
async fn a_commit_keeps_the_last_of_its_jobs_with_one_name() -> Result<(), Error> {
    let (node, client) = start();
    let index = JobKind::<u64>::new("index", "search").debounce(HOUR, |_| "doc".to_owned());
    let edits = (0..3).fold(Transaction::new(), |writes, edit| writes.enqueue(index.job(&edit)));
    let mut states = Vec::new();
    for job in client.commit_jobs(edits).await? {
        states.push(job.state("g").await?);
    }
    assert_eq!(states, [JobState::Replaced, JobState::Replaced, JobState::Scheduled]);
    assert_eq!(node.get("/api/v1/timers/search")["rows"].as_array().unwrap().len(), 1);
    Ok(())
}

#[tokio::test]
async fn thousands_of_waits_share_their_reads() -> Result<(), Error> {
    let (_node, client) = start();
    let echo = JobKind::<u64, u64>::new("echo", "q").group("g").result_ttl(HOUR);
    let jobs = try_join_all((0..1500).map(|n| client.enqueue_job(echo.job(&n)))).await?;
    let early = jobs[0].wait(Duration::ZERO).await.unwrap_err();
    assert_eq!(early.kind, ErrorKind::NoResult);
    tokio::spawn(client.worker_for_kinds([echo.handle(async |_, n| Ok(n))]).concurrency(64).run());
    let results = try_join_all(jobs.iter().rev().map(|job| job.wait(PATIENCE))).await?;
    assert!(results.into_iter().rev().eq(0..1500));
    Ok(())
}

#[tokio::test]
async fn a_debounced_job_runs_while_its_edits_continue() -> Result<(), Error> {
    let (node, client) = start();
    let index = JobKind::<u64>::new("index", "search").debounce(HOUR, |_| "doc".to_owned());
    for edit in 0..3 {
        client.enqueue_job(index.job(&edit)).await?;
    }
    assert_eq!(node.get("/api/v1/timers/search")["rows"].as_array().unwrap().len(), 1);

    let when = When::Debounced { delay: HOUR, max_wait: Duration::from_millis(300) };
    soon(async {
        while stored(&node, "edits").is_empty() {
            client.debounce("doc", &when, Push::new("edits", &1)).await.unwrap();
            sleep(STEP).await;
        }
    })
    .await;
    Ok(())
}

#[tokio::test]
async fn a_recurring_job_runs_early_and_keeps_its_schedule() -> Result<(), Error> {
    let (node, client) = start();
    let nightly = When::Cron { cron: "0 3 1 1 *".into(), timezone: "UTC".into() };
    let key = client.schedule_job("digest", &nightly, send_mail().job(&mail("ada"))).await?;
    assert!(key.starts_with("acme/spread-") && key.ends_with("/digest"), "{key}");
    let id = client.timers().run("mail", &key).await?;

    let send = send_mail().handle(async |_, mail: Mail| Ok(mail.to.len()));
    tokio::spawn(client.worker_for("senders", [send]).run());
    let job = client.job(&send_mail(), &id.unwrap());
    assert_eq!(job.result("senders", PATIENCE).await?, 3);
    assert_eq!(job.state("sendres").await?, JobState::Unknown);
    assert_eq!(node.get(&format!("/api/v1/timers/mail/{key}"))["cron"], "0 3 1 1 *");
    assert_eq!(client.timers().run("mail", "absent").await?, None);
    Ok(())
}

#[tokio::test]
async fn a_worker_refuses_what_it_cannot_obey_and_takes_jobs_without_a_kind() {
    let (_node, client) = start();
    let send = || send_mail().handle(async |_, _| Ok(0));
    for worker in [
        client.worker_for("g", []),
        client.worker_for_kinds([send()]),
        client.worker_for_kinds(
            ["a", "b"].map(|it| JobKind::<u8>::new(it, "q").group(it).handle(async |_, _| Ok(()))),
        ),
        client.worker_for("g", [send(), send()]),
        client.worker_for("g", [send()]).skip("mail.send"),
        client.worker_for("g", [send()]).result_ttl(HOUR),
    ] {
        assert_eq!(worker.run().await.unwrap_err().kind, ErrorKind::Invalid);
    }
    client.push(Push::new("mail", &1)).await.unwrap();
    let worker = client.worker_for("g", [send()]).without_kind(async |_: Job| Ok(())).drain();
    let control = worker.control();
    soon(worker.run()).await.unwrap();
    assert_eq!(control.completed(), 1);

    let batch = async |jobs: Vec<Job>| {
        assert_eq!(jobs[0].checkpoint(&1).await.unwrap_err().kind, ErrorKind::Invalid);
        Err(JobError::Fault("refused".to_owned()))
    };
    let ended = soon(client.batch_worker("mail", "h", batch).run()).await;
    assert!(ended.unwrap_err().message.starts_with("refused"));
}

#[tokio::test]
async fn a_job_that_ignores_a_failed_checkpoint_fails() -> Result<(), Error> {
    let (node, client) = start();
    client.configure("q", &json!({"retryLimit": 0})).await?;
    client.push(Push::new("q", &1)).await?;
    let handler = async |job: Job| {
        job.push(Push::new("out", &1));
        job.with_ack(|writes| writes.require("shop", "absent", 7));
        assert!(job.checkpoint(&1).await.is_err() && job.checkpoint(&2).await.is_err());
        job.put("shop", "done", &true, Expiry::Never);
        Ok(())
    };
    soon(client.worker("q", "g", handler).drain().run()).await?;
    let letters = client.dead_letters("q", "g").list(0).await?;
    assert_eq!(letters[0].error_message, "a checkpoint of this attempt was not committed");
    assert_eq!(payloads(&node, "out"), json!([]));
    Ok(())
}

#[tokio::test]
async fn progress_is_written_once_a_second_and_a_stop_is_told_from_a_cancel() {
    let node = Program::fresh(&[]);
    let (client, routes) = lossy(&node, ClientOptions::default(), 0);
    client.push(Push::new("q", &1).transaction_id("long")).await.unwrap();
    let (cause, calls) = (Arc::new(Mutex::new(None)), Arc::new(AtomicUsize::new(0)));
    let shared = (Arc::clone(&cause), Arc::clone(&calls));
    let handler = move |job: Job| {
        let (cause, calls) = shared.clone();
        async move {
            while tokio::time::timeout(STEP, job.cancelled()).await.is_err() {
                job.progress(&calls.fetch_add(1, SeqCst));
            }
            *cause.lock().unwrap() = job.cancel_cause();
            Ok(())
        }
    };
    let shown = async || {
        let jobs = client.find_job("q", None, "long").await.unwrap();
        let progress = jobs[0].groups.first()?.progress.as_ref()?;
        progress.value.get().parse::<usize>().ok()
    };
    let has_advanced = async {
        while shown().await < Some(20) {
            sleep(STEP).await;
        }
    };
    let began = Instant::now();
    let worker = client.worker("q", "g", handler).stop_timeout(Duration::ZERO);
    soon(worker.run_until(has_advanced)).await.unwrap();
    let writes = routes.lock().unwrap().iter().filter(|it| *it == "transaction").count();
    assert!(writes as u64 <= began.elapsed().as_secs() + 1, "{writes}");
    assert_eq!(*cause.lock().unwrap(), Some(CancelCause::Stopped));
}
