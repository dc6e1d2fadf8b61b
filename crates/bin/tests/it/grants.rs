//! Grants, tenant claims, audit lines and `queen token create`, against a real node.

mod commands;
mod confined;
mod credentials;
mod jobs;
mod keys;
mod letters;
mod outside;
mod parameters;
mod removal;
mod routes;
mod tenants;
mod tokens;
mod unordered;

use serde_json::{Value, json};

use crate::client::call_at;
use crate::cluster::trio::{Trio, wait_or};
use crate::program::Program;

const SECRET: &str = "a secret of the tests, 32 bytes long or more";
pub(crate) const AUTH: [(&str, &str); 2] = [("JWT_ENABLED", "true"), ("JWT_SECRET", SECRET)];

/// A client with a token.
struct Caller {
    address: String,
    header: String,
}

impl Caller {
    fn new(address: &str, claims: &Value) -> Self {
        Self::with_token(address, &crate::auth::token(SECRET, claims))
    }

    fn with_token(address: &str, token: &str) -> Self {
        Self { address: address.to_owned(), header: format!("Authorization: Bearer {token}\r\n") }
    }

    fn admin(address: &str) -> Self {
        Self::new(address, &json!({"sub": "root", "role": "admin"}))
    }

    fn granted(address: &str, grants: &str) -> Self {
        Self::new(address, &json!({"sub": "d1", "queen_grants": grants}))
    }

    /// `request` is the method, the path and optionally a body, separated by spaces.
    fn send(&self, request: &str) -> (u16, String) {
        let mut parts = request.splitn(3, ' ');
        let mut next = || parts.next().unwrap_or_default();
        call_at(&self.address, &self.header, (next(), next(), next()))
    }

    fn ok(&self, request: &str) -> Value {
        let (status, body) = self.send(request);
        assert!((200..300).contains(&status), "{request}: {status} {body}");
        serde_json::from_str(&body).unwrap_or_default()
    }

    fn refused(&self, request: &str) -> String {
        let (status, body) = self.send(request);
        assert_eq!(status, 403, "{request}: {body}");
        body
    }

    /// Pops the next message of a partition for the group `g`.
    fn pop(&self, queue: &str, partition: &str) -> Value {
        let query = "consumerGroup=g&subscriptionMode=all&batch=1&leaseSeconds=600";
        self.ok(&format!("GET /api/v1/pop/queue/{queue}/partition/{partition}?{query}"))["messages"]
            [0]
        .clone()
    }
}

fn push(places: &[(&str, &str)]) -> String {
    let item =
        |(queue, name): &(&str, &str)| json!({"queue": queue, "partition": name, "payload": 1});
    format!("POST /api/v1/push {}", json!({"items": places.iter().map(item).collect::<Vec<_>>()}))
}

fn ack_of(message: &Value) -> Value {
    json!({"type": "ack", "transactionId": message["transactionId"], "partitionId": message["partitionId"],
        "consumerGroup": "g", "status": "completed"})
}

fn start(settings: &[(&str, &str)]) -> Program {
    Program::fresh(&[&AUTH[..], settings].concat())
}

const DEVICE: &str = "produce,consume,read queue=q partition={sub}; write kv=n key={sub}/*";

#[test]
fn each_transaction_of_a_batch_needs_its_own_grants() {
    let node = start(&[]);
    let (admin, device) = (Caller::admin(node.address()), Caller::granted(node.address(), DEVICE));
    admin.ok(&push(&[("secret", "d1"), ("secret", "d1")]));
    admin.pop("secret", "d1");
    let to = |queue: &str| json!({"operations": [{"type": "push", "items": [{"queue": queue, "partition": "d1", "payload": 1}]}]});
    let body = json!({"transactions": [to("secret"), to("q")]});
    let outcomes = device.ok(&format!("POST /api/v1/transaction/batch {body}"));
    assert_eq!(
        (&outcomes[0]["status"], &outcomes[0]["body"]["code"]),
        (&json!(403), &json!("forbidden"))
    );
    assert_eq!(outcomes[1]["body"]["success"], true, "{outcomes}");

    let body = json!({"transactions": [to("q")]});
    let done =
        device.ok(&format!("POST /api/v1/transaction/batch/pop/secret?consumerGroup=g {body}"));
    assert_eq!(done["result"][0]["body"]["success"], true, "{done}");
    assert_eq!((&done["next"], &done["nextError"]["code"]), (&Value::Null, &json!("forbidden")));
}

