//! The commands for jobs of a kind: repairs, cancels by ID, early timers, and a customer's erasure.

use queen_testkit::relay::{Action, EVERY, Relay};
use serde_json::{Value, json};

use super::{Fresh, cells, run};
use crate::cluster::trio::eventually;

const TRACEBACK: &str =
    "Traceback (most recent call last):\n  File \"mail.py\", line 3, in send\nKeyError: 'to'";

impl Fresh {
    fn enqueue(&self, queue: &str, partition: &str, id: &str, payload: &Value) {
        self.node.post("/api/v1/jobs/prepare", &json!({"queue": queue, "partition": partition}));
        let item = json!({"queue": queue, "partition": partition, "transactionId": id,
            "payload": payload, "headers": {"kind": "mail.send"}});
        self.node.post("/api/v1/push", &json!({"items": [item]}));
    }

    /// Makes a dead letter in a partition that has its ID as its name.
    fn fail_job(&self, id: &str, payload: &Value, error: &str) {
        self.enqueue("q", id, id, payload);
        self.give_up(id, id, error);
    }

    fn give_up(&self, partition: &str, id: &str, error: &str) {
        let message = &self.pop_from(partition, 1)["messages"][0];
        let ack = json!({"transactionId": id, "partitionId": message["partitionId"],
            "leaseId": message["leaseId"], "consumerGroup": "g", "status": "dlq", "error": error});
        assert_eq!(self.node.post("/api/v1/ack", &ack)[0]["dlq"], true);
    }

    fn letter_ids(&self, filter: &str) -> Value {
        let rows = self.cli(format!("dlq q --json {filter}").trim_end()).json();
        rows.as_array().unwrap().iter().map(|row| row["transactionId"].clone()).collect()
    }
}

