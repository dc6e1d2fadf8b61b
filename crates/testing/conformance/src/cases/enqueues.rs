//! The rules for enqueues and handles: shared requests, repetitions, identity and uniqueness.

use anyhow::{Result, ensure};
use queen_testkit::wait::until;
use serde_json::{Value, json};

use super::kinds::{HOUR_MS, by, enqueue, mail_worker, reaches, store};
use super::pushes::{answers, buffered};
use super::{Case, Check, has, same, starts, with};
use crate::broker::ok;
use crate::driver::Driver;
use crate::relay::{Action, EVERY, Gate};

pub(super) const CASES: &[(&str, Check)] = &[
    ("shared enqueues", shared),
    ("refused enqueue", refused),
    ("partition of the broker", partition_of_the_broker),
    ("enqueue at a cap", cap),
    ("lost response of an enqueue", lost_response),
    ("late repetition of an enqueue", late_repetition),
    ("enqueue of two kinds with one ID", two_kinds),
    ("enqueue of a schedule", schedule),
    ("duplicate enqueue", duplicate),
    ("duplicate enqueue of a handler", duplicate_of_a_handler),
    ("unique enqueue", unique),
    ("debounced enqueue", debounced),
    ("waits after many enqueues", many_waits),
    ("enqueue in an old cluster", old_cluster),
];

const ENQUEUE: &str = "/jobs/enqueue";

fn command(fields: Value) -> Value {
    with(json!({"op": "enqueue", "kind": "mail.send"}), fields)
}

fn of(op: &str, n: u64) -> Value {
    json!({"op": op, "of": n})
}

/// The number of jobs in each request.
fn sizes(case: &Case<'_>) -> Vec<usize> {
    let requests = case.relay.seen(ENQUEUE);
    requests.iter().map(|it| it.body["jobs"].as_array().map_or(0, Vec::len)).collect()
}

fn timers(case: &mut Case<'_>) -> Result<Vec<Value>> {
    let page = ok(&mut case.broker, &format!("timers/{}", case.queue), None)?;
    Ok(page["rows"].as_array().cloned().unwrap_or_default())
}

fn run_timers(case: &mut Case<'_>) -> Result<()> {
    for timer in timers(case)? {
        let run = json!({"op": "run", "queue": case.queue, "timerKey": timer["timerKey"]});
        case.post("timers", json!([run]))?;
    }
    Ok(())
}

/// The numbers of the jobs that have started, in ascending order.
fn started(worker: &mut Driver) -> Result<Vec<u64>> {
    worker.read()?;
    let mut numbers: Vec<_> = worker.of("start").filter_map(|it| it["n"].as_u64()).collect();
    numbers.sort_unstable();
    Ok(numbers)
}

fn shared(case: &mut Case<'_>) -> Result<()> {
    let mut driver = case.producer(json!({}))?;
    let (gate, ordered) = (case.relay.hold(ENQUEUE), command(json!({"partition": "p"})));
    let first = driver.ask(ordered.clone())?;
    case.relay.wait_for(ENQUEUE, 1)?;
    let delayed = with(ordered.clone(), json!({"delayMs": HOUR_MS}));
    let behind = buffered(&mut driver, vec![ordered; 20].into_iter().chain([delayed]))?;
    // An unordered job passes them in a second request.
    has(&driver.call(command(json!({})))?, &json!({"event": "done"}))?;
    same(sizes(case), [1, 1])?;
    gate.open();
    same(answers(&mut driver, &behind, "duplicate")?, [false; 21].to_vec())?;
    same(sizes(case), [1, 1, 21])?;
    same(case.stored("", "p")?, [&[first], &behind[..20]].concat())?;
    same([timers(case)?.len(), case.relay.seen("/jobs/prepare").len()], [1, 0])
}

fn refused(case: &mut Case<'_>) -> Result<()> {
    let mut driver = case.producer(json!({}))?;
    let (gate, valid) = (case.relay.hold(ENQUEUE), command(json!({"partition": "p"})));
    let first = driver.ask(valid.clone())?;
    case.relay.wait_for(ENQUEUE, 1)?;
    let invalid = with(valid.clone(), json!({"id": "x".repeat(70_000)}));
    let behind = buffered(&mut driver, [valid.clone(), invalid, valid])?;
    gate.open();
    same(answers(&mut driver, &behind, "type")?, json!([null, "invalid", null]))?;
    same(case.stored("", "p")?, [first, behind[0], behind[2]])
}

