//! The rules for batches of jobs. A library may open one at once, or with its first parts.

use anyhow::{Result, ensure};
use queen_testkit::wait::retry;
use serde_json::{Value, json};

use super::kind_options::start_of;
use super::kinds::{HOUR_MS, reaches, store};
use super::lookups::mentions;
use super::{Case, Check, has, same, with};
use crate::driver::Driver;
use crate::relay::{Action, Gate};

pub(super) const CASES: &[(&str, Check)] = &[
    ("batch of jobs", of_jobs),
    ("batch without parts", without_parts),
    ("batch after a failed producer", failed_producer),
    ("batch with lost responses", lost_responses),
    ("batch that is cancelled", cancelled),
    ("batch that ends while it is open", ended),
    ("batch with added parts", added_parts),
    ("batch of a handler", of_a_handler),
    ("batch across checkpoints", across_checkpoints),
];

const BATCH: &str = "/jobs/batch";
/// The number in the payload of the finishing job.
const FINISH: u64 = 0;

fn part(n: u64, data: Value) -> Value {
    json!({"id": format!("m{n}"), "data": with(json!({"n": n}), data)})
}

fn parts(count: u64) -> Value {
    (1..=count).map(|n| part(n, json!({}))).collect()
}

/// The command that builds the batch `import`.
fn batch(parts: &Value) -> Value {
    json!({"op": "batch", "id": "import", "data": {"n": FINISH}, "parts": parts})
}

fn on_batch(op: &str) -> Value {
    json!({"op": op, "id": "import"})
}

/// What names that batch in a request to the broker.
fn name(case: &Case<'_>) -> Value {
    json!({"queue": case.queue, "kind": "mail.done", "transactionId": "import"})
}

fn counts([total, pending, completed, failed, cancelled]: [u64; 5]) -> Value {
    json!({"total": total, "pending": pending, "completed": completed, "failed": failed,
        "cancelled": cancelled})
}

fn import_worker(case: &mut Case<'_>) -> Result<Driver> {
    case.worker(json!({"kinds": ["mail.send", "mail.done"], "resultTtlSeconds": 600}))
}

/// Waits for the finishing job, and checks what it is told.
fn finishes(worker: &mut Driver, reason: &str, numbers: [u64; 5]) -> Result<()> {
    let start = start_of(worker, "mail.done")?;
    has(&start, &json!({"n": FINISH}))?;
    has(&start["finished"], &with(counts(numbers), json!({"reason": reason})))
}

fn is_sealed(driver: &mut Driver, command: Value) -> Result<()> {
    has(&driver.call(command)?, &json!({"event": "done", "duplicate": false}))
}

fn of_jobs(case: &mut Case<'_>) -> Result<()> {
    let mut producer = case.producer(json!({}))?;
    let keyed = |command| with(command, json!({"key": "acme"}));
    let parts = json!([
        part(1, json!({})),
        part(2, json!({"do": "dead"})),
        part(1, json!({})),
        part(3, json!({}))
    ]);
    let command = with(keyed(batch(&parts)), json!({"deadlineMs": HOUR_MS}));
    is_sealed(&mut producer, command.clone())?;
    same(&case.relay.seen(BATCH)[0].body["batch"]["deadlineMs"], HOUR_MS)?;
    has(&producer.call(command)?, &json!({"event": "done", "duplicate": true}))?;
    has(&producer.call(keyed(on_batch("batchCounts")))?, &counts([3, 3, 0, 0, 0]))?;
    // This dead letter is in the same queue, but not in the batch.
    store(&mut producer, 4, json!({"do": "dead"}), json!({"key": "acme"}))?;

    let mut worker = import_worker(case)?;
    finishes(&mut worker, "done", [3, 0, 2, 1, 0])?;
    let result = with(keyed(on_batch("jobResult")), json!({"kind": "mail.done"}));
    has(&producer.call(result)?, &json!({"value": FINISH}))?;
    reaches(&mut producer, 4, "failed")?;
    worker.stop()?;

    has(&producer.call(keyed(on_batch("batchLetters")))?, &json!({"ids": ["m2"]}))?;
    has(&producer.call(keyed(on_batch("batchReplay")))?, &json!({"count": 1}))?;
    same(case.letters()?.iter().map(|it| &it["transactionId"]).collect::<Vec<_>>(), ["m4"])?;
    has(&producer.call(keyed(on_batch("batchCounts")))?, &counts([3, 0, 2, 1, 0]))
}

fn without_parts(case: &mut Case<'_>) -> Result<()> {
    let mut worker = import_worker(case)?;
    let missing = json!({"type": "notFound", "code": "batch_not_found"});
    has(&worker.call(on_batch("batchCounts"))?, &missing)?;
    is_sealed(&mut worker, batch(&parts(0)))?;
    finishes(&mut worker, "done", [0; 5])
}

