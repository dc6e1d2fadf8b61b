//! Cancel, purge, caps, quotas and erase on one node.

use std::io::Read;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::Fresh;
use crate::client::{parse, rows};
use crate::cluster::trio::eventually;

/// The files below a path that have the marker, plainly or in a zstd frame.
pub(crate) fn files_with(marker: &str, path: &Path) -> Vec<PathBuf> {
    if path.is_dir() {
        return crate::dirs::paths(path).iter().flat_map(|it| files_with(marker, it)).collect();
    }
    // The ballast has only zeros, and another file may have been removed since it was listed.
    let bytes = if path.ends_with("ballast") {
        Vec::new()
    } else {
        std::fs::read(path).unwrap_or_default()
    };
    let has = |bytes: &[u8]| bytes.windows(marker.len()).any(|it| it == marker.as_bytes());
    let mut frames = (0..bytes.len())
        .map(|at| &bytes[at..])
        .filter(|rest| rest.starts_with(&[0x28, 0xb5, 0x2f, 0xfd]));
    let unpacked = |frame| {
        let mut out = Vec::new();
        // What only looks like a frame yields less, or nothing.
        drop(zstd::Decoder::with_buffer(frame).unwrap().single_frame().read_to_end(&mut out));
        out
    };
    Vec::from_iter(
        (has(&bytes) || frames.any(|frame| has(&unpacked(frame)))).then(|| path.to_owned()),
    )
}

impl Fresh {
    /// Pushes messages whose IDs are their payloads.
    pub(super) fn push_ids(&self, partition: &str, ids: &[&str]) -> (u16, Value) {
        let item =
            |id| json!({"queue": "q", "partition": partition, "transactionId": id, "payload": id});
        let (status, body) = self.node.call(
            "POST",
            "/api/v1/push",
            &json!({"items": ids.iter().map(item).collect::<Vec<_>>()}).to_string(),
        );
        (status, parse(&body))
    }

    pub(super) fn pop_from(&self, partition: &str, batch: usize) -> Value {
        self.node.get(&format!("/api/v1/pop/queue/q/partition/{partition}?consumerGroup=g&subscriptionMode=all&batch={batch}&perPartition={batch}"))
    }

    pub(super) fn ack(&self, message: &Value, status: &str) {
        let mut ack = json!({"consumerGroup": "g", "status": status, "error": format!("bad {}", message["partition"])});
        for field in ["transactionId", "partitionId", "leaseId"] {
            ack[field] = message[field].clone();
        }
        assert_eq!(self.node.post("/api/v1/ack", &ack)[0]["success"], true);
    }

    /// Consumes everything that a group has left, and returns the payloads of each partition.
    pub(super) fn drain(&self, queue: &str, group: &str) -> Value {
        let path = format!(
            "/api/v1/pop/queue/{queue}?consumerGroup={group}&subscriptionMode=all&batch=1000&partitions=64&commitOnDelivery=true"
        );
        let mut found = json!({});
        for message in crate::client::Client::new(self.node.address()).drain(&path) {
            let list = found
                .as_object_mut()
                .unwrap()
                .entry(message["partition"].as_str().unwrap())
                .or_insert(json!([]));
            list.as_array_mut().unwrap().push(message["data"].clone());
        }
        found
    }

    fn set_timer(&self, partition: &str, key: &str, delay_ms: u64) {
        let timer = json!({"op": "schedule", "queue": "q", "timerKey": key, "partition": partition, "delayMs": delay_ms, "txn": key, "payload": "Nw=="});
        self.node.post("/api/v1/timers", &json!([timer]));
    }

    fn timer_count(&self) -> usize {
        self.cli("timer list q").printed().lines().filter(|line| line.ends_with("once")).count()
    }
}