fn partition_of_the_broker(case: &mut Case<'_>) -> Result<()> {
    let mut driver = case.producer(json!({"queue": case.key("new")}))?;
    let of_name = |purpose| format!("spread-{purpose}-{:032x}", 0xabc);
    let refused = [
        json!({"partition": "spread-1"}),
        json!({"partition": "spread-1", "key": "acme"}),
        json!({"partition": "eu/spread-1", "key": "acme"}),
        json!({"partition": of_name("one"), "key": "acme"}),
        json!({"partition": format!("acme/{}", of_name("schedule-high"))}),
    ];
    for fields in refused {
        has(&driver.call(command(fields))?, &json!({"type": "invalid"}))?;
    }
    same(case.relay.seen(ENQUEUE).len(), 0)?;
    for partition in ["acme/spread-1", "bedspread-1", "spread-1a", "spread-", "spread-one-1"] {
        has(&driver.call(command(json!({"partition": partition})))?, &json!({"event": "done"}))?;
    }
    Ok(())
}

fn cap(case: &mut Case<'_>) -> Result<()> {
    case.limit_backlog("", 3)?;
    let mut driver = case.producer(json!({}))?;
    let (gate, job) = (case.relay.hold(ENQUEUE), command(json!({"partition": "p"})));
    let first = driver.ask(job.clone())?;
    case.relay.wait_for(ENQUEUE, 1)?;
    let behind = buffered(&mut driver, vec![job; 4])?;
    gate.open();
    same(answers(&mut driver, &behind, "type")?, json!([null, null, "full", "full"]))?;
    same(case.stored("", "p")?, [first, behind[0], behind[1]])
}

/// Each form loses its first response. None is then reported as a duplicate, and each runs once.
fn lost_response(case: &mut Case<'_>) -> Result<()> {
    let mut driver = case.producer(json!({}))?;
    let forms = [
        json!({}),
        json!({"partition": "p"}),
        json!({"delayMs": HOUR_MS}),
        json!({"unique": "u"}),
        json!({"debounce": "d"}),
    ];
    let mut numbers = Vec::new();
    for (at, form) in forms.iter().enumerate() {
        for (has_id, route) in [(false, ENQUEUE), (true, ENQUEUE), (true, "/transaction")] {
            let mut job = with(command(form.clone()), json!({"inTransaction": route != ENQUEUE}));
            job = with(job, json!({"key": format!("k{at}-{}", numbers.len())}));
            job = with(job, if has_id { json!({"id": "7"}) } else { json!({}) });
            case.relay.on(route, 1..=1, Action::Drop);
            numbers.push(driver.ask(job)?);
            let done = driver.answer(numbers[numbers.len() - 1])?;
            has(&done, &json!({"event": "done", "duplicate": false}))?;
        }
    }
    case.relay.on(ENQUEUE, 1..=1, Action::Drop);
    numbers.push(driver.ask(json!({"op": "scheduleJob", "kind": "mail.send", "name": "daily"}))?);
    has(&driver.answer(numbers[numbers.len() - 1])?, &json!({"event": "done"}))?;
    ensure!(case.relay.has_played_script(), "a response was not lost");

    run_timers(case)?;
    let mut worker = mail_worker(case)?;
    numbers.iter().try_for_each(|n| worker.event("end", *n).map(drop))?;
    case.drained()?;
    same(started(&mut worker)?, numbers)
}

