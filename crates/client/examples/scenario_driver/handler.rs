//! The handler, which obeys the payload.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use queen_client::{
    BoxFuture, CancelCause, Error, Expiry, Job, JobError, JobKind, Lock, Middleware, Push,
    Transaction, When,
};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::batches::{self, Opening, Part};
use crate::{Driver, HOUR, NAMESPACE, emit};

const STEP: Duration = Duration::from_millis(5);

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Orders {
    n: u64,
    writes: Vec<Write>,
    sleep_ms: u64,
    lock_seconds: Option<u64>,
    locks: Vec<String>,
    locked_until: Option<PathBuf>,
    cleanup_until: Option<PathBuf>,
    wait_for: Option<PathBuf>,
    ignore_cancel: bool,
    block_until: Option<PathBuf>,
    r#do: String,
    cause: Option<String>,
    whole_key: bool,
    trace: Option<String>,
    progress: Option<Value>,
    steps: Option<u64>,
    pause_at: Option<u64>,
    result_bytes: Option<usize>,
    add_parts: Vec<Part>,
    opens: Option<Opening>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Write {
    op: String,
    key: String,
    value: Value,
    delta: i64,
    ttl_seconds: Option<u64>,
    guarded: bool,
}

/// Adds a header, and ignores the errors of handlers.
pub(crate) struct Forgiving;

impl Middleware for Forgiving {
    fn prepare(&self, message: Push) -> Result<Push, Error> {
        Ok(message.header("middleware", "yes"))
    }

    fn handle<'a>(
        &'a self,
        _: &'a Job,
        next: BoxFuture<'a, Result<(), JobError>>,
    ) -> BoxFuture<'a, Result<(), JobError>> {
        Box::pin(async {
            eprintln!("{:?}", next.await);
            Ok(())
        })
    }
}

pub(crate) async fn all(driver: Arc<Driver>, jobs: Vec<Job>) -> Result<(), JobError> {
    for job in &jobs {
        let orders: Orders = job.data()?;
        let (n, partition) = (orders.n, job.partition());
        report_start(job, n, jobs.len())?;
        if let Some(kind) = &orders.trace {
            driver.client.trace(job, kind, &n, &[&driver.queue]).await;
        }
        if let Some(value) = &orders.progress {
            job.progress(value);
        }
        take_steps(&driver.queue, job, &orders).await?;
        for part in &orders.add_parts {
            job.add_part(part.job(&driver, ""))?;
        }
        if let Some(opening) = &orders.opens {
            opening.open(&driver, job).await?;
        }
        let held = take_lock(&driver, job, &orders).await?;
        for name in &orders.locks {
            guard_with(&driver, job, name).await?;
            report_locked(n, orders.locked_until.as_ref()).await;
        }
        for write in &orders.writes {
            add(&driver, job, write).await;
        }
        if job.attempt() == 1 {
            wait(job, &orders).await;
        }
        if let Some(file) = orders.cleanup_until.clone().filter(|_| job.is_cancelled()) {
            let mut cleanup = Outlasting(None);
            let result = cleanup.0.insert(Box::pin(clean_up(Arc::clone(&driver), n, file))).await;
            cleanup.0.take();
            result?;
        }
        if let Some(held) = held {
            held.release().await?;
        }
        let cause = job.cancel_cause().map(|cause| match cause {
            CancelCause::Cancelled => "cancelled",
            CancelCause::Stopped => "stopped",
            CancelCause::TimeLimit => "timeLimit",
            _ => "leaseLost",
        });
        let is_cancelled = cause.is_some();
        let end =
            json!({"n": n, "partition": partition, "cancelled": is_cancelled, "cause": cause});
        emit("end", end);
        match is_cancelled {
            true if jobs.len() > 1 || orders.r#do == "return" => break,
            true => return Err("cancelled".into()),
            false => act(&driver.queue, job, &orders)?,
        }
    }
    Ok(())
}

fn report_start(job: &Job, n: u64, batch_size: usize) -> Result<(), JobError> {
    let enqueued_at =
        humantime::parse_rfc3339(job.enqueued_at())?.duration_since(SystemTime::UNIX_EPOCH)?;
    let failure = job.failure().map(|it| {
        json!({"kind": it.kind, "error": it.error, "expired": it.is_expired,
            "deadLetterId": it.dead_letter_id})
    });
    let fields = json!({"n": n, "partition": job.partition(), "attempt": job.attempt(),
        "headers": job.headers(), "kind": job.kind(), "batch": batch_size, "failure": failure,
        "enqueuedAt": enqueued_at.as_millis(), "finished": job.batch().map(batches::finished)});
    emit("start", fields);
    Ok(())
}

async fn take_steps(queue: &str, job: &Job, orders: &Orders) -> Result<(), Error> {
    let Orders { n, steps: Some(steps), pause_at, .. } = *orders else { return Ok(()) };
    let push = |step: Value| {
        let message = Push::new(format!("{queue}-out"), &json!({"n": n, "step": step}));
        job.push(message.partition(job.partition()));
    };
    let first: u64 = job.last_checkpoint().await?.unwrap_or(0);
    for step in first..steps {
        push(step.into());
        job.checkpoint(&(step + 1)).await?;
        emit("step", json!({"n": n, "step": step}));
        if first == 0 && pause_at == Some(step + 1) {
            push((-1).into());
            emit("paused", json!({"n": n}));
            job.cancelled().await;
            break;
        }
    }
    Ok(())
}