#[test]
fn dead_letters_are_selected_by_their_error_and_their_payload_and_repaired() {
    let rig = Fresh::new(&[]);
    for (id, error) in [("a", TRACEBACK), ("b", TRACEBACK), ("c", "Timeout"), ("d", "Timeout")] {
        rig.fail_job(id, &json!({"too": id}), error);
    }
    let table = rig.cli("dlq q --error KeyError --where data.too='a'");
    let lines: Vec<_> = table.printed().lines().map(cells).collect();
    assert_eq!((lines.len(), &lines[0][7..]), (2, &["TRANSACTION", "KIND", "ERROR"][..]));
    assert_eq!(lines[1][7..], ["a", "mail.send", "KeyError: 'to'"]);
    assert_eq!(rig.letter_ids("--error keyerror"), json!([]));

    let id = lines[1][0];
    assert!(rig.cli(&format!("dlq replay {id} --payload ada")).failed().contains("--text"));
    assert_eq!(rig.cli(&format!("dlq replay {id} --payload 1 --all-groups")).code, Some(2));
    let replayed = rig.cli(&format!(r#"dlq replay {id} --payload {{"to":"ada"}}"#));
    assert!(replayed.printed().ends_with("transactionId a\n"), "{replayed:?}");
    assert_eq!(rig.pop_from("a", 1)["messages"][0]["data"], json!({"to": "ada"}));

    let asked = rig.cli("dlq purge q --error Timeout --where data.too='c'");
    let question = "1 dead letter of queue q with the error \"Timeout\" where data.too='c' would";
    assert!(asked.failed().starts_with(question), "{asked:?}");
    assert_eq!(rig.cli("dlq purge q --where data.too='c' -y").printed(), "deleted 1\n");
    assert_eq!(rig.cli("dlq redrive q --error Timeout -y").printed(), "replayed 1, remaining 0\n");
    assert_eq!(rig.letter_ids(""), json!(["b"]));
}

#[test]
fn an_old_cluster_gets_no_flag_that_it_would_ignore() {
    let rig = Fresh::new(&[]);
    rig.push_ids("acme", &["1"]);
    let relay = Relay::start(rig.node.address().parse().unwrap()).unwrap();
    let lower = |health: &mut Value| health["raft"]["clusterVersion"] = 14.into();
    relay.on("/health", EVERY, Action::Reshape(lower));
    let cli = |line: &str| run(&relay.url(), &line.split(' ').collect::<Vec<_>>(), b"");
    for line in [
        "enqueue q bill 1",
        "dlq replay 1 --fresh",
        "dlq redrive q --fresh -y",
        "dlq q --batch 1",
        "cancel q --batch --kind done --id 1 -y",
    ] {
        assert!(cli(line).failed().contains("needs cluster version 15"), "{line}");
    }
    assert!(relay.seen("/api").is_empty());
    assert_eq!(cli("cancel q --id 1 --partition acme -y").printed(), "cancelled 1 message\n");
}

#[test]
fn a_job_is_cancelled_by_its_id_also_while_it_is_delayed() {
    let rig = Fresh::new(&[]);
    for (partition, id) in [("acme/1", "both"), ("globex/1", "both"), ("acme/2", "one")] {
        rig.enqueue("q", partition, id, &json!(1));
    }
    assert!(rig.cli("cancel q --id one").failed().contains("--yes"));
    assert_eq!(
        rig.cli("cancel q --id one -y").printed(),
        "cancelled 1 message in partition acme/2\n"
    );
    assert!(rig.cli("cancel q --id both -y").failed().contains("key or partition"));
    assert!(rig.cli("cancel q --id both --key acme -y").printed().ends_with("acme/1\n"));
    for scope in ["--key acme", "--partition acme/3"] {
        rig.cli("timer set q later 1 --in 1h --partition acme/3 --id delayed").printed();
        let cancelled = rig.cli(&format!("cancel q --id delayed {scope} -y"));
        assert_eq!(cancelled.printed(), "cancelled 1 timer in partition acme/3\n");
    }
}

#[test]
fn a_job_shows_its_kind_and_its_progress() {
    let rig = Fresh::new(&[]);
    rig.enqueue("q", "p", "export-1", &json!(1));
    let lease = &rig.pop_from("p", 1)["messages"][0]["leaseId"];
    let job = json!({"queue": "q", "partition": "p", "consumerGroup": "g", "offset": 0,
        "leaseId": lease, "progress": {"rows": 40}});
    assert_eq!(rig.node.post("/api/v1/transaction", &json!({"job": job}))["success"], true);
    let shown = rig.cli("job q export-1").warned("").to_owned();
    assert!(shown.contains("(kind mail.send, partition p,"), "{shown}");
    let is_progress = |line: &str| line.contains("Progress at") && line.ends_with(r#"{"rows":40}"#);
    assert!(shown.lines().any(is_progress), "{shown}");
}

#[test]
fn a_timer_that_is_run_ends_unless_it_recurs() {
    let rig = Fresh::new(&[]);
    rig.cli("timer set q once 1 --in 1h --id first").printed();
    rig.cli("timer set q yearly 2 --cron @yearly").printed();
    let fired = rig.cli("timer run q once");
    assert_eq!(fired.printed(), "timer once fires now, with the transactionId first\n");
    assert!(rig.cli("timer run q yearly").printed().contains("yearly@run-"));
    eventually(|| rig.node.get("/api/v1/messages?queue=q")["total"] == 2);
    let timers = rig.cli("timer list q --json").json();
    assert_eq!((&timers[0]["timerKey"], &timers[1]), (&json!("yearly"), &Value::Null));
    assert!(rig.cli("timer run q once").failed().contains("is not pending"));
}

#[test]
fn a_customer_is_erased_in_every_queue_that_has_keys() {
    let rig = Fresh::new(&[]);
    rig.push_ids("acme/1", &["plain"]);
    let erase = |flags: &str| rig.cli(format!("erase --key acme --all-queues {flags}").trim_end());
    assert!(erase("-y").said.contains("no queue can have the key acme"));
    rig.enqueue("mail", "acme/1", "1", &json!(1));
    rig.enqueue("mail", "acme2/1", "2", &json!(2));
    rig.node.post("/api/v1/jobs/prepare", &json!({"queue": "reports", "partition": "acme/1"}));
    rig.cli("timer set reports nightly 1 --cron @daily --partition acme/1").warned("");
    let total = |queue| rig.node.get(&format!("/api/v1/messages?queue={queue}"))["total"].clone();

    let dry = erase("--dry-run");
    let lines: Vec<_> = dry.warned("skipping queue q: it has no separator").lines().collect();
    assert!(
        lines[0].starts_with("would erase 1 message") && lines[0].ends_with(" mail"),
        "{dry:?}"
    );
    assert!(lines[1].contains("1 timer") && lines[1].ends_with(" reports"), "{dry:?}");
    let asked = erase("");
    assert_eq!((asked.code, &asked.out), (Some(1), &dry.out));
    assert!(asked.said.contains("erases key acme in 2 queues"), "{asked:?}");
    assert_eq!(total("mail"), 2);

    assert_eq!(erase("-y --wait").warned("of queue reports").matches(": done").count(), 2);
    assert_eq!([total("mail"), total("q")], [1, 1]);
    assert_eq!(rig.node.get("/api/v1/timers/reports")["rows"], json!([]));
    for line in ["mail --key a --all-queues", "--prefix a --all-queues", "--all-queues", "--key a"]
    {
        assert_eq!(rig.cli(&format!("erase {line} -y")).code, Some(2), "{line}");
    }
}

#[test]
fn an_erasure_or_an_export_of_a_key_names_each_queue_with_jobs_without_one() {
    let rig = Fresh::new(&[]);
    for line in [
        "enqueue waiting receipt 1",
        "enqueue unique receipt 1 --unique n",
        "enqueue delayed receipt 1 --in 1h",
        "enqueue recurring receipt 1 --schedule n --cron @yearly",
        "enqueue plain receipt 1 --key acme",
        "push plain 1",
        "enqueue keyed receipt 1 --key acme",
        "enqueue keyed receipt 1 --key spread-shop",
        "enqueue keyed receipt 1 --partition globex",
    ] {
        rig.cli(line).printed();
    }
    let named = |line: &str| -> Vec<String> {
        let done = rig.cli(line);
        assert_eq!(done.code, Some(0), "{done:?}");
        let warnings = done.said.lines().filter_map(|it| it.split_once(" has jobs without a"));
        warnings.map(|(start, _)| start.rsplit(' ').next().unwrap().to_owned()).collect()
    };
    rig.cli("erase keyed --key acme --dry-run").printed();
    for flag in ["--dry-run", "-y"] {
        let queues = named(&format!("erase --key acme --all-queues {flag}"));
        assert_eq!(queues, ["delayed", "plain", "recurring", "unique", "waiting"]);
    }
    assert_eq!(named("erase waiting --key acme -y"), ["waiting"]);
    assert_eq!(named("export waiting --key acme"), ["waiting"]);
    assert!(named("erase waiting --partition acme -y").is_empty());
}

#[test]
fn rows_that_replace_each_other_are_refused_or_get_a_warning() {
    let (rig, directory) = (Fresh::new(&[]), tempfile::tempdir().unwrap());
    let path = directory.path().join("rows.json");
    let enqueue = |queue: &str, rows: &Value, flags: &str| {
        std::fs::write(&path, rows.to_string()).unwrap();
        rig.cli(&format!("enqueue {queue} digest --format array --file {} {flags}", path.display()))
    };
    let schedule =
        |rows, flags| enqueue("q", rows, &format!("--schedule n --cron @yearly {flags}"));
    let timers = || rig.node.get("/api/v1/timers/q")["rows"].as_array().unwrap().len();
    let rows = json!([{"tenant": "acme", "report": "a"}, {"tenant": "globex", "report": "a"},
        {"tenant": "acme", "report": "b"}]);
    for (flags, place) in [
        ("--key-field tenant", r#"the customer key "acme""#),
        ("--partition-field tenant", r#"the partition "acme""#),
    ] {
        let done = schedule(&rows, flags);
        assert!(done.failed().contains(&format!("has {place}, as line 1 does")), "{done:?}");
    }
    assert_eq!(timers(), 0);
    let both = schedule(&rows, "--key-field tenant --partition-field report");
    assert_eq!((both.printed(), timers()), ("enqueued 3, duplicates 0\n", 3));

    enqueue("other", &rows, "--key-field tenant --unique n").warned("use --unique-field");
    enqueue("other", &rows, "--debounce n --in 1h").warned("use --debounce-field");
    enqueue("other", &rows, "--key-field tenant --unique-field report").printed();
    enqueue("other", &json!([rows[0], rows[1]]), "--key-field tenant --unique n").printed();
}

#[test]
fn customer_keys_that_look_alike_get_a_warning() {
    let rig = Fresh::new(&[]);
    // The name of the first column has a combining accent too.
    let rows = "socie\u{301}te\u{301},order\nCaf\u{e9},1\nCafe\u{301},2\n";
    for flags in ["", " --partition-field order"] {
        let line = format!("enqueue q bill --format csv --key-field soci\u{e9}t\u{e9}{flags}");
        let done = run(&rig.url(), &line.split(' ').collect::<Vec<_>>(), rows.as_bytes());
        done.warned("and customer key \"Caf\u{e9}\" on line 2 differ only");
    }
}

#[test]
fn a_key_is_erased_in_queues_that_do_not_exist() {
    let rig = Fresh::new(&[]);
    let result_of = |partition: &str| {
        rig.enqueue("deleted", partition, "1", &json!(1));
        let job = &rig.node.get("/api/v1/pop/queue/deleted?consumerGroup=g")["messages"][0];
        let ack = json!({"type": "ack", "transactionId": "1", "partitionId": job["partitionId"],
            "leaseId": job["leaseId"], "consumerGroup": "g"});
        let key = format!("g/{}", job["id"].as_str().unwrap());
        let put =
            json!({"op": "put", "ns": "queen-results", "key": key, "value": 1, "forever": true});
        rig.node.post("/api/v1/transaction", &json!({"operations": [ack], "kv": [put]}));
        format!("/api/v1/kv/queen-results/{key}")
    };
    let results = ["acme/1", "acme", "acme2/1"].map(result_of);
    rig.node.call("DELETE", "/api/v1/resources/queues/deleted", "");
    rig.cli("timer set delayed k 1 --in 1h --partition acme/1");
    let timers = || rig.node.get("/api/v1/timers/delayed")["rows"].as_array().unwrap().len();

    let done = rig.cli("erase --key acme --all-queues -y --wait");
    assert!(
        done.warned("skipping queue delayed: it does not exist").contains(": done"),
        "{done:?}"
    );
    assert_eq!(results.map(|path| rig.node.get(&path)["found"] == true), [false, false, true]);
    assert_eq!(timers(), 1);

    let advised = done.said.split('`').find(|it| it.ends_with("--prefix=acme/ delayed")).unwrap();
    let line = advised.split(' ').skip(1).filter(|word| !word.starts_with("--url"));
    rig.cli(&format!("{} -y --wait", line.collect::<Vec<_>>().join(" ")));
    assert_eq!(timers(), 0);
}

#[test]
fn jobs_are_enqueued_from_the_command_line_and_from_a_file() {
    let rig = Fresh::new(&[]);
    for (kind, counts) in
        [("bill", "1, duplicates 0"), ("ship", "1, duplicates 0"), ("bill", "0, duplicates 1")]
    {
        let done = rig.cli(&format!("enqueue q {kind} 1 --key acme --partition p --id 7"));
        assert_eq!(done.printed(), format!("enqueued {counts}\n"));
    }
    rig.cli("cancel q --id 7 --kind bill --partition acme/p -y").printed();
    assert_eq!(rig.pop_from("acme%2Fp", 1)["messages"][0]["headers"]["kind"], "ship");

    let import = |rows: &str, flags: &str| {
        let line = format!("enqueue mail send --format csv --key-field tenant {flags}");
        run(
            &rig.url(),
            &line.split(' ').collect::<Vec<_>>(),
            format!("tenant;id;to\r\n{rows}").as_bytes(),
        )
    };
    let customers = import("acme;1;ada\r\nglobex;1;bob\r\n", "--id-field id --in 1h");
    assert_eq!(customers.printed(), "enqueued 2, duplicates 0\n");
    let clash = import("acme;2;ada\r\nacme;2;bob\r\n", "--id-field id");
    assert!(clash.failed().contains("has the same ID"), "{clash:?}");
    let slash = import("A/S Nord;2;ada\r\n", "--id-field id");
    assert!(slash.failed().contains("line 2 has the key"), "{slash:?}");
    let edits = import("acme;3;ada\r\nacme;3;bob\r\n", "--debounce-field id --in 1h");
    assert_eq!(edits.printed(), "enqueued 2, duplicates 0\n");
    rig.cli("enqueue mail digest 1 --schedule nightly --cron @daily").printed();
    assert_eq!(rig.node.get("/api/v1/timers/mail")["rows"].as_array().unwrap().len(), 4);

    assert!(rig.cli("enqueue q bill 1 --key a/b").failed().contains("cannot contain"));
    for flags in ["--partition spread-1", "--key acme --partition eu/spread-1"] {
        assert!(
            rig.cli(&format!("enqueue q bill 1 {flags}")).failed().contains("keeps for itself")
        );
    }
    rig.cli("enqueue q bill 1 --partition acme/spread-1").printed();
    assert!(rig.cli("enqueue q bill 1 --header kind=ship").failed().contains("KIND"));
    assert_eq!(rig.cli("enqueue q {}").code, Some(2));
    for flags in ["--debounce d", "--unique u --partition p", "--cron @daily"] {
        assert_eq!(rig.cli(&format!("enqueue q bill 1 {flags}")).code, Some(2), "{flags}");
    }
}

#[test]
fn an_enqueue_whose_response_is_lost_stores_its_job_once() {
    let rig = Fresh::new(&[]);
    let relay = Relay::start(rig.node.address().parse().unwrap()).unwrap();
    relay.on("/jobs/enqueue", 1..=1, Action::Drop);
    let done = run(&relay.url(), &["enqueue", "q", "bill", "1", "--in", "1h"], b"");
    assert_eq!((done.code, &*done.out), (Some(0), "enqueued 1, duplicates 0\n"));
    assert_eq!(relay.seen("/jobs/enqueue").len(), 2);
    assert_eq!(rig.node.get("/api/v1/timers/q")["rows"].as_array().unwrap().len(), 1);
}

#[test]
fn a_replay_keeps_its_checkpoint_unless_it_is_fresh() {
    let rig = Fresh::new(&[]);
    rig.cli("enqueue q export 1 --partition p --id 7").printed();
    let lines = [
        ("dlq replay ID", 3.into()),
        ("dlq replay ID --fresh", Value::Null),
        ("dlq redrive q -y", 3.into()),
        ("dlq redrive q -y --fresh", Value::Null),
    ];
    let mut job = rig.pop_from("p", 1)["messages"][0].take();
    for (line, expected) in lines {
        let note = json!({"queue": "q", "partition": "p", "consumerGroup": "g",
            "offset": job["offset"], "leaseId": job["leaseId"], "checkpoint": 3});
        let ack = json!({"transactionId": "7", "partitionId": job["partitionId"],
            "leaseId": job["leaseId"], "consumerGroup": "g", "status": "dlq"});
        assert_eq!(rig.node.post("/api/v1/transaction", &json!({"job": note}))["success"], true);
        assert_eq!(rig.node.post("/api/v1/ack", &ack)[0]["dlq"], true);
        let letters = rig.cli("dlq q --json").json();
        rig.cli(&line.replace("ID", letters[0]["id"].as_str().unwrap())).printed();

        job = rig.pop_from("p", 1)["messages"][0].take();
        let entry =
            json!({"queue": "q", "partition": "p", "consumerGroup": "g", "offset": job["offset"]});
        let read = rig
            .node
            .post("/api/v1/jobs/running", &json!({"entries": [entry], "checkpoints": true}));
        assert_eq!(read["entries"][0]["checkpoint"], expected, "{line}");
    }
}

#[test]
fn an_unordered_job_is_named_by_its_customer() {
    let rig = Fresh::new(&[]);
    for (id, delay_ms) in [("now", 0), ("later", 3_600_000)] {
        let job = json!({"queue": "q", "kind": "mail.send", "key": "acme", "transactionId": id,
            "payload": 1, "delayMs": delay_ms});
        rig.node.post("/api/v1/jobs/enqueue", &json!({"jobs": [job]}));
        let shown = rig.cli(&format!("job q {id}")).warned("").to_owned();
        assert!(shown.contains("(kind mail.send, customer acme"), "{shown}");
        assert!(!shown.contains("spread-"), "{shown}");
        let cancelled = rig.cli(&format!("cancel q --id {id} --key acme -y"));
        assert!(cancelled.printed().ends_with(" job of customer acme\n"));
    }
}

#[test]
fn the_dead_letters_of_unordered_jobs_are_listed_by_their_customer() {
    let rig = Fresh::new(&[]);
    let job = json!({"queue": "q", "kind": "mail.send", "key": "acme", "transactionId": "a",
        "payload": 1});
    rig.node.post("/api/v1/jobs/enqueue", &json!({"jobs": [job]}));
    let partition = rig.cli("job q a --json").json()["partition"].as_str().unwrap().to_owned();
    rig.give_up(&partition.replace('/', "%2F"), "a", "Timeout");
    let table = rig.cli("dlq q");
    let lines: Vec<_> = table.printed().lines().map(cells).collect();
    assert_eq!(lines[0][3..], ["CUSTOMER", "GROUP", "RETRIES", "TRANSACTION", "KIND", "ERROR"]);
    assert_eq!(lines[1][3..], ["acme", "g", "0", "a", "mail.send", "Timeout"]);

    rig.fail_job("ordered", &json!(1), "Timeout");
    let mixed = rig.cli("dlq q");
    assert!(mixed.printed().contains("PARTITION") && mixed.printed().contains(&partition));
}

#[test]
fn a_schedule_shows_the_commands_that_run_and_end_it() {
    let rig = Fresh::new(&[]);
    let job = json!({"queue": "q", "kind": "report", "key": "acme", "schedule": "nightly",
        "cron": "0 0 1 1 *", "payload": 1});
    rig.node.post("/api/v1/jobs/enqueue", &json!({"jobs": [job]}));
    let shown = rig.cli("job q nightly").warned("").to_owned();
    for (purpose, flags) in [("Run it now", ""), ("End the schedule", " --yes")] {
        let line = shown.lines().find(|line| line.contains(purpose)).expect(&shown);
        let verb = line.split(' ').skip_while(|word| *word != "timer").nth(1).unwrap();
        let key = line.rsplit(' ').next().unwrap();
        rig.cli(&format!("timer {verb} q {key}{flags}")).printed();
    }
    assert!(rig.cli("job q nightly").failed().contains("no job nightly"));
}