/// The job is cancelled or replaced between the attempt that stores it and the repetition.
fn late_repetition(case: &mut Case<'_>) -> Result<()> {
    case.configure(&json!({"dedupWindowSeconds": 0}))?;
    let (mut driver, mut other) = (case.producer(json!({}))?, case.producer(json!({}))?);
    let forms = [json!({"delayMs": HOUR_MS}), json!({"debounce": "d"}), json!({"unique": "u"})];
    for (n, form) in (1..).zip(forms) {
        case.relay.on(ENQUEUE, 1..=1, Action::Drop);
        let (gate, before) = (Gate::default(), case.relay.seen(ENQUEUE).len());
        case.relay.on(ENQUEUE, 2..=2, Action::Hold(gate.clone()));
        let job = with(command(form.clone()), json!({"id": format!("m{n}"), "data": {"n": n}}));
        let asked = driver.ask(job)?;
        case.relay.wait_for(ENQUEUE, before + 2)?;
        if n == 1 {
            has(&other.call(by("jobCancel", n))?, &json!({"event": "done"}))?;
        } else {
            store(&mut other, n + 10, json!({}), form)?;
        }
        gate.open();
        has(&driver.answer(asked)?, &json!({"event": "done", "duplicate": false}))?;
    }
    run_timers(case)?;
    let mut worker = mail_worker(case)?;
    [12, 13].into_iter().try_for_each(|n| worker.event("end", n).map(drop))?;
    case.drained()?;
    same(started(&mut worker)?, [12, 13])
}

fn two_kinds(case: &mut Case<'_>) -> Result<()> {
    let mut driver = case.producer(json!({}))?;
    let job = |op: &str, kind: &str| json!({"op": op, "kind": kind, "id": "7"});
    for (n, kind) in (1..).zip(["bill", "ship"]) {
        let done = driver.call(with(job("enqueue", kind), json!({"data": {"n": n}})))?;
        has(&done, &json!({"duplicate": false}))?;
    }
    driver.call(job("jobCancel", "remind"))?;
    has(&driver.call(job("jobState", "remind"))?, &json!({"state": "unknown"}))?;
    let _worker = case.worker(json!({"kinds": ["bill", "ship"], "resultTtlSeconds": 600}))?;
    has(&driver.call(job("jobResult", "bill"))?, &json!({"value": 1}))?;
    has(&driver.call(job("jobResult", "ship"))?, &json!({"value": 2}))
}

fn schedule(case: &mut Case<'_>) -> Result<()> {
    let mut driver = case.producer(json!({}))?;
    let mut nightly = |n: u64, kind: &str, fields: Value| {
        let job = json!({"op": "scheduleJob", "kind": kind, "name": "nightly", "data": {"n": n}});
        driver.call(with(job, fields))
    };
    has(&nightly(1, "backup", json!({}))?, &json!({"key": "nightly"}))?;
    has(&nightly(2, "report", json!({}))?, &json!({"event": "done"}))?;
    has(&nightly(3, "backup", json!({"partition": "p"}))?, &json!({"key": "p/nightly"}))?;
    same(timers(case)?.len(), 2)?;
    run_timers(case)?;
    let mut worker = case.worker(json!({"kinds": ["backup", "report"]}))?;
    [2, 3].into_iter().try_for_each(|n| worker.event("end", n).map(drop))?;
    same(started(&mut worker)?, [2, 3])
}

fn duplicate(case: &mut Case<'_>) -> Result<()> {
    let mut driver = case.producer(json!({}))?;
    let forms = [json!({}), json!({"delayMs": HOUR_MS}), json!({"inTransaction": true})];
    for (n, form) in (1..).zip(forms) {
        for is_duplicate in [false, true] {
            let done = enqueue(&mut driver, n, json!({}), form.clone())?;
            has(&done, &json!({"event": "done", "duplicate": is_duplicate}))?;
        }
        has(&driver.call(by("jobCancel", n))?, &json!({"event": "done"}))?;
        has(&enqueue(&mut driver, n, json!({}), form)?, &json!({"duplicate": false}))?;
    }
    run_timers(case)?;
    let mut worker = mail_worker(case)?;
    (1..=3).try_for_each(|n| worker.event("end", n).map(drop))?;
    same(started(&mut worker)?, [1, 2, 3])
}

/// The second parent has a child that exists, and loses the response to its commit.
fn duplicate_of_a_handler(case: &mut Case<'_>) -> Result<()> {
    let mut worker = mail_worker(case)?;
    let child = |n: u64| json!({"op": "enqueue", "key": format!("c{n}"), "value": n});
    store(&mut worker, 1, json!({"writes": [child(4)]}), json!({}))?;
    reaches(&mut worker, 1, "completed")?;
    case.relay.on("/transaction", 1..=1, Action::Drop);
    store(&mut worker, 2, json!({"writes": (0..10).map(child).collect::<Value>()}), json!({}))?;
    reaches(&mut worker, 2, "completed")?;
    same(case.stored("-out", "p")?, [4, 0, 1, 2, 3, 5, 6, 7, 8, 9])?;
    same(case.letters()?.len(), 0)
}

