//! An ack that reports no success completes nothing, on any route.

use serde_json::{Value, json};

use super::Rig;

const ROUTES: [&str; 8] = [
    "ack",
    "batch",
    "whole batch",
    "ack and pop",
    "transaction",
    "transaction and pop",
    "binary",
    "cycle",
];

fn merged(mut object: Value, fields: &Value) -> Value {
    object.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    object
}

/// Pops a new message from the queue `q`, and acknowledges it with these fields. Returns the response.
fn acknowledge(rig: &mut Rig, route: &str, fields: &Value) -> (u16, Value) {
    rig.client
        .post("/api/v1/push", &json!({"items": [{"queue": "q", "partition": "p", "payload": 1}]}));
    rig.client.post("/api/v1/consumer-groups/g/queues/q/seek", &json!({"toEnd": true}));
    rig.client
        .post("/api/v1/push", &json!({"items": [{"queue": "q", "partition": "p", "payload": 2}]}));
    let message = rig.pop("q", "consumerGroup=g").remove(0);
    let plain = json!({"transactionId": message["transactionId"], "partitionId": message["partitionId"],
        "leaseId": message["leaseId"], "consumerGroup": "g"});
    let ack = merged(plain.clone(), fields);
    let transaction = json!({"operations": [merged(json!({"type": "ack"}), &ack)]});
    let (path, body) = match route {
        "ack" => ("/api/v1/ack", ack),
        "batch" => ("/api/v1/ack/batch", json!({"acknowledgments": [ack]})),
        "whole batch" => ("/api/v1/ack/batch", merged(json!({"acknowledgments": [plain]}), fields)),
        "ack and pop" => ("/api/v1/ack/pop/q?consumerGroup=g", ack),
        "transaction" => ("/api/v1/transaction", transaction),
        "transaction and pop" => ("/api/v1/transaction/pop/q?consumerGroup=g", transaction),
        "binary" => {
            let head = transaction.to_string();
            let length = u32::try_from(head.len()).unwrap().to_le_bytes();
            let body = [b"QTB1\0", &length[..], head.as_bytes(), &[0; 4]].concat();
            return rig.client.send_bytes("POST", "/api/v1/transaction", &body);
        }
        _ => {
            let query = json!({"name": "n", "source_queue": "q", "config_hash": "h"});
            let query = rig.client.post("/streams/v1/queries", &query);
            let ack = merged(json!({"leaseId": message["leaseId"]}), fields);
            let cycle = json!({"query_id": query["query_id"], "partition_id": message["partitionId"],
                "consumer_group": "g", "ack": ack});
            ("/streams/v1/cycle", cycle)
        }
    };
    rig.client.send("POST", path, &body.to_string())
}

/// The row that explains the group's backlog; `null` if it has none.
fn backlog(rig: &Rig) -> Value {
    rig.node.get("/api/v1/resources/partition-lag?queue=q&consumerGroup=g")["partitions"][0].clone()
}

