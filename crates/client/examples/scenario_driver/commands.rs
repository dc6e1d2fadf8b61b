//! The commands on standard input.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Poll;
use std::time::{Duration, Instant};

use queen_client::{
    Client, DeadLetters, Error, ErrorKind, Expiry, JobHandle, JobKind, JobReport, KeyLimits,
    KeySettings, Priority, Push, Pushed, Share, Transaction, When,
};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::JoinSet;
use tokio::task::coop::unconstrained;
use tokio::time::timeout;

use crate::batches::{self, Part};
use crate::{Driver, Failure, HOUR, NAMESPACE, describe, emit};

/// The results of pushes, by the numbers of their commands.
static PUSHED: Mutex<BTreeMap<i64, Pushed>> = Mutex::new(BTreeMap::new());

/// The handles of jobs, by the numbers of their commands.
static JOBS: Mutex<BTreeMap<i64, Arc<JobHandle<Value>>>> = Mutex::new(BTreeMap::new());

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "they are the fields of the protocol")]
pub(crate) struct Command {
    pub(crate) op: String,
    n: i64,
    queue: Option<String>,
    partition: Option<String>,
    spread: bool,
    pub(crate) id: Option<String>,
    pub(crate) data: Value,
    alone: bool,
    unread: bool,
    withdraw_ms: Option<u64>,
    debounce: Option<String>,
    pub(crate) key: String,
    timers: Option<bool>,
    guarded: bool,
    replay: Option<bool>,
    of: i64,
    ttl_seconds: u64,
    callers: usize,
    seconds: f64,
    partitions: Option<u32>,
    pad_bytes: Option<usize>,
    message_id: Option<String>,
    rate_per_second: Option<f64>,
    max_in_flight: Option<u32>,
    max_backlog: Option<u64>,
    settings: BTreeMap<String, Value>,
    options: Value,
    kind: String,
    delay_ms: Option<u64>,
    error: String,
    name: String,
    unique: Option<String>,
    debounce_ms: Option<u64>,
    max_wait_ms: Option<u64>,
    in_transaction: bool,
    fresh: bool,
    priority: Priority,
    expiry_ms: Option<u64>,
    on_failure: Option<String>,
    pub(crate) parts: Vec<Part>,
    pub(crate) deadline_ms: Option<u64>,
    pub(crate) abort: bool,
}

impl Command {
    fn message(&self, driver: &Driver) -> Push {
        let mut message = Push::new(self.queue.as_ref().unwrap_or(&driver.queue), &self.data);
        if let Some(partition) = &self.partition {
            message = message.partition(partition);
        }
        if let Some(id) = &self.id {
            message = message.transaction_id(id);
        }
        if !self.key.is_empty() {
            message = message.key(&self.key);
        }
        if let Some(count) = self.partitions {
            message = message.partitions(count);
        }
        if let Some(bytes) = self.pad_bytes {
            message = message.payload(&"x".repeat(bytes));
        }
        if self.spread { message.spread() } else { message }
    }

    fn letters<'a>(&'a self, driver: &'a Driver) -> DeadLetters<'a> {
        let letters = driver.client.dead_letters(&driver.queue, &driver.group);
        let letters = if self.fresh { letters.fresh() } else { letters };
        if self.key.is_empty() { letters } else { letters.key(&self.key) }
    }

    fn limits(&self) -> KeyLimits {
        let mut limits = KeyLimits::default();
        if let Some(rate) = self.rate_per_second {
            limits = limits.rate_per_second(rate);
        }
        if let Some(partitions) = self.max_in_flight {
            limits = limits.max_in_flight(partitions);
        }
        if let Some(messages) = self.max_backlog {
            limits = limits.max_backlog(messages);
        }
        limits
    }