#[test]
fn each_part_of_an_ack_needs_its_own_grants() {
    let node = start(&[]);
    let (admin, device) = (Caller::admin(node.address()), Caller::granted(node.address(), DEVICE));
    admin.ok(&push(&[("secret", "d1"), ("secret", "d1"), ("q", "d1"), ("q", "d1")]));
    let part = |queue: &str| {
        let query = "consumerGroup=g&batch=1&partition=d1";
        json!({"queue": queue, "query": query, "body": ack_of(&admin.pop(queue, "d1"))})
    };
    let body = json!({"parts": [part("secret"), part("q")]});
    let outcomes = device.ok(&format!("POST /api/v1/ack/parts {body}"));
    assert_eq!(outcomes[0]["status"], 403, "{outcomes}");
    assert_eq!(outcomes[1]["body"]["next"]["messages"][0]["offset"], 1, "{outcomes}");
}

#[test]
fn a_forbidden_pop_does_not_undo_the_write_before_it() {
    let node = start(&[]);
    let (admin, device) = (Caller::admin(node.address()), Caller::granted(node.address(), DEVICE));
    admin.ok(&push(&[("q", "d1"), ("q", "d1"), ("q", "d1"), ("q", "other"), ("secret", "d1")]));
    let query = "consumerGroup=g&subscriptionMode=all&batch=1&partition=d1";
    let ack = ack_of(&device.pop("q", "d1"));
    let acked = device.ok(&format!("POST /api/v1/ack/pop/secret?{query} {ack}"));
    assert_eq!(acked["result"][0]["success"], true, "{acked}");
    let body = json!({"operations": [ack_of(&device.pop("q", "d1"))]});
    let committed = device.ok(&format!("POST /api/v1/transaction/pop/secret?{query} {body}"));
    assert_eq!(committed["result"]["success"], true, "{committed}");
    for response in [acked, committed] {
        assert_eq!(response["next"], Value::Null, "{response}");
        assert_eq!(response["nextError"]["code"], "forbidden", "{response}");
    }
    assert_eq!(admin.pop("secret", "d1")["deliveryAttempt"], 1);

    // A forbidden write leaves nothing leased.
    let foreign = ack_of(&admin.pop("q", "other"));
    device.refused(&format!("POST /api/v1/ack/pop/q?{query} {foreign}"));
    let wait = "consumerGroup=g&wait=true&timeout=20000";
    let path = format!("GET /api/v1/pop/queue/q/partition/d1?{wait}");
    let message = &device.ok(&path)["messages"][0];
    assert_eq!((&message["offset"], &message["deliveryAttempt"]), (&json!(2), &json!(1)));
}

#[test]
fn a_device_reaches_only_its_own_partition() {
    let node = start(&[]);
    let (admin, device) = (Caller::admin(node.address()), Caller::granted(node.address(), DEVICE));
    admin.ok(&push(&[("q", "other")]));
    device.refused(&push(&[("q", "d1"), ("q", "d10")]));
    assert_eq!(admin.pop("q", "d1"), Value::Null);
    device.ok(&push(&[("q", "d1")]));
    assert!(device.refused("GET /api/v1/pop/queue/q").contains("all partitions"));
    device.refused("GET /api/v1/pop?namespace=ns");
    let (own, other) = (device.pop("q", "d1"), admin.pop("q", "other"));

    let extend = |message: &Value| {
        let lease = message["leaseId"].as_str().unwrap();
        device.ok(&format!("POST /api/v1/lease/{lease}/extend {{\"seconds\":60}}"))["success"]
            .clone()
    };
    assert_eq!((extend(&own), extend(&other)), (json!(true), json!(false)));
    let (lease, id) = (other["leaseId"].as_str().unwrap(), &other["partitionId"]);
    let release =
        format!("POST /api/v1/lease/{lease}/release-partitions {{\"partitionIds\":[{id}]}}");
    assert_eq!(device.ok(&release)["released"], 0);
    let refusal = device.refused(&format!("POST /api/v1/ack {}", ack_of(&other)));
    assert!(!refusal.contains("other"), "{refusal}");
    let missing = json!({"transactionId": "t", "partitionId": "999", "consumerGroup": "g"});
    assert_eq!(device.ok(&format!("POST /api/v1/ack {missing}"))[0]["success"], false);

    let put = |key| json!([{"op": "put", "ns": "n", "key": key, "value": 1, "forever": true}]);
    let timer = |key, partition| {
        json!([{"op": "schedule", "queue": "q", "timerKey": key, "partition": partition, "delayMs": 600_000,
            "txn": "t", "payload": "MQ=="}])
    };
    let position =
        |name| json!([{"queue": "q", "partition": name, "consumerGroup": "h", "offset": 0}]);
    let pushing =
        |name| json!({"type": "push", "items": [{"queue": "q", "partition": name, "payload": 2}]});
    let allowed = json!({"operations": [ack_of(&own), pushing("d1")], "kv": put("d1/k"),
        "timers": timer("d1/t", "d1"), "positions": position("d1")});
    for (field, value) in [
        ("operations", json!([ack_of(&own), ack_of(&other)])),
        ("operations", json!([ack_of(&own), pushing("other")])),
        ("kv", put("other/k")),
        ("timers", timer("d1/t", "other")),
        ("timers", timer("other/t", "d1")),
        ("timers", timer("d1/nested/t", "d1")),
        ("timers", timer("t", "d1")),
        ("positions", position("other")),
    ] {
        let mut transaction = allowed.clone();
        transaction[field] = value;
        device.refused(&format!("POST /api/v1/transaction {transaction}"));
    }
    assert_eq!(device.ok("GET /api/v1/kv/n/d1/k")["found"], false);
    assert_eq!(device.ok(&format!("POST /api/v1/transaction {allowed}"))["success"], true);
    assert_eq!(device.ok("GET /api/v1/timers/q/d1/t")["found"], true);
    device.refused("DELETE /api/v1/timers/q/other/t");
    device.refused("GET /api/v1/timers/q");
    let list = |prefix| {
        format!("POST /api/v1/resources/kv/list {}", json!({"namespace": "n", "prefix": prefix}))
    };
    device.ok(&list("d1/"));
    device.refused(&list("d1"));
    device.ok("GET /api/v1/messages?queue=q&partition=d1");
    device.refused("GET /api/v1/messages?queue=q");
    assert!(!device.ok("GET /api/v1/consumer-groups/g").to_string().contains("other"));
}

