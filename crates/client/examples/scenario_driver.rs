//! The driver for the scenarios of `cargo xtask test`. `docs/internals/client-libraries.md` describes its protocol.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "its output is the protocol")]

use std::process::ExitCode;
use std::time::{Duration, Instant, SystemTime};

use queen_client::{Client, ClientOptions, Error, ErrorKind, Expiry, Job, JobError, Push};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

type Failure = Box<dyn std::error::Error + Send + Sync>;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Settings {
    urls: Vec<String>,
    queue: String,
    token_file: Option<String>,
    concurrency: Option<u16>,
    prefetch: Option<u16>,
    lease_seconds: Option<u64>,
    batching: Option<bool>,
}

#[derive(Deserialize)]
#[serde(tag = "op", rename_all = "lowercase")]
enum Command {
    Push { queue: Option<String>, partition: String, data: Value },
    Incr { key: String, n: Value },
    Bench { callers: usize, seconds: f64 },
}

fn emit(event: &str, mut fields: Value) {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    if let Some(fields) = fields.as_object_mut() {
        fields.extend([("event".into(), event.into()), ("at".into(), json!(now.as_millis()))]);
    }
    println!("{fields}");
}

fn type_of(error: &Error) -> &'static str {
    eprintln!("{error}");
    match error.kind {
        ErrorKind::Unauthorized => "unauthorized",
        ErrorKind::Forbidden => "forbidden",
        ErrorKind::Invalid => "invalid",
        ErrorKind::Unavailable => "unavailable",
        _ => "other",
    }
}

async fn handle(queue: String, job: Job) -> Result<(), JobError> {
    let data: Value = job.data()?;
    let (n, partition, is_first) = (data.get("n"), job.partition(), job.attempt() == 1);
    emit("start", json!({"n": n, "partition": partition, "attempt": job.attempt()}));
    if let Some(time) = data.get("sleepMs").and_then(Value::as_u64).filter(|_| is_first) {
        drop(tokio::time::timeout(Duration::from_millis(time), job.cancelled()).await);
    }
    let is_cancelled = job.is_cancelled();
    let result = match data.get("do").and_then(Value::as_str) {
        _ if is_cancelled => Err("cancelled".into()),
        Some("fail") if is_first => Err("asked to fail".into()),
        Some("retry") if is_first => Err(JobError::retry(Duration::from_millis(200))),
        Some("dead") => Err(JobError::DeadLetter("asked to die".into())),
        Some("commit") => {
            job.push(Push::new(format!("{queue}-out"), &json!({"n": n})).partition(partition));
            job.incr("scenarios", &format!("{queue}-commits"), 1, Expiry::Never);
            Ok(())
        }
        _ => Ok(()),
    };
    emit("end", json!({"n": n, "partition": partition, "cancelled": is_cancelled}));
    result
}

async fn bench(client: &Client, queue: &str, callers: usize, seconds: f64) -> Result<(), Error> {
    let (began, mut tasks) = (Instant::now(), JoinSet::new());
    for caller in 0..callers {
        let client = client.clone();
        let message = Push::new(queue, &"x".repeat(254)).partition(format!("caller-{caller}"));
        tasks.spawn(async move {
            let mut times = Vec::new();
            while began.elapsed().as_secs_f64() < seconds {
                let sent = Instant::now();
                client.push(message.clone()).await?;
                times.push(sent.elapsed());
            }
            Ok::<_, Error>(times)
        });
    }
    let mut times = tasks.join_all().await.into_iter().collect::<Result<Vec<_>, _>>()?.concat();
    let seconds = began.elapsed().as_secs_f64();
    times.sort_unstable();
    let median = times.get(times.len() / 2).map(|time| time.as_secs_f64() * 1000.0);
    emit("bench", json!({"calls": times.len(), "seconds": seconds, "p50Ms": median}));
    Ok(())
}

/// Carries out the commands on standard input, and waits for their results.
async fn obey(client: Client, default_queue: String) -> Result<(), Failure> {
    let (sender, mut lines) = mpsc::unbounded_channel();
    std::thread::spawn(move || std::io::stdin().lines().all(|line| sender.send(line).is_ok()));
    let mut calls = JoinSet::new();
    while let Some(line) = lines.recv().await {
        match serde_json::from_str(&line?)? {
            Command::Push { queue, partition, data } => {
                let message = Push::new(queue.as_ref().unwrap_or(&default_queue), &data);
                let receipt = client.enqueue(message.partition(partition)).await;
                calls.spawn(async move {
                    let n = data.get("n");
                    match async { receipt?.await }.await {
                        Ok(pushed) => emit("pushed", json!({"n": n, "offset": pushed.offset})),
                        Err(error) => emit("pushFailed", json!({"n": n, "type": type_of(&error)})),
                    }
                });
            }
            Command::Incr { key, n } => {
                let client = client.clone();
                calls.spawn(async move {
                    match client.kv("scenarios").incr(&key, 1, Expiry::Never).await {
                        Ok(_) => emit("incremented", json!({"n": n})),
                        Err(error) => emit("incrFailed", json!({"n": n, "type": type_of(&error)})),
                    }
                });
            }
            Command::Bench { callers, seconds } => {
                bench(&client, &default_queue, callers, seconds).await?;
            }
        }
    }
    calls.join_all().await;
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<ExitCode, Failure> {
    let settings: Settings =
        serde_json::from_str(&std::env::args().nth(1).ok_or("give the settings")?)?;
    let mut options = ClientOptions::default();
    if let Some(path) = settings.token_file {
        options = options.token(move || std::future::ready(std::fs::read_to_string(&path)));
    }
    if settings.batching == Some(false) {
        options = options.batch_size(1);
    }
    let (client, queue) = (Client::with_options(settings.urls, options)?, settings.queue);
    let (running, ended) = oneshot::channel::<()>();
    let commands = obey(client.clone(), queue.clone());
    let commands = tokio::spawn(async move {
        let _running = running;
        commands.await
    });
    if settings.concurrency != Some(0) {
        let worker = client
            .worker(queue.clone(), "workers", move |job| handle(queue.clone(), job))
            .concurrency(settings.concurrency.unwrap_or(1))
            .prefetch(settings.prefetch.unwrap_or(1))
            .lease(Duration::from_secs(settings.lease_seconds.unwrap_or(30)))
            .on_event(|event| eprintln!("{event}"));
        if let Err(error) = worker.run_until(ended).await {
            emit("workerError", json!({"type": type_of(&error)}));
            return Ok(ExitCode::FAILURE);
        }
    }
    commands.await??;
    client.close().await;
    Ok(ExitCode::SUCCESS)
}