#[test]
fn an_ack_that_reports_no_success_leaves_its_message() {
    let mut rig = Rig::new();
    for route in ROUTES {
        for (fields, warning) in [
            (json!({"status": "retry_later"}), r#""retry_later" is treated as failed"#),
            (json!({"status": "exception"}), r#""exception" is treated as failed"#),
            (json!({"status": "not completed"}), "is treated as failed"),
            (json!({"success": false}), ""),
            (json!({"success": "false"}), ""),
            (json!({"status": "false"}), "is treated as failed"),
            (
                json!({"status": "completed", "success": false}),
                "contradict each other: using failed",
            ),
            (json!({"status": "retry", "success": true}), "contradict each other: using retry"),
            (json!({"error": "boom"}), "with error but without status is treated as failed"),
            (json!({"ok": false}), "treated as failed"),
            (json!({"Status": "failed"}), "treated as failed"),
            (json!({"requeue": true}), "treated as failed"),
        ] {
            let (status, response) = acknowledge(&mut rig, route, &fields);
            assert_eq!(
                (status, &backlog(&rig)["lag"]),
                (200, &json!(1)),
                "{route} {fields}: {response}"
            );
            let warnings = rig.client.warnings.join("\n");
            assert!(warnings.contains(warning), "{route} {fields}: {warnings}");
        }
        let (status, response) = acknowledge(&mut rig, route, &json!({"status": false}));
        assert_eq!((status, &backlog(&rig)["lag"]), (400, &json!(1)), "{route}: {response}");
    }
}

#[test]
fn words_for_success_complete_a_message() {
    let mut rig = Rig::new();
    for route in ROUTES {
        let undocumented = ["done", "Complete", "succeeded", "ack", "processed"]
            .map(|word| json!({"status": word}));
        let documented = [
            json!({}),
            json!({"status": "", "error": null}),
            json!({"status": "OK"}),
            json!({"success": true}),
            json!({"status": "completed", "error": "of another message in the batch"}),
            json!({"result": {"total": 3}, "error": false}),
        ];
        // A stream cycle has never accepted the undocumented words.
        for fields in documented.iter().chain(undocumented.iter().filter(|_| route != "cycle")) {
            let (status, response) = acknowledge(&mut rig, route, fields);
            assert_eq!((status, backlog(&rig)), (200, Value::Null), "{route} {fields}: {response}");
        }
    }
}

#[test]
fn the_recommended_preset_refuses_an_unknown_status() {
    let mut rig = Rig::with_queue("q", &json!({"preset": "recommended"}));
    for route in ROUTES {
        for word in ["retry_later", "done"] {
            let (status, response) = acknowledge(&mut rig, route, &json!({"status": word}));
            let is_transaction = route.starts_with("transaction") || route == "binary";
            assert_eq!(status, if is_transaction { 200 } else { 400 }, "{route}: {response}");
            assert!(
                response.to_string().contains("is refused in a queue with"),
                "{route}: {response}"
            );
            assert_eq!(
                (&backlog(&rig)["reason"], &*rig.client.warnings),
                (&json!("leased"), &[][..]),
                "{route}"
            );
        }
        acknowledge(&mut rig, route, &json!({"status": "ok"}));
        assert_eq!(backlog(&rig), Value::Null, "{route}");
    }
}

#[test]
fn a_failure_in_the_query_string_is_refused() {
    let mut rig = Rig::with_messages("q", 0..1);
    let message = rig.pop("q", "").remove(0);
    assert_eq!(rig.client.send("POST", "/api/v1/ack?status=failed", &message.to_string()).0, 400);
}

#[test]
fn an_ephemeral_ack_that_reports_no_success_leaves_its_message() {
    let mut rig = Rig::new();
    for (item, batch, outcome) in [
        (json!({"success": false}), json!({}), "redelivered"),
        (json!({"error": "boom"}), json!({}), "redelivered"),
        (json!({}), json!({"status": "failed"}), "redelivered"),
        (json!({"status": "completed"}), json!({"status": "failed"}), "acked"),
    ] {
        rig.client.post("/api/v1/ephemeral/reset", &json!({"queue": "q"}));
        rig.client
            .post("/api/v1/ephemeral/push", &json!({"queue": "q", "messages": [{"payload": 1}]}));
        let popped = rig.client.get("/api/v1/ephemeral/pop?queue=q");
        let ack = merged(json!({"id": popped["messages"][0]["id"]}), &item);
        let body = merged(json!({"queue": "q", "acks": [ack]}), &batch);
        assert_eq!(
            rig.client.post("/api/v1/ephemeral/ack", &body)["results"][0]["outcome"],
            outcome,
            "{body}"
        );
    }
}

#[test]
fn the_ack_command_completes_no_message_that_has_an_error() {
    let mut rig = Rig::with_messages("q", 0..1);
    let url = rig.node.url();
    let run = |line: &Value, arguments: &[&str]| {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, format!("{line}\n")).unwrap();
        let mut command = crate::command(&[&["ack", "--url", &url], arguments].concat(), &[]);
        command.stdin(file.reopen().unwrap()).output().unwrap()
    };
    let message = rig.pop("q", "consumerGroup=g&subscriptionMode=all").remove(0);
    let marked = merged(message.clone(), &json!({"status": "failed"}));
    crate::assert_fails(&run(&marked, &[]), "line 1 reports no success");
    assert!(run(&message, &["--error", "boom"]).status.success());
    assert_eq!(rig.pop("q", "consumerGroup=g").len(), 1);
}
