//! What the libraries' kinds of job need: their queues, jobs by ID, checkpoints, results, repairs
//! and timers.
//!
//! These tests need HTTP, a process or a restart. The rules themselves are transcripts of
//! `queen-cycle-jobs` and `queen-views-jobs`.

mod batch_endings;
mod batches;
mod calls;
mod failures;
mod identity;
mod interruptions;
mod limits;
mod lines;
mod losses;
mod priorities;
mod reads;
mod repeats;
mod times;
mod unique;

use serde_json::{Value, json};

use super::Rig;
use crate::client::rows;
use crate::cluster::trio::eventually;
use crate::commands::removal::files_with;

const ONE: &str = "consumerGroup=g&subscriptionMode=all&batch=1&wait=true&timeout=60000";
const KEY: (&str, &str) =
    ("QUEEN_ENCRYPTION_KEY", "5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a");

impl Rig {
    fn prepare(&mut self, queue: &str) -> Value {
        let body = json!({"queue": queue, "partition": "acme/1"});
        self.client.post("/api/v1/jobs/prepare", &body)["separator"].clone()
    }

    fn enqueue(&mut self, partition: &str, id: &str, payload: &Value) {
        let item = json!({"queue": "q", "partition": partition, "transactionId": id,
            "payload": payload, "headers": {"kind": "mail.send"}});
        self.client.post("/api/v1/push", &json!({"items": [item]}));
    }

    /// `fields` replace those of a timer that is due in an hour.
    fn timer(&mut self, fields: Value) -> Value {
        let mut op = json!({"op": "schedule", "queue": "q", "timerKey": "k", "txn": "later",
            "partition": "acme/1", "delayMs": 3_600_000, "payload": {}, "headers": {"kind": "report"}});
        let Value::Object(fields) = fields else { unreachable!() };
        op.as_object_mut().unwrap().extend(fields);
        self.client.post("/api/v1/timers", &json!([op]))["results"][0].clone()
    }

    fn take(&mut self) -> Value {
        self.pop("q", ONE).remove(0)
    }

    fn resolve(&mut self, query: &str) -> (u16, Value) {
        self.client.send("GET", &format!("/api/v1/jobs/resolve?queue=q&{query}"), "")
    }

    fn cancel_job(&mut self, id: &str) -> (u16, Value) {
        let body = json!({"queue": "q", "transactionId": id}).to_string();
        self.client.send("POST", "/api/v1/jobs/cancel", &body)
    }

    /// Stores a progress or a checkpoint, with the other fields of a transaction.
    fn note(&mut self, job: &Value, (field, value): (&str, Value), mut rest: Value) -> Value {
        rest["job"] = place_of(job);
        rest["job"]["leaseId"] = job["leaseId"].clone();
        rest["job"][field] = value;
        self.client.post("/api/v1/transaction", &rest)
    }

    fn running(&mut self, job: &Value) -> Value {
        let body = json!({"entries": [place_of(job)], "checkpoints": true});
        self.client.post("/api/v1/jobs/running", &body)["entries"][0].clone()
    }

    fn looked_up(&mut self, id: &str) -> Value {
        self.client.get(&format!("/api/v1/jobs?queue=q&transactionId={id}"))["jobs"][0].clone()
    }

    /// Completes a job with a result, and returns the result's path.
    fn complete(&mut self, job: &Value, value: &str) -> String {
        let body = json!({"operations": [ack_of(job, "completed")], "kv": [result_of(job, value)],
            "idempotencyKey": job["id"]});
        let done = self.client.post("/api/v1/transaction", &body);
        assert_eq!(done["results"][1]["value"], json!({"value": value}), "{done}");
        result_path(job)
    }

    fn erase_acme(&mut self) {
        let body = json!({"queue": "q", "key": "acme"}).to_string();
        let (_, begun) = self.client.send("POST", "/api/v1/erasures", &body);
        let path = format!("/api/v1/erasures/{}", begun["id"].as_str().unwrap());
        eventually(|| self.node.get(&path)["status"] == "done");
    }
}

fn with_jobs(settings: &[(&str, &str)]) -> Rig {
    let mut rig = Rig::with(settings);
    assert_eq!(rig.prepare("q"), "/");
    rig
}

