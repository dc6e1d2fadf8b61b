//! An enqueue whose response was lost is sent again. It gets its first result, and stores nothing.

use serde_json::{Value, json};

use super::super::Rig;
use super::calls::{HOUR_MS, job, with};
use crate::cluster::trio::eventually;

/// Each form of enqueue, with and without an ID of its own.
fn forms() -> Vec<Value> {
    let forms = [
        json!({}),
        json!({"partition": "p"}),
        json!({"delayMs": HOUR_MS}),
        json!({"debounce": "d", "delayMs": HOUR_MS}),
        json!({"unique": "u"}),
        json!({"unique": "u", "delayMs": HOUR_MS}),
    ];
    let keyed = forms.map(|form| with(form, &json!({"idempotencyKey": "call-1"})));
    let named = keyed.clone().map(|form| with(form, &json!({"transactionId": "7"})));
    [keyed, named].concat()
}

/// The cases, each on a node of its own. Without deduplication, only delayed and unique jobs are recognized.
fn cases() -> impl Iterator<Item = (Rig, Value)> {
    let needs_no_window = |form: &Value| form.get("delayMs").or(form.get("unique")).is_some();
    let with_window = forms().into_iter().map(|form| (3600, form));
    let without = forms().into_iter().filter(needs_no_window).map(|form| (0, form));
    with_window.chain(without).map(|(window, form)| {
        (Rig::with_queue("q", &json!({"preset": "jobs", "dedupWindowSeconds": window})), form)
    })
}

/// Runs everything that is stored, and returns the payloads.
fn run_all(rig: &mut Rig) -> Vec<Value> {
    rig.run_timers_now();
    eventually(|| rig.timers_of_queue().is_empty());
    rig.work_off().iter_mut().map(|job| job["data"].take()).collect()
}

#[test]
fn a_repeated_enqueue_stores_nothing_while_its_job_waits_or_after_it_has_ended() {
    for (mut rig, form) in cases() {
        let first = rig.add(&form);
        assert_eq!(first["status"], "stored", "{form}");
        assert_eq!(rig.add(&form), first, "{form}");
        assert_eq!(run_all(&mut rig).len(), 1, "{form}");
        let mut rig = rig.restarted(&[]);
        assert_eq!(rig.add(&form), first, "{form}");
        assert_eq!(run_all(&mut rig).len(), 0, "{form}");
    }
}

#[test]
fn a_repeated_schedule_does_not_replace_a_newer_one() {
    let mut rig = Rig::new();
    let schedule = |key, cron| json!({"schedule": "nightly", "cron": cron, "idempotencyKey": key});
    let first = rig.add(&schedule("call-1", "0 0 1 1 *"));
    rig.add(&schedule("call-2", "0 0 1 7 *"));
    assert_eq!(rig.add(&schedule("call-1", "0 0 1 1 *")), first);
    assert_eq!(rig.timers_of_queue()[0]["cron"], "0 0 1 7 *");
}

#[test]
fn a_repeated_transaction_gets_the_results_of_its_jobs_again() {
    let mut rig = Rig::with_queue("q", &json!({"preset": "jobs", "dedupWindowSeconds": 0}));
    let jobs =
        [json!({}), json!({"delayMs": HOUR_MS}), json!({"unique": "u"})].map(|form| job(&form));
    let body =
        json!({"operations": [{"type": "enqueue", "jobs": jobs}], "idempotencyKey": "call-1"});
    let first = rig.client.post("/api/v1/transaction", &body)["results"].take();
    assert_eq!(run_all(&mut rig).len(), 3);
    let mut rig = rig.restarted(&[]);
    assert_eq!(rig.client.post("/api/v1/transaction", &body)["results"], first);
    assert_eq!(run_all(&mut rig).len(), 0);
}