    fn key_settings(&self) -> KeySettings {
        self.settings.iter().fold(KeySettings::default(), |settings, (name, value)| {
            let count = value.as_u64().and_then(|it| u32::try_from(it).ok());
            match &**name {
                "group" => settings.group(value.as_str().unwrap_or_default()),
                "separator" => settings.separator(value.as_str()),
                "share" if value == "time" => settings.share(Share::Time),
                "share" => settings.share(Share::Messages),
                "ratePerSecond" => settings.rate_per_second(value.as_f64()),
                "burst" => settings.burst(count),
                "maxInFlight" => settings.max_in_flight(count),
                "maxBacklog" => settings.max_backlog(value.as_u64()),
                _ => settings,
            }
        })
    }

    fn pushed(&self, pushed: Pushed) -> Value {
        let fields = json!({"offset": pushed.offset, "id": pushed.transaction_id,
            "messageId": pushed.message_id, "duplicate": pushed.is_duplicate});
        PUSHED.lock().unwrap_or_else(PoisonError::into_inner).insert(self.n, pushed);
        fields
    }

    fn report(&self, result: Result<Value, Value>) {
        let (event, mut fields) = result.map_or_else(|it| ("failed", it), |it| ("done", it));
        if let Some(fields) = fields.as_object_mut() {
            fields.extend([("op".into(), json!(self.op)), ("n".into(), json!(self.n))]);
        }
        emit(event, fields);
    }
}

/// Returns at the end of the input, with the tasks that wait for buffered pushes.
pub(crate) async fn obey(
    driver: Arc<Driver>,
    mut lines: UnboundedReceiver<std::io::Result<String>>,
) -> Result<JoinSet<()>, Failure> {
    let (mut calls, mut pushes) = (JoinSet::new(), JoinSet::new());
    while let Some(line) = lines.recv().await {
        let (command, driver): (Command, _) = (serde_json::from_str(&line?)?, Arc::clone(&driver));
        if command.op == "bench" {
            bench(&driver.client, &driver.queue, command.callers, command.seconds).await?;
        } else if command.unread {
            drop(driver.client.enqueue(command.message(&driver)).await?);
        } else if command.op == "push" && !command.alone && command.withdraw_ms.is_none() {
            let receipt = driver.client.enqueue(command.message(&driver)).await;
            pushes.spawn(async move {
                let result = async { receipt?.await }.await;
                command.report(result.map(|it| command.pushed(it)).map_err(|it| describe(&it)));
            });
        } else {
            let mut task = Box::pin(async move {
                let limit = command.withdraw_ms.map_or(HOUR, Duration::from_millis);
                command.report(match timeout(limit, call(&driver, &command)).await {
                    Ok(result) => result.map_err(|it| describe(&it)),
                    Err(_) => Err(json!({"type": "withdrawn"})),
                });
            });
            // A call takes its place when it is first polled, and tasks start in any order.
            let first_poll = poll_fn(|context| Poll::Ready(task.as_mut().poll(context)));
            if unconstrained(first_poll).await.is_pending() {
                calls.spawn(task);
            }
        }
    }
    calls.join_all().await;
    Ok(pushes)
}