#[test]
fn the_manager_of_one_group_cannot_resume_the_expiry_of_its_queue() {
    let node = start(&[]);
    let resume = r#"POST /api/v1/expiry/resume {"queue":"q"}"#;
    Caller::granted(node.address(), "manage queue=q group=g").refused(resume);
    Caller::granted(node.address(), "manage queue=q").ok(resume);
}

#[test]
fn a_group_sees_no_errors_or_traces_of_another_group() {
    let node = start(&[]);
    let admin = Caller::admin(node.address());
    let billing = Caller::granted(node.address(), "consume,read queue=q group=billing");
    admin.ok(&push(&[("q", "p")]));
    let mut ack = ack_of(&admin.pop("q", "p"));
    (ack["status"], ack["error"]) = (json!("dlq"), json!("hidden"));
    admin.ok(&format!("POST /api/v1/ack {ack}"));
    let trace = |group, data| {
        let trace = json!({"transactionId": ack["transactionId"], "partitionId": "1", "consumerGroup": group, "data": data});
        format!("POST /api/v1/traces {trace}")
    };
    admin.ok(&trace("g", "hidden"));
    billing.refused(&trace("g", "forged"));
    billing.ok(&trace("billing", "own"));
    let id = ack["transactionId"].as_str().unwrap();
    for (kind, shown) in [("messages", id), ("traces", "own")] {
        let request = format!("GET /api/v1/{kind}/1/{id}");
        assert!(admin.ok(&request).to_string().contains("hidden"));
        let seen = billing.ok(&request).to_string();
        assert!(seen.contains(shown) && !seen.contains("hidden"), "{seen}");
    }
}

#[test]
fn a_namespace_pop_takes_only_from_granted_queues_through_a_follower() {
    let trio = Trio::start(&AUTH);
    let address = trio.http((trio.leader() + 1) % 3);
    let (admin, worker) =
        (Caller::admin(&address), Caller::granted(&address, "consume queue=ns.a group=g"));
    for queue in ["ns.a", "ns.b"] {
        admin.ok(&format!("POST /api/v1/configure {}", json!({"queue": queue, "namespace": "ns"})));
        admin.ok(&push(&[(queue, queue)]));
    }
    let pop = "GET /api/v1/pop?namespace=ns&subscriptionMode=all&partitions=8&consumerGroup=";
    wait_or("the other group is not refused", || worker.send(&format!("{pop}h")).0 == 403);
    let popped = worker.ok(&format!("{pop}g"));
    assert_eq!(popped["messages"].as_array().unwrap().len(), 1, "{popped}");
    assert_eq!(popped["messages"][0]["partition"], "ns.a");
    assert_eq!(worker.send(&format!("{pop}g")).0, 204);
    assert!(!admin.ok("GET /api/v1/consumer-groups").to_string().contains("ns.b"));
    worker.refused(&push(&[("ns.a", "p")]));
}