fn place_of(job: &Value) -> Value {
    json!({"queue": "q", "partition": job["partition"], "consumerGroup": "g", "offset": job["offset"]})
}

fn ack_of(job: &Value, status: &str) -> Value {
    json!({"type": "ack", "transactionId": job["transactionId"], "partitionId": job["partitionId"],
        "leaseId": job["leaseId"], "consumerGroup": "g", "status": status})
}

fn result_of(job: &Value, value: &str) -> Value {
    let key = format!("g/{}", job["id"].as_str().unwrap());
    json!({"op": "put", "ns": "queen-results", "key": key, "value": {"value": value}, "ttlSeconds": 3600})
}

fn result_path(job: &Value) -> String {
    format!("/api/v1/kv/queen-results/g/{}", job["id"].as_str().unwrap())
}

#[test]
fn a_single_node_shows_its_version_before_its_first_write() {
    let raft = &Rig::new().node.get("/health")["raft"];
    assert_eq!(raft["clusterVersion"], raft["kinds"]);
}

#[test]
fn only_a_queue_without_messages_is_set_up_for_jobs() {
    let mut rig = Rig::new();
    rig.pop("awaited", "consumerGroup=g");
    rig.push("used", "p", 0..1);
    rig.configure("configured", &json!({"retryLimit": 7}));
    let queues = ["new", "awaited", "used", "configured", "new"];
    let separators = queues.map(|queue| rig.prepare(queue));
    assert_eq!(json!(separators), json!(["/", "/", null, "/", "/"]));
    let options = |queue| rig.configure(queue, &json!({}))["options"]["unorderedSpread"] == true;
    assert_eq!(queues.map(options), [true, true, false, true, true]);
}

#[test]
fn a_queue_gets_the_preset_after_its_deletion_and_after_a_change_of_the_default() {
    let mut rig = with_jobs(&[("QUEEN_DEFAULT_PRESET", "none")]);
    rig.pop("awaited", "consumerGroup=g");
    rig.client.send("DELETE", "/api/v1/resources/queues/q", "");
    rig.enqueue("acme/spread-0", "early", &json!(1));
    let mut rig = rig.restarted(&[("QUEEN_DEFAULT_PRESET", "recommended")]);
    assert_eq!([rig.prepare("q"), rig.prepare("awaited")], ["/", "/"]);
}

#[test]
fn a_job_is_resolved_and_cancelled_by_its_id() {
    let mut rig = with_jobs(&[]);
    let timer = rig.timer(json!({}));
    rig.timer(json!({"timerKey": "nightly", "txn": "nightly", "cron": "@daily", "delayMs": null}));
    let (_, found) = rig.resolve("transactionId=later&key=acme");
    assert_eq!([&found["scheduled"], &found["kind"]], [&json!(true), &json!("report")]);
    assert_eq!(found["messageId"], timer["messageId"]);
    for id in ["nightly", "k", "missing"] {
        assert_eq!(rig.cancel_job(id).1["code"], "job_not_found", "{id}");
    }
    assert_eq!(rig.cancel_job("later").1["timers"], 1);
    assert_eq!(rig.resolve("transactionId=later").0, 404);

    rig.enqueue("acme/1", "twice", &json!(1));
    let job = rig.take();
    rig.enqueue("globex/1", "twice", &json!(1));
    assert_eq!(rig.cancel_job("twice").1["code"], "ambiguous_job");
    assert_eq!(rig.resolve("transactionId=twice&key=acme").1["messageId"], job["id"]);
    assert_eq!(rig.looked_up("twice")["kind"], "mail.send");
    assert_eq!(rig.running(&job), json!({"cancelled": false}));
    let body = json!({"queue": "q", "transactionId": "twice", "key": "acme"});
    assert_eq!(rig.client.post("/api/v1/jobs/cancel", &body)["heldBy"], json!(["g"]));
    assert_eq!(rig.running(&job), json!({"cancelled": true}));
    assert_eq!(rig.note(&job, ("checkpoint", json!(1)), json!({}))["reason"], "job_cancelled");
}