async fn call(driver: &Arc<Driver>, command: &Command) -> Result<Value, Error> {
    let Driver { client, queue, group, lock } = &**driver;
    let missing = |what: &str| Error::new(ErrorKind::Conflict, what);
    match &*command.op {
        "push" => return Ok(command.pushed(client.push(command.message(driver)).await?)),
        "later" => {
            let (when, message) = (When::After(HOUR), command.message(driver));
            let key = match &command.debounce {
                Some(name) => client.debounce(name, &when, message).await?,
                None => client.push_later(&when, message).await?,
            };
            return Ok(json!({"key": key}));
        }
        "schedule" => {
            client
                .timers()
                .schedule(&command.key, &yearly(), Push::new(queue, &command.data))
                .await?;
        }
        "runTimer" => {
            let message_id = client.timers().run(queue, &command.key).await?;
            return Ok(json!({"status": if message_id.is_some() { "due" } else { "absent" }}));
        }
        "find" => {
            let id = command.id.as_deref().unwrap_or("");
            let jobs = client.find_job(queue, command.partition.as_deref(), id).await?;
            return Ok(json!({"jobs": jobs.into_iter().map(summary).collect::<Value>()}));
        }
        "letters" => {
            return list_letters(command.letters(driver), command.replay == Some(true)).await;
        }
        "replayAll" => {
            return Ok(json!({"count": command.letters(driver).replay_all().await?}));
        }
        "configure" => client.configure(queue, &command.options).await?,
        "cancel" => {
            let [partition, id] =
                [&command.partition, &command.id].map(|it| it.as_deref().unwrap_or(""));
            return Ok(
                json!({"heldBy": client.cancel(queue, partition, id).await?.map(|it| it.held_by)}),
            );
        }
        "result" => {
            let pushed =
                PUSHED.lock().unwrap_or_else(PoisonError::into_inner).get(&command.of).cloned();
            let mut pushed = pushed.ok_or_else(|| missing("no such push"))?;
            pushed.message_id = command.message_id.clone().unwrap_or(pushed.message_id);
            let value: Value = client.result_of(&pushed, group, Duration::from_mins(1)).await?;
            return Ok(json!({"value": value}));
        }
        "incr" => {
            let mut writes = Transaction::new().incr(NAMESPACE, &command.key, 1, Expiry::Never);
            if let Some(lock) = lock.read().await.as_ref().filter(|_| command.guarded) {
                writes = writes.guard(lock);
            }
            client.commit(writes).await?;
        }
        "lock" => {
            let acquired = client.locks().acquire(queue, Duration::from_secs(command.ttl_seconds));
            let mut acquired = acquired.await?.ok_or_else(|| missing("the lock is held"))?;
            if command.withdraw_ms.is_some() {
                return acquired.release().await.map(|()| json!({}));
            }
            acquired.keep_renewed()?;
            *lock.write().await = Some(acquired);
            tokio::spawn(watch_lock(Arc::clone(driver)));
        }
        "unlock" => {
            let held = lock.write().await.take();
            held.ok_or_else(|| missing("no lock"))?.release().await?;
        }
        "enqueue" | "scheduleJob" => return enqueue(driver, command).await,
        "jobState" | "jobResult" | "jobCancel" => return call_for_job(driver, command).await,
        op if op.starts_with("batch") => return batches::call(driver, command).await,
        "repair" => {
            return repair(command.letters(driver).error(&command.error), &command.data).await;
        }
        _ => return call_for_key(driver, command).await,
    }
    Ok(json!({}))
}

fn yearly() -> When {
    When::Cron { cron: "0 0 1 1 *".to_owned(), timezone: "UTC".to_owned() }
}

fn kind_of(driver: &Driver, command: &Command) -> JobKind<Value, Value> {
    let name = if command.kind.is_empty() { "mail.send" } else { &command.kind };
    let mut kind = driver.kind(name, &command.key).priority(command.priority);
    if let Some(name) = &command.on_failure {
        kind = kind.on_failure(&driver.kind(name, ""));
    }
    if let Some(millis) = command.expiry_ms {
        kind = kind.expiry(Duration::from_millis(millis));
    }
    if let Some(partition) = command.partition.clone() {
        kind = kind.partition(move |_| partition.clone());
    }
    if let Some(name) = command.unique.clone() {
        kind = kind.unique(move |_| name.clone());
    }
    if let Some(name) = command.debounce.clone() {
        kind = kind.debounce(command.debounce_ms.map_or(HOUR, Duration::from_millis), move |_| {
            name.clone()
        });
    }
    if let Some(millis) = command.max_wait_ms {
        kind = kind.max_wait(Duration::from_millis(millis));
    }
    kind
}