fn unique(case: &mut Case<'_>) -> Result<()> {
    let options = json!({"kinds": ["mail.send"], "resultTtlSeconds": 600, "concurrency": 4});
    let mut worker = case.worker(options)?;
    let job = command(json!({"unique": "index", "key": "acme", "id": "page"}));
    worker.call(with(job.clone(), json!({"data": {"n": 1, "waitFor": case.file()}})))?;
    worker.event("start", 1)?;
    let edits = buffered(&mut worker, vec![job; 4])?;
    same(answers(&mut worker, &edits, "duplicate")?, [false; 4])?;
    has(&worker.call(of("jobState", edits[0]))?, &json!({"state": "replaced"}))?;
    let replaced = json!({"type": "jobFailed", "code": "replaced"});
    has(&worker.call(of("jobResult", edits[1]))?, &replaced)?;
    // All have one ID, and a handle cancels only its own.
    worker.call(of("jobCancel", edits[2]))?;
    case.create_file()?;
    has(&worker.call(of("jobResult", edits[3]))?, &json!({"value": edits[3]}))?;
    same(starts(&mut worker)?, [[1, 1], [edits[3], 1]])
}

fn debounced(case: &mut Case<'_>) -> Result<()> {
    let mut worker = mail_worker(case)?;
    let job = command(json!({"debounce": "d", "debounceMs": 1000, "maxWaitMs": 5000}));
    let edits = buffered(&mut worker, vec![with(job, json!({"delayMs": HOUR_MS})); 2])?;
    same(answers(&mut worker, &edits, "duplicate")?, [false; 2])?;
    let sent = &case.relay.seen(ENQUEUE)[0].body["jobs"][0];
    has(sent, &json!({"debounce": "d", "delayMs": HOUR_MS, "maxWaitMs": 5000}))?;
    has(&worker.call(of("jobState", edits[0]))?, &json!({"state": "replaced"}))?;
    has(&worker.call(of("jobState", edits[1]))?, &json!({"state": "scheduled"}))?;
    let waiting = worker.ask(of("jobResult", edits[1]))?;
    run_timers(case)?;
    has(&worker.answer(waiting)?, &json!({"value": edits[1]}))
}

fn many_waits(case: &mut Case<'_>) -> Result<()> {
    const JOBS: usize = 200;
    let mut driver = case.producer(json!({}))?;
    let jobs = buffered(&mut driver, vec![command(json!({})); JOBS])?;
    answers(&mut driver, &jobs, "id")?;
    let waits = buffered(&mut driver, jobs.iter().map(|n| of("jobResult", *n)))?;
    until("a read of several jobs", || {
        Ok(case.relay.seen("/jobs/read").iter().any(|it| it.body["jobs"][1].is_object()))
    })?;
    let options = json!({"kinds": ["mail.send"], "resultTtlSeconds": 600, "concurrency": 16});
    let _worker = case.worker(options)?;
    same(answers(&mut driver, &waits, "value")?, jobs)?;
    same(["/jobs/resolve", "/outcomes", "/kv"].map(|it| case.relay.seen(it).len()), [0; 3])
}

/// The nodes are new enough, but the cluster has yet to raise its version.
fn old_cluster(case: &mut Case<'_>) -> Result<()> {
    let lower = |health: &mut Value| health["raft"]["clusterVersion"] = 14.into();
    case.relay.on("/health", EVERY, Action::Reshape(lower));
    let mut driver = case.producer(json!({}))?;
    let in_transaction = command(json!({"inTransaction": true}));
    for call in [command(json!({})), in_transaction, by("jobState", 1), by("jobCancel", 1)] {
        has(&driver.call(call)?, &json!({"type": "invalid", "code": "cluster_version"}))?;
    }
    same([case.relay.seen("/jobs/").len(), case.relay.seen("/transaction").len()], [0, 0])
}