#[test]
fn a_checkpoint_commits_with_its_writes_and_ends_with_the_job() {
    for partition in ["acme/1", "acme/spread-0"] {
        let mut rig = with_jobs(&[]);
        rig.enqueue(partition, "export", &json!(1));
        let first = rig.take();
        let push =
            json!({"operations": [{"type": "push", "items": [{"queue": "out", "payload": 1}]}]});
        assert_eq!(rig.note(&first, ("checkpoint", json!(null)), push.clone())["success"], true);
        assert_eq!(rig.running(&first), json!({"cancelled": false, "checkpoint": null}));
        rig.note(&first, ("checkpoint", json!({"row": 7})), json!({}));
        rig.note(&first, ("progress", json!(0.5)), json!({}));
        assert_eq!(rig.looked_up("export")["groups"][0]["progress"]["value"], 0.5);
        rig.ack(Some("g"), std::slice::from_ref(&first), "retry");

        drop(rig.client);
        let mut rig = Rig::over(rig.node.crashed_and_restarted(&[]));
        let second = rig.take();
        assert_eq!(rig.note(&first, ("checkpoint", json!(9)), push)["reason"], "rejected_ack");
        assert_eq!(rig.pop("out", "batch=9").len(), 1);
        assert_eq!(rig.running(&second)["checkpoint"], json!({"row": 7}));

        rig.ack(Some("g"), std::slice::from_ref(&second), "completed");
        rig.client.post(
            "/api/v1/consumer-groups/g/queues/q/seek",
            &json!({"timestamp": "2020-01-01T00:00:00Z"}),
        );
        let third = rig.take();
        assert_eq!(rig.running(&third), json!({"cancelled": false}));
        rig.note(&third, ("progress", json!(1)), json!({}));
        rig.ack(Some("g"), std::slice::from_ref(&third), "completed");
        assert_eq!(rig.looked_up("export")["groups"][0]["progress"], Value::Null);
    }
}

#[test]
fn an_invalid_note_is_refused() {
    let mut rig = with_jobs(&[]);
    rig.enqueue("acme/1", "export", &json!(1));
    let job = rig.take();
    for (fields, text) in [
        (json!({}), "give one of"),
        (json!({"progress": 1, "checkpoint": 1}), "give one of"),
        (json!({"progress": "x".repeat(4096)}), "the limit is 4096"),
        (json!({"progres": 1}), "unknown field"),
        (json!({"progress": 1, "leaseId": "x"}), "leaseId must be a UUID"),
    ] {
        let mut note = place_of(&job);
        note["leaseId"] = job["leaseId"].clone();
        note.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        let body = json!({"job": note}).to_string();
        let (status, refusal) = rig.client.send("POST", "/api/v1/transaction", &body);
        assert!(status == 400 && refusal.to_string().contains(text), "{refusal}");
    }
}