async fn enqueue(driver: &Driver, command: &Command) -> Result<Value, Error> {
    let (client, mut job) = (&driver.client, kind_of(driver, command).job(&command.data));
    if command.op == "scheduleJob" {
        return Ok(json!({"key": client.schedule_job(&command.name, &yearly(), job).await?}));
    }
    if let Some(id) = &command.id {
        job = job.id(id);
    }
    if let Some(delay) = command.delay_ms {
        job = job.delay(Duration::from_millis(delay));
    }
    let job = if command.in_transaction {
        client.commit_jobs(Transaction::new().enqueue(job)).await?.remove(0)
    } else {
        client.enqueue_job(job).await?
    };
    let fields =
        json!({"partition": job.partition(), "id": job.id(), "duplicate": job.is_duplicate()});
    JOBS.lock().unwrap_or_else(PoisonError::into_inner).insert(command.n, Arc::new(job));
    Ok(fields)
}

async fn call_for_job(driver: &Driver, command: &Command) -> Result<Value, Error> {
    let enqueued = JOBS.lock().unwrap_or_else(PoisonError::into_inner).get(&command.of).cloned();
    let job = enqueued.unwrap_or_else(|| {
        let job = driver.client.job(&kind_of(driver, command), command.id.as_deref().unwrap_or(""));
        Arc::new(if command.key.is_empty() { job } else { job.key(&command.key) })
    });
    Ok(match &*command.op {
        "jobState" => json!({"state": format!("{:?}", job.status().await?.state).to_lowercase()}),
        "jobResult" => json!({"value": job.wait(Duration::from_mins(1)).await?}),
        _ => json!({"heldBy": job.cancel().await?.map(|it| it.held_by)}),
    })
}

async fn repair(letters: DeadLetters<'_>, data: &Value) -> Result<Value, Error> {
    let (mut listing, mut count) = (letters.iterate(), 0);
    while let Some(letter) = listing.next().await? {
        letters.repair(&letter.id, data).await?;
        count += 1;
    }
    Ok(json!({"count": count}))
}

async fn call_for_key(driver: &Driver, command: &Command) -> Result<Value, Error> {
    let key = driver.client.key(&driver.queue, &command.key);
    match &*command.op {
        "configureKeys" => {
            driver.client.configure_keys(&driver.queue, command.key_settings()).await?;
        }
        "limitKey" => key.limit(command.limits()).await?,
        "unlimitKey" => key.unlimit().await?,
        "pauseKey" => key.pause().await?,
        "resumeKey" => key.resume().await?,
        "purgeKey" => {
            let has_timers = command.timers == Some(true);
            let it = if has_timers { key.purge_with_timers().await? } else { key.purge().await? };
            return Ok(
                json!({"messages": it.messages, "timers": it.timers, "timersLeft": it.timers_left}),
            );
        }
        "keyBacklog" => {
            let it = key.backlog().await?;
            return Ok(
                json!({"backlog": it.backlog, "paused": it.paused, "maxInFlight": it.max_in_flight,
                    "workerShare": it.worker_share, "jobSeconds": it.job_seconds}),
            );
        }
        _ => {}
    }
    Ok(json!({}))
}

fn summary(job: JobReport) -> Value {
    let groups = job.groups.into_iter().map(|it| {
        let error = it.last_error.map(|it| it.error);
        let blocker = it.blocked_by.map(|it| it.transaction_id);
        json!([it.name, it.state, it.failures, error, it.retry_limit, blocker])
    });
    let timeline =
        job.timeline.iter().map(|it| json!([it.kind, it.consumer_group, it.error, it.data]));
    json!({"partition": job.partition, "status": job.status,
        "groups": groups.collect::<Value>(), "timeline": timeline.collect::<Value>()})
}

async fn list_letters(letters: DeadLetters<'_>, replays: bool) -> Result<Value, Error> {
    let mut listing = letters.iterate();
    let mut ids = Vec::new();
    while let Some(letter) = listing.next().await? {
        if replays {
            letters.replay(&letter.id).await?;
        }
        ids.push(letter.transaction_id);
    }
    Ok(json!({"ids": ids}))
}

/// Waits in steps, so that `unlock` can take the lock in between.
async fn watch_lock(driver: Arc<Driver>) {
    while let Some(lock) = driver.lock.read().await.as_ref() {
        if timeout(Duration::from_millis(20), lock.lost()).await.is_ok() {
            return emit("lockLost", json!({}));
        }
    }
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