fn failed_producer(case: &mut Case<'_>) -> Result<()> {
    const PARTS: u64 = 1100;
    let mut producer = case.producer(json!({}))?;
    let command = batch(&parts(PARTS));
    let failing = with(command.clone(), json!({"abort": true}));
    has(&producer.call(failing)?, &json!({"event": "failed"}))?;
    let requests = case.relay.seen(BATCH);
    ensure!(requests.len() >= 2, "{PARTS} parts took {} requests", requests.len());
    for (index, request) in requests.iter().enumerate() {
        let batch = &request.body["batch"];
        let count = batch["parts"].as_array().map_or(0, Vec::len);
        ensure!(count <= 500, "a request has {count} parts");
        ensure!(batch["seal"] != true, "the batch was sealed");
        same(batch["messageId"].is_string(), index > 0)?;
    }
    is_sealed(&mut producer, command)?;
    has(&producer.call(on_batch("batchCounts"))?, &counts([PARTS, PARTS, 0, 0, 0]))
}

/// The call that seals is the first or the second, so it loses its first response either way.
fn lost_responses(case: &mut Case<'_>) -> Result<()> {
    let mut worker = import_worker(case)?;
    case.relay.on(BATCH, 1..=1, Action::Drop);
    case.relay.on(BATCH, 3..=3, Action::Drop);
    is_sealed(&mut worker, batch(&parts(2)))?;
    finishes(&mut worker, "done", [2, 0, 2, 0, 0])
}

fn cancelled(case: &mut Case<'_>) -> Result<()> {
    let mut producer = case.producer(json!({}))?;
    is_sealed(&mut producer, batch(&parts(2)))?;
    has(&producer.call(on_batch("batchCancel"))?, &json!({"event": "done"}))?;
    retry(|| has(&producer.call(on_batch("batchCounts"))?, &counts([2, 0, 0, 0, 2])))?;
    let mut worker = import_worker(case)?;
    finishes(&mut worker, "cancelled", [2, 0, 0, 0, 2])?;
    same(worker.of("start").count(), 1)
}

/// The batch is cancelled between the producer's first two requests.
fn ended(case: &mut Case<'_>) -> Result<()> {
    let (mut producer, gate) = (case.producer(json!({}))?, Gate::default());
    case.relay.on(BATCH, 2..=2, Action::Hold(gate.clone()));
    let asked = producer.ask(batch(&parts(501)))?;
    case.relay.wait_for(BATCH, 2)?;
    case.post("jobs/batch/cancel", name(case))?;
    gate.open();
    let failed = producer.answer(asked)?;
    has(&failed, &json!({"event": "failed"}))?;
    mentions(&failed["message"], "ended")
}

fn added_parts(case: &mut Case<'_>) -> Result<()> {
    case.configure(&json!({"retryLimit": 0}))?;
    let mut worker = import_worker(case)?;
    let added = json!({"addParts": [part(2, json!({})), {"data": {"n": 3}}]});
    // No worker runs this ordinary job, so it would keep the batch from finishing.
    let ordinary = json!({"writes": [{"op": "enqueue", "key": "m4", "value": 4}]});
    is_sealed(&mut worker, batch(&json!([part(1, with(added.clone(), ordinary))])))?;
    finishes(&mut worker, "done", [3, 0, 3, 0, 0])?;
    same(case.stored("-out", "p")?, [4])?;

    store(&mut worker, 5, added, json!({}))?;
    reaches(&mut worker, 5, "failed")?;
    mentions(&case.letters()?[0]["errorMessage"], "part")
}

/// The payload of a job that builds the batch `import` of two parts, and then waits.
fn opener(case: &Case<'_>, has_checkpoints: bool) -> Value {
    let opens = json!({"id": "import", "data": {"n": FINISH}, "parts": parts(2),
        "checkpoints": has_checkpoints});
    json!({"opens": opens, "waitFor": case.file()})
}

fn of_a_handler(case: &mut Case<'_>) -> Result<()> {
    let mut worker = import_worker(case)?;
    store(&mut worker, 8, opener(case, false), json!({}))?;
    worker.event("start", 8)?;
    has(&worker.call(on_batch("batchCounts"))?, &json!({"type": "notFound"}))?;
    case.create_file()?;
    finishes(&mut worker, "done", [2, 0, 2, 0, 0])?;

    // The batch is now a duplicate, and the rest of the commit takes effect.
    let again = with(opener(case, false), json!({"writes": [case.increment("k")]}));
    store(&mut worker, 9, again, json!({}))?;
    reaches(&mut worker, 9, "completed")?;
    same(case.value("k")?, 1)?;
    has(&worker.call(on_batch("batchCounts"))?, &counts([2, 0, 2, 0, 0]))
}

/// The worker has one slot, so the parts wait for the job that has added them.
fn across_checkpoints(case: &mut Case<'_>) -> Result<()> {
    let mut worker = import_worker(case)?;
    store(&mut worker, 8, opener(case, true), json!({}))?;
    retry(|| has(&worker.call(on_batch("batchCounts"))?, &counts([2, 2, 0, 0, 0])))?;
    has(&case.post("jobs/batch/read", name(case))?, &json!({"state": "open"}))?;
    case.create_file()?;
    finishes(&mut worker, "done", [2, 0, 2, 0, 0])
}