#[test]
fn an_invalid_scope_changes_nothing() {
    let rig = Fresh::new(&[]);
    rig.push_ids("a", &["1"]);
    for scope in [
        "",
        r#","partition":"""#,
        r#","partitionPrefix":"""#,
        r#","all":false"#,
        r#","partition":null"#,
        r#","all":true,"partition":null"#,
        r#","all":true,"partition":"a""#,
        r#","all":true,"partiton":"b""#,
        r#","all":true,"dryRun":null"#,
        r#","partition":"b","partition":"a""#,
    ] {
        for route in ["purge", "erasures", "export"] {
            let (status, body) = rig.node.call(
                "POST",
                &format!("/api/v1/{route}"),
                &format!(r#"{{"queue":"q"{scope}}}"#),
            );
            assert_eq!(status, 400, "{route} {scope}: {body}");
        }
    }
    assert!(rig.cli("purge q --all").failed().contains("1 message (1 unconsumed"));
    assert!(rig.cli("erase q --all").failed().contains("confirm with --yes"));
    assert_eq!(rig.drain("q", "g"), json!({"a": ["1"]}));
}

#[test]
fn a_cancel_names_the_groups_and_keeps_the_lease() {
    let mut rig = Fresh::new(&[]);
    rig.push_ids("a", &["1", "2", "3"]);
    let popped = rig.pop_from("a", 2);
    rig.ack(&popped["messages"][0], "completed");
    assert_eq!(
        rig.cli("cancel q --partition a --id 1 -y").printed(),
        "cancelled 1 message; already completed by g\n"
    );
    assert_eq!(
        rig.cli("cancel q --partition a --id 2 -y").printed(),
        "cancelled 1 message; being handled by g\n"
    );
    assert!(
        rig.cli("cancel q --partition a --id 4 -y").failed().contains("no delayed or stored job")
    );
    rig.node = rig.node.crashed_and_restarted(&[]);
    let renewed = rig
        .node
        .post(&format!("/api/v1/lease/{}/extend", popped["leaseId"].as_str().unwrap()), &json!({}));
    assert_eq!(renewed["cancelled"], json!([{"partitionId": "1", "partition": "a", "offset": 1}]));
    assert_eq!(rig.node.get("/api/v1/messages/1/2")["status"], "cancelled");
    assert_eq!(
        rows(&rig.node.get("/api/v1/messages?queue=q&status=cancelled")["messages"]).count(),
        2
    );
    assert_eq!((rig.drain("q", "g"), rig.drain("q", "other")), (json!({}), json!({"a": ["3"]})));
    rig.ack(&popped["messages"][1], "dlq");
    assert_eq!(
        (rig.drain("q", "g"), &rig.node.get("/api/v1/dlq")["total"]),
        (json!({"a": ["3"]}), &json!(0))
    );
}

#[test]
fn a_repeated_purge_spares_newer_messages_also_on_a_full_disk() {
    let mut rig = Fresh::new(&[]);
    for partition in ["a/1", "a/2", "ab"] {
        rig.push_ids(partition, &["1", "2"]);
    }
    let purge = |rig: &Fresh| {
        rig.node.post(
            "/api/v1/purge",
            &json!({"queue": "q", "partitionPrefix": "a/", "idempotencyKey": "k"}),
        )
    };
    let first = purge(&rig);
    assert_eq!(
        (&first["partitions"], &first["messages"], &first["replayed"]),
        (&json!(2), &json!(4), &json!(false))
    );
    let (_, results) = rig.push_ids("a/1", &["2", "3"]);
    assert_eq!((&results[0]["status"], &results[1]["offset"]), (&json!("duplicate"), &json!(2)));
    rig.node =
        rig.node.restarted(&[("QUEEN_RAFT_DISK_HIGH_PCT", "1"), ("QUEEN_RAFT_DISK_LOW_PCT", "1")]);
    eventually(|| rig.push_ids("ab", &["2"]).0 == 507);
    let second = purge(&rig);
    assert_eq!((&second["messages"], &second["replayed"]), (&json!(4), &json!(true)));
    assert!(rig.cli("purge q --partition ab -y").printed().starts_with("purged 2 messages"));
    assert_eq!(rig.drain("q", "g"), json!({"a/1": ["3"]}));
}

#[test]
fn a_full_key_refuses_pushes_and_holds_timers_but_no_other_key() {
    let rig = Fresh::new(&[]);
    rig.push_ids("a", &["1", "2"]);
    rig.cli("limits set q --per-key --max-backlog 3").printed();
    let (status, refused) = rig.push_ids("a", &["2", "3", "4"]);
    assert_eq!((status, &refused["code"]), (429, &json!("backlog_full")));
    let results: Vec<_> = rows(&refused["results"])
        .map(|it| (it["status"].as_str().unwrap(), it["room"].as_u64()))
        .collect();
    assert_eq!(results, [("duplicate", None), ("error", Some(1)), ("error", Some(1))]);
    let items = ["a", "b", "a"]
        .map(|partition| json!({"queue": "q", "partition": partition, "payload": 0}));
    assert_eq!(
        rig.node.post(
            "/api/v1/transaction",
            &json!({"operations": [{"type": "push", "items": items}]})
        )["reason"],
        "backlog_full"
    );

    for (partition, key) in [("a", "t1"), ("a", "t2"), ("a", "t3"), ("b", "t4")] {
        rig.set_timer(partition, key, 1);
    }
    eventually(|| rig.timer_count() == 2);
    assert!(rig.cli("push q 1 --partition a").said.contains("backlog_full"));
    let popped = rig.pop_from("a", 9);
    assert_eq!(
        rows(&popped["messages"])
            .map(|it| it["transactionId"].as_str().unwrap())
            .collect::<Vec<_>>(),
        ["1", "2", "t1"]
    );
    rig.ack(&popped["messages"][2], "completed");
    eventually(|| rig.timer_count() == 0);
    assert_eq!(rig.drain("q", "g"), json!({"a": [7, 7], "b": [7]}));
    assert_eq!(
        rig.node.call("PUT", "/api/v1/limits/q?consumerGroup=g", r#"{"maxBacklog":1}"#).0,
        400
    );
}

#[test]
fn a_quota_refuses_until_something_is_removed() {
    let mut rig = Fresh::new(&[]);
    rig.cli("quota --max-partitions 1").printed();
    rig.cli("quota --max-bytes 300").printed();
    assert_eq!(rig.push_ids("a", &["1", "2"]).0, 201);
    rig.node = rig.node.crashed_and_restarted(&[]);
    for (partition, ids) in [("b", &["1"][..]), ("a", &["3", "4", "5", "6"])] {
        assert_eq!(rig.push_ids(partition, ids).1["code"], "quota_exceeded");
    }
    rig.cli("purge q --all -y").printed();
    assert_eq!(rig.push_ids("a", &["3", "4", "5", "6"]).0, 201);
    assert!(rig.cli("quota --delete").printed().ends_with("partitions: 1, no limit\n"));
    assert_eq!(rig.push_ids("b", &["1"]).0, 201);
}

#[test]
fn an_erasure_leaves_no_byte_and_spares_the_traces_of_others() {
    const MARKER: &str = "Zq7Marker";
    let mut rig = Fresh::new(&[]);
    for partition in [MARKER, "kept"] {
        rig.push("q", partition, &[&*json!(format!("{partition} ").repeat(100)).to_string(); 3]);
        let message = rig.pop_from(partition, 1)["messages"][0].clone();
        rig.ack(&message, "dlq");
        let mut trace = json!({"transactionId": "t", "partitionId": message["partitionId"], "data": {"of": partition}});
        trace["traceNames"] = json!([partition, "shared"]);
        rig.node.post("/api/v1/traces", &trace);
        rig.set_timer(partition, partition, 3_600_000);
        rig.cli(&format!("pause q --partition {partition}")).printed();
        rig.cli(&format!("limits set q --key {partition} --rate 5")).warned("no separator");
    }
    rig.node = rig.node.restarted(&[]);
    assert!(files_with(MARKER, &rig.node.data_dir()).len() >= 3);
    let begun = rig.node.post("/api/v1/erasures", &json!({"queue": "q", "partition": MARKER}));
    assert_eq!(
        [&begun["messages"], &begun["deadLetters"], &begun["timers"]],
        [&json!(3), &json!(1), &json!(1)]
    );
    rig.node = rig.node.crashed_and_restarted(&[]);
    assert!(
        rig.cli(&format!("erasure {} --wait", begun["id"].as_str().unwrap()))
            .out
            .ends_with(": done\n")
    );
    assert_eq!(files_with(MARKER, &rig.node.data_dir()), [""; 0].map(PathBuf::from));
    rig.node = rig.node.restarted(&[]);
    assert_eq!(rig.node.get("/api/v1/traces/by-name/shared")["total"], 1);
    assert_eq!((rig.timer_count(), &rig.node.get("/api/v1/dlq")["total"]), (1, &json!(1)));
    assert!(rig.cli("pauses").printed().contains("kept"));
    assert!(rig.cli("export q --all").out.ends_with("\"messages\":3,\"deadLetters\":1}\n"));
    assert_eq!(rig.push_ids(MARKER, &["1"]).1[0]["offset"], 0);
}

#[test]
fn a_backup_has_no_deleted_dead_letter() {
    let mut rig = Fresh::new(&[]);
    for number in 0..20 {
        rig.kill_message("gone", &number.to_string(), r#""Zq7Marker""#);
    }
    rig.node = rig.node.restarted(&[]);
    rig.cli("queue delete gone -y").printed();
    rig.node = rig.node.restarted(&[]);
    let to = tempfile::tempdir().unwrap();
    assert_eq!(rig.run(&["backup", "--to", to.path().join("b").to_str().unwrap()]).code, Some(0));
    assert_eq!(files_with("Zq7Marker", &rig.node.data_dir().join("store")).len(), 1);
    assert!(to.path().join("b/store/data.mdb").exists());
    assert_eq!(files_with("Zq7Marker", &to.path().join("b/store")).len(), 0);
}

#[test]
fn a_repeated_erasure_with_a_key_is_the_same_one() {
    let rig = Fresh::new(&[]);
    rig.push_ids("a", &["1"]);
    let erase = || {
        rig.node.post(
            "/api/v1/erasures",
            &json!({"queue": "q", "partition": "a", "idempotencyKey": "k"}),
        )
    };
    let first = erase();
    rig.push_ids("a", &["2"]);
    assert_eq!((&erase()["id"], rig.drain("q", "g")), (&first["id"], json!({"a": ["2"]})));
}

#[test]
fn an_operator_names_a_tenant_without_a_proxy_and_nobody_else_can() {
    const OTHER: &str = "3f1db0e7-4b0a-5e86-af83-de7a7343d452";
    let quota = format!("quota --tenant {OTHER} --max-bytes 10");
    assert!(Fresh::new(&[]).cli(&quota).failed().contains("JWT_TENANT_CLAIM"));

    let settings = [
        ("JWT_ENABLED", "true"),
        ("JWT_SECRET", "a secret that signs tokens in tests only"),
        ("JWT_TENANT_CLAIM", "org"),
    ];
    let rig = Fresh::new(&settings);
    let as_tenant = |tenant: &str, line: &str| {
        let token = super::run_with(
            &settings,
            &["token", "create", "--subject", "s", "--role", "admin", "--tenant", tenant],
            b"",
        )
        .out;
        rig.cli(&format!("{line} --token {}", token.trim()))
    };
    as_tenant("*", &quota).printed();
    for tenant in ["*", "acme"] {
        as_tenant(tenant, "push q 1").printed();
    }
    as_tenant("*", "purge q --all -y --tenant acme").printed();
    assert_eq!(as_tenant("acme", "pop q").out, "");
    assert_ne!(as_tenant("*", "pop q").out, "");
    assert!(as_tenant(OTHER, "quota").printed().contains("of 10"));
    assert!(!as_tenant("*", "quota").printed().contains("of 10"));
    assert!(
        as_tenant("a", &format!("export q --all --tenant {OTHER}")).failed().contains("differs")
    );
}

#[test]
fn an_import_refuses_a_line_that_is_too_large_and_names_the_limit() {
    let rig = Fresh::new(&[]);
    rig.push_ids("a", &["1"]);
    let export = rig.cli("export q --all").out;
    let header = export.lines().next().unwrap();
    assert_eq!(rig.node.call("POST", "/api/v1/imports", header).0, 200);
    let path =
        format!("/api/v1/imports/{}/lines?queue=q&to=1", crate::program::field(header, "id"));
    let line = |names: std::ops::Range<u32>| {
        let names: Vec<_> = names.map(|name| name.to_string()).collect();
        let line = json!({"type": "message", "partition": "b", "transactionId": "t", "payload": 1, "consumedBy": names});
        format!("{line}\n")
    };
    for (body, limit) in [
        (line(0..10_001), "10000"),
        (line(0..6000) + &line(6000..12_000), "10000"),
        (line(0..10_000).repeat(14), "131072"),
    ] {
        let (status, refused) = rig.node.call("POST", &path, &body);
        assert!(matches!(status, 400 | 413) && refused.contains(limit), "{status} {refused:.200}");
    }

    let input = [header.as_bytes(), b"\n", &vec![b'x'; 257 << 20]].concat();
    let done = super::run(&rig.url(), &["import", "-", "-y"], &input);
    // A slow machine also prints progress.
    assert!(done.code == Some(1) && done.said.contains("268435456 bytes"), "{done:?}");
}

#[test]
fn an_erasure_removes_the_timer_id_that_an_idempotency_key_has_kept() {
    const MARKER: &str = "Zq7Marker";
    let mut rig = Fresh::new(&[]);
    let commit = |rig: &Fresh, customer: &str| {
        let item = json!({"queue": "q", "partition": customer, "payload": 1});
        let body = json!({"idempotencyKey": customer, "operations": [{"type": "push", "items": [item]}],
            "timers": [{"op": "cancel", "queue": "q", "timerKey": customer}]});
        rig.node.post("/api/v1/transaction", &body)
    };
    let first = [MARKER, "kept"].map(|customer| {
        let timer = json!({"op": "schedule", "queue": "q", "timerKey": customer, "partition": customer,
            "delayMs": 3_600_000, "txn": format!("remind-{customer}"), "payload": "MQ=="});
        rig.node.post("/api/v1/transaction", &json!({"timers": [timer]}));
        let response = commit(&rig, customer);
        assert!(response.to_string().contains(&format!("remind-{customer}")), "{response}");
        assert_eq!(commit(&rig, customer)["results"], response["results"]);
        response
    });
    rig.cli(&format!("erase q --partition {MARKER} --wait --yes")).warned("");
    assert_eq!(files_with(MARKER, &rig.node.data_dir()), [""; 0].map(PathBuf::from));
    rig.node = rig.node.restarted(&[]);
    assert_eq!(commit(&rig, "kept")["results"], first[1]["results"]);
    assert_eq!(commit(&rig, MARKER)["transactionId"], first[0]["transactionId"]);
    assert_eq!(rig.node.get("/api/v1/resources/queues/q")["totals"]["total"], 1);
}

#[test]
#[cfg(target_os = "linux")]
fn an_import_refuses_an_endless_line_with_512_mib() {
    let node = crate::program::Program::fresh(&[]);
    let header = json!({"type": "export", "version": 1, "queue": "q", "all": true, "groups": [],
        "id": "01a2e9e4-1481-7a2e-8146-60d7f23583cf", "exportedAt": "2027-01-01T00:00:00Z", "options": {}});
    let script = r#"ulimit -d 524288
        { printf %s "$1"; head -c 629145600 /dev/zero; } | "$0" import - --yes --url "$2""#;
    for (start, bytes_max) in [(String::new(), 64 << 20), (format!("{header}\n"), 256 << 20)] {
        let mut shell = std::process::Command::new("sh");
        shell.args(["-c", script, env!("CARGO_BIN_EXE_queen"), &start]);
        let output = shell.arg(format!("http://{}", node.address())).output().unwrap();
        let is_said = crate::text(&output.stderr).contains(&format!("more than {bytes_max} bytes"));
        assert!(output.status.code() == Some(1) && is_said, "{output:?}");
    }
}

#[test]
fn a_mistyped_command_gets_no_suggestion_that_removes_or_pauses() {
    let tip = |line: &str| {
        let output = crate::queen(&line.split(' ').collect::<Vec<_>>(), &[]);
        assert_eq!(output.status.code(), Some(2), "{line}");
        crate::text(&output.stderr).lines().filter(|it| it.contains("tip:")).collect::<String>()
    };
    assert!(tip("serve").ends_with("`queen dev` one for this machine"));
    assert!(tip("psuh").contains("'push'"));
    for (line, command) in [
        ("serve", "erase"),
        ("pase", "'pause'"),
        ("prge", "purge"),
        ("queue delet", "delete"),
        ("cluster remov", "remove"),
        ("help erse", "erase"),
        ("stop", "'pop'"),
        ("rm", "promote-dir"),
        ("unblock q --group g dlg", "dlq"),
    ] {
        assert!(!tip(line).contains(command), "{line}");
    }
}