#[test]
fn roles_and_grants_combine_as_documented() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, r#"{"billing": ["produce queue=invoices"]}"#).unwrap();
    let node = start(&[("JWT_ROLE_GRANTS_FILE", file.path().to_str().unwrap())]);
    let granted = "produce queue=invoices";
    for (claims, expected) in [
        (json!({"queen_grants": granted}), [201, 403]),
        (json!({"queen_grants": granted, "role": "admin"}), [201, 403]),
        (json!({"queen_grants": granted, "role": "read-only"}), [403, 403]),
        (json!({"queen_grants": [], "role": "admin"}), [403, 403]),
        (json!({"queen_grants": "", "role": "admin"}), [403, 403]),
        (json!({"queen_grants": "produce queues=*", "role": "admin"}), [403, 403]),
        (json!({"queen_grants": "produce queue={sub}*"}), [403, 403]),
        (json!({"roles": ["billing", "read-only"]}), [201, 403]),
        (json!({"roles": ["billing", "write-only"]}), [201, 201]),
        (json!({"roles": ["shipping"]}), [403, 403]),
    ] {
        let caller = Caller::new(node.address(), &claims);
        let statuses = ["invoices", "orders"].map(|queue| caller.send(&push(&[(queue, "p")])).0);
        assert_eq!(statuses, expected, "{claims}");
    }
    std::fs::write(&file, r#"{"read-only": ["read queue=invoices"]}"#).unwrap();
    let settings = [&AUTH[..], &[("JWT_ROLE_GRANTS_FILE", file.path().to_str().unwrap())]].concat();
    let error = Program::start(tempfile::tempdir().unwrap().path(), &settings).err().unwrap();
    assert!(error.contains("JWT_ROLE_GRANTS_FILE") && error.contains("built-in"), "{error}");
}

#[test]
fn the_tenant_comes_from_the_token() {
    let proxy = [("QUEEN_TENANCY_HEADER", "true"), ("QUEEN_KV_TRUSTED_PROXY", "true")];
    let node = start(&[&proxy[..], &[("JWT_TENANT_CLAIM", "org.id")]].concat());
    let of =
        |org: Value| Caller::new(node.address(), &json!({"role": "admin", "org": {"id": org}}));
    let (mut acme, other) = (of(json!("acme")), of(json!(7)));
    acme.ok(&push(&[("q", "p")]));
    assert_eq!(other.pop("q", "p"), Value::Null);
    assert_eq!(of(json!("*")).pop("q", "p"), Value::Null);
    of(json!("*")).ok("GET /api/v1/system/kv-timers");
    of(Value::Null).refused("POST /api/v1/backup");
    Caller::admin(node.address()).refused("POST /api/v1/backup");
    assert_eq!(acme.pop("q", "p")["data"], 1);
    let default = of(json!("00000000-0000-0000-0000-000000000001"));
    for caller in [&acme, &default] {
        caller.refused("POST /api/v1/backup");
        caller.refused("GET /api/v1/system/kv-timers");
        caller.refused("GET /api/v1/system/settings");
    }
    of(json!(["acme"])).refused(&push(&[("q", "p")]));
    let without = Caller::new(node.address(), &json!({"role": "read-write"}));
    assert!(without.refused(&push(&[("q", "p")])).contains("org.id"));
    acme.header.push_str("x-queen-tenant: 00000000-0000-0000-0000-000000000001\r\n");
    acme.refused("GET /api/v1/resources/queues");
}

#[test]
fn administrative_requests_are_audited_with_their_subject() {
    let node = start(&[]);
    let admin = Caller::new(node.address(), &json!({"sub": "ann\nINFO forged", "role": "admin"}));
    admin.ok(&push(&[("q", "p")]));
    admin.ok(&format!("POST /api/v1/configure {}{{\"queue\":\"q\"}}", " ".repeat(2000)));
    Caller::granted(node.address(), DEVICE).refused("DELETE /api/v1/resources/queues/q");
    Caller::new(node.address(), &json!({"sub": "bob", "role": "read-only"}))
        .refused("POST /api/v1/backup");
    admin.ok("DELETE /api/v1/resources/queues/q");
    admin.ok("GET /api/v1/resources/queues");
    let log = node.stop();
    let lines: Vec<_> = log.lines().filter(|line| line.contains(" audit ")).collect();
    let expected = [
        [r#"subject="ann\nINFO forged""#, r#"body="{\"queue\":\"q\"}""#, "status=200"],
        [r#"subject="d1""#, r#"method="DELETE""#, "status=403"],
        [r#"subject="bob""#, "/api/v1/backup", "status=403"],
        [r#"subject="ann\n"#, r#"path="/api/v1/resources/queues/q""#, "status=200"],
    ];
    assert_eq!(lines.len(), expected.len(), "{log:#?}");
    for (line, parts) in lines.iter().zip(expected) {
        assert!(parts.iter().all(|part| line.contains(part)), "{line}");
    }
}