async fn take_lock(driver: &Driver, job: &Job, orders: &Orders) -> Result<Option<Lock>, JobError> {
    let Some(seconds) = orders.lock_seconds.filter(|_| job.attempt() == 1) else { return Ok(None) };
    let acquired = driver.client.locks().acquire(&driver.queue, Duration::from_secs(seconds));
    let mut held = acquired.await?.ok_or("the lock is held")?;
    held.keep_renewed()?;
    job.with_ack(|writes| writes.guard(&held));
    Ok(Some(held))
}

async fn guard_with(driver: &Driver, job: &Job, name: &str) -> Result<(), Error> {
    loop {
        if let Some(mut held) = driver.client.locks().acquire(name, Duration::from_secs(6)).await? {
            held.keep_renewed()?;
            job.with_ack(|writes| writes.guard(&held));
            return held.release().await;
        }
        sleep(Duration::from_millis(100)).await;
    }
}

async fn report_locked(n: u64, until: Option<&PathBuf>) {
    emit("locked", json!({"n": n}));
    while until.is_some_and(|file| !file.exists()) {
        sleep(STEP).await;
    }
}

async fn clean_up(driver: Arc<Driver>, n: u64, until: PathBuf) -> Result<(), JobError> {
    let acquired = driver.client.locks().acquire(&driver.queue, Duration::from_secs(12));
    let mut held = acquired.await?.ok_or("the lock is held")?;
    held.keep_renewed()?;
    report_locked(n, Some(&until)).await;
    Ok(held.release().await?)
}

/// Work that continues in a task of its own when the cancelled handler is dropped.
struct Outlasting(Option<BoxFuture<'static, Result<(), JobError>>>);

impl Drop for Outlasting {
    fn drop(&mut self) {
        if let Some(work) = self.0.take() {
            tokio::spawn(work);
        }
    }
}

async fn add(driver: &Driver, job: &Job, write: &Write) {
    let expiry =
        write.ttl_seconds.map_or(Expiry::Never, |it| Expiry::After(Duration::from_secs(it)));
    let (writes, key) = (Transaction::new(), &write.key);
    let mut writes = match &*write.op {
        "put" => writes.put(NAMESPACE, key, &write.value, expiry),
        "incr" => writes.incr(NAMESPACE, key, write.delta, expiry),
        "push" => writes
            .push(Push::new(format!("{}-out", driver.queue), &write.value).transaction_id(key)),
        "enqueue" => {
            let kind = JobKind::<Value>::new("mail.send", format!("{}-out", driver.queue));
            writes
                .enqueue(kind.partition(|_| "p".to_owned()).job(&json!({"n": write.value})).id(key))
        }
        "delete" => writes.delete(NAMESPACE, key),
        _ => writes.debounce(key, &When::After(HOUR), Push::new(&driver.queue, &write.value)),
    };
    if let Some(lock) = driver.lock.read().await.as_ref().filter(|_| write.guarded) {
        writes = writes.guard(lock);
    }
    job.with_ack(|_| writes);
}

async fn wait(job: &Job, orders: &Orders) {
    let is_missing = |file: &Option<PathBuf>| file.as_ref().is_some_and(|it| !it.exists());
    while is_missing(&orders.block_until) {
        std::thread::park_timeout(STEP);
    }
    let end = Instant::now() + Duration::from_millis(orders.sleep_ms);
    let is_stopped = || job.is_cancelled() && !orders.ignore_cancel;
    while (Instant::now() < end || is_missing(&orders.wait_for)) && !is_stopped() {
        tokio::select! {
            () = sleep(STEP) => {}
            () = job.cancelled(), if !orders.ignore_cancel => {}
        }
    }
}

fn act(queue: &str, job: &Job, orders: &Orders) -> Result<(), JobError> {
    let Orders { n, r#do: action, cause, whole_key, .. } = orders;
    match orders.result_bytes {
        Some(bytes) => job.set_result(&"x".repeat(bytes)),
        None => job.set_result(n),
    }
    match (&**action, job.attempt()) {
        ("fail", 1) => return Err("asked to fail".into()),
        ("panic", 1) => panic!("asked to panic"),
        ("retry", 1) => return Err(JobError::retry(Duration::from_millis(200))),
        ("busy", _) => return Err(JobError::retry(Duration::ZERO).caused_by("the bank is busy")),
        ("postpone", _) => {
            let retry = JobError::Retry { delay: Duration::from_mins(10), whole_key: *whole_key };
            return Err(match cause {
                Some(cause) => retry.caused_by(cause.as_str()),
                None => retry,
            });
        }
        // One `JobError` cannot wrap another.
        ("dead" | "overruled", _) => {
            return Err(JobError::DeadLetter("asked for a dead letter".into()));
        }
        ("commit", _) => {
            job.push(
                Push::new(format!("{queue}-out"), &json!({"n": n})).partition(job.partition()),
            );
            job.incr(NAMESPACE, &format!("{queue}-commits"), 1, Expiry::Never);
        }
        ("late", _) => {
            let (job, key, n) = (job.clone(), format!("{queue}-late"), *n);
            tokio::spawn(async move {
                sleep(Duration::from_millis(200)).await;
                job.incr(NAMESPACE, &key, 1, Expiry::Never);
                emit("lateWrite", json!({"n": n}));
            });
        }
        _ => {}
    }
    Ok(())
}