#[test]
fn an_unknown_kind_uses_no_attempt() {
    let mut rig = with_jobs(&[]);
    rig.configure("q", &json!({"maxDeliveries": 2, "retryLimit": 1}));
    rig.enqueue("acme/1", "new", &json!(1));
    rig.enqueue("acme/1", "behind", &json!(1));
    let mut attempts = Vec::new();
    for _ in 0..5 {
        let job = rig.take();
        assert_eq!(job["transactionId"], "new");
        attempts.push(job["deliveryAttempt"].as_u64().unwrap());
        let mut ack = ack_of(&job, "retry");
        (ack["delayMs"], ack["unknownKind"]) = (json!(1), json!("mail.send"));
        assert_eq!(
            rig.client.post("/api/v1/transaction", &json!({"operations": [ack]}))["success"],
            true
        );
    }
    assert_eq!(attempts, [1; 5]);
    let state = &rig.looked_up("new")["groups"][0];
    assert_eq!(state["lastError"]["error"], r#"no handler for the kind "mail.send""#);
    assert_eq!((&state["failures"], rig.letters("q").len()), (&json!(0), 0));
}

/// Leaves a result, a failed result, a timer, a progress and a checkpoint, each with `secret`.
/// Returns the paths of the results.
fn leave_everything(rig: &mut Rig, key: &str, secret: &str) -> [String; 2] {
    let partition = format!("{key}/1");
    rig.enqueue(&partition, "done", &json!(secret));
    let done = rig.take();
    let completed = rig.complete(&done, secret);
    rig.enqueue(&partition, "dead", &json!(secret));
    let dead = rig.take();
    rig.ack(Some("g"), std::slice::from_ref(&dead), "dlq");
    rig.client.post("/api/v1/kv", &json!([result_of(&dead, secret)]));
    rig.timer(json!({"timerKey": key, "partition": partition, "payload": {"text": secret}}));
    rig.enqueue(&partition, "running", &json!(secret));
    let running = rig.take();
    for field in ["progress", "checkpoint"] {
        assert_eq!(rig.note(&running, (field, json!(secret)), json!({}))["success"], true);
    }
    assert_eq!(rig.running(&running)["checkpoint"], secret);
    [completed, result_path(&dead)]
}

#[test]
fn an_erasure_leaves_nothing_of_a_customers_jobs() {
    let mut rig = with_jobs(&[]);
    let erased = leave_everything(&mut rig, "acme", "erased-secret");
    let kept = leave_everything(&mut rig, "globex", "other-secret");
    let mut rig = rig.restarted(&[]);
    assert!(!files_with("erased-secret", &rig.node.data_dir()).is_empty());
    rig.erase_acme();
    let left = files_with("erased-secret", &rig.node.data_dir());
    assert!(left.is_empty(), "{left:?}");
    assert_eq!(erased.map(|path| rig.node.get(&path)["found"] == true), [false; 2]);
    assert_eq!(kept.map(|path| rig.node.get(&path)["value"]["value"] == "other-secret"), [true; 2]);
    let progress = rig.client.get("/api/v1/jobs?queue=q&transactionId=running");
    assert_eq!(progress["jobs"][0]["groups"][0]["progress"]["value"], "other-secret");
}

#[test]
fn what_a_handler_stores_is_encrypted_with_its_queue() {
    let mut rig = with_jobs(&[KEY]);
    rig.configure("q", &json!({"encryptionEnabled": true}));
    let results = leave_everything(&mut rig, "acme", "plain-secret");
    let mut rig = rig.restarted(&[KEY]);
    assert_eq!(files_with("plain-secret", &rig.node.data_dir()).len(), 0);
    assert_eq!(
        results.map(|path| rig.node.get(&path)["value"]["value"] == "plain-secret"),
        [true; 2]
    );
    let page = rig
        .client
        .post("/api/v1/kv", &json!([{"op": "getPrefix", "ns": "queen-results", "prefix": "g/"}]));
    assert_eq!(page.to_string().matches("plain-secret").count(), 2, "{page}");
    assert_eq!(rig.looked_up("running")["groups"][0]["progress"]["value"], "plain-secret");
}

#[test]
fn dead_letters_are_selected_by_error_and_content() {
    let mut rig = with_jobs(&[]);
    for n in 0..6 {
        rig.enqueue("acme/1", &n.to_string(), &json!({"n": n}));
        let mut ack = ack_of(&rig.take(), "dlq");
        ack["error"] = json!(if n % 2 == 0 { "bad address" } else { "timeout" });
        rig.client.post("/api/v1/transaction", &json!({"operations": [ack]}));
    }
    let ids = |rig: &Rig, query: &str| {
        let page = rig.node.get(&format!("/api/v1/dlq?queue=q&{query}"));
        let ids: String =
            rows(&page["messages"]).filter_map(|it| it["transactionId"].as_str()).collect();
        (ids, page["total"].as_u64().unwrap())
    };
    let filter = |json: Value| {
        let bytes = json.to_string().into_bytes().into_iter();
        bytes.fold("where=".to_owned(), |text, byte| format!("{text}%{byte:02X}"))
    };
    let low = filter(json!([{"field": "data.n", "op": "<", "value": 3}]));
    let of_kind = filter(json!([{"field": "headers.kind", "op": "=", "value": "other"}]));
    assert_eq!(ids(&rig, "error=address&limit=2"), ("42".to_owned(), 3));
    assert_eq!(ids(&rig, &format!("error=address&{low}")), ("20".to_owned(), 2));
    assert_eq!(ids(&rig, &of_kind).1, 0);
    for query in ["error=", "where=", "where=nonsense"] {
        assert_eq!(rig.client.send("DELETE", &format!("/api/v1/dlq?queue=q&{query}"), "").0, 400);
    }
    assert_eq!(rig.client.send("DELETE", "/api/v1/dlq?queue=q&error=timeout", "").1["deleted"], 3);
    assert_eq!(
        rig.client.send("POST", &format!("/api/v1/dlq/replay?queue=q&{low}"), "").1["replayed"],
        2
    );
    assert_eq!(ids(&rig, ""), ("4".to_owned(), 1));
}

#[test]
fn a_repair_reaches_only_its_group_also_beside_a_shared_copy() {
    let mut rig = with_jobs(&[]);
    rig.enqueue("acme/1", "mail", &json!("wrong"));
    let other = "consumerGroup=h&subscriptionMode=all&batch=9";
    for (group, query) in [("g", ONE), ("h", other)] {
        let popped = rig.pop("q", query);
        rig.ack(Some(group), &popped, "dlq");
    }
    let letters = rig.letters("q");
    let path = |at: usize| format!("/api/v1/dlq/{}/replay", letters[at]["id"].as_str().unwrap());
    rig.client.post(&path(0), &json!({"failedGroupOnly": false}));
    let refused = json!({"payload": 1, "failedGroupOnly": false}).to_string();
    assert_eq!(rig.client.send("POST", &path(1), &refused).0, 400);
    rig.client.post(&path(1), &json!({"payload": "repaired-secret"}));

    let payloads =
        |popped: &[Value]| json!(popped.iter().map(|it| &it["data"]).collect::<Vec<_>>());
    assert_eq!(payloads(&rig.pop("q", other)), json!(["wrong"]));
    let own = [(); 2].map(|()| {
        let job = rig.take();
        rig.ack(Some("g"), std::slice::from_ref(&job), "completed");
        job
    });
    assert_eq!(payloads(&own), json!(["wrong", "repaired-secret"]));
    assert_eq!([&own[1]["transactionId"], &own[1]["headers"]["kind"]], ["mail", "mail.send"]);
    let offsets = ["g", "h"].map(|group| {
        rig.resolve(&format!("transactionId=mail&consumerGroup={group}")).1["offset"].clone()
    });
    assert_eq!(offsets, [2, 1]);
    rig.node.wait_for_line("because it has a payload");
    assert!(!rig.node.logged().contains("repaired-secret"));
}

#[test]
fn a_timer_is_run_early() {
    let mut rig = with_jobs(&[]);
    let run = |txn: Value| json!({"op": "run", "txn": txn});
    let set = rig.timer(json!({}));
    assert_eq!(rig.timer(run(Value::Null))["txn"], "later");
    let job = rig.take();
    assert_eq!(job["id"], set["messageId"]);
    rig.ack(Some("g"), &[job], "completed");
    assert_eq!(rig.timer(run(Value::Null))["status"], "absent");

    let set = rig.timer(json!({"cron": "@yearly", "delayMs": null}));
    for txn in [json!("extra"), json!("extra"), Value::Null] {
        assert_eq!(rig.timer(run(txn))["status"], "due");
    }
    let mut ids = Vec::new();
    for _ in 0..2 {
        let job = rig.take();
        assert_eq!(job["headers"]["kind"], "report");
        ids.push(job["transactionId"].as_str().unwrap().to_owned());
        rig.ack(Some("g"), &[job], "completed");
    }
    assert!(ids[0] == "extra" && ids[1].starts_with("later@run-"), "{ids:?}");
    assert_eq!(rig.node.get("/api/v1/timers/q/k")["deliverAt"], set["deliverAt"]);
}

#[test]
fn a_debounce_ends_at_its_longest_wait() {
    let mut rig = with_jobs(&[]);
    let edit = json!({"timerKey": "debounce:index", "delayMs": 3_600_000, "maxWaitMs": 3_600_000});
    let first = rig.timer(edit.clone());
    assert_eq!(rig.timer(edit)["deliverAt"], first["deliverAt"]);
    rig.timer(json!({"timerKey": "debounce:index", "maxWaitMs": 1, "payload": {"edit": 3}}));
    assert_eq!(rig.take()["data"], json!({"edit": 3}));
}
