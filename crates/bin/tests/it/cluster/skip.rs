//! An entry that no state takes, as a bug would leave it: it stops every node, until it is left out.

use std::path::Path;
use std::sync::Arc;

use queen_broker::recover::{self, Kind, Opened};
use queen_io::{Disk, RealDisk};
use queen_model::{CommandSpan, Effect, Entry};
use queen_qlog::EntryWrite;
use queen_record::ids::{Micros, Tenant, Uuid};
use queen_record::layout::SYSTEM_LOG;
use queen_store::ImageStore;
use serde_json::Value;

use super::trio::{Trio, wait};
use super::{drain, item, push, push_each};
use crate::client::rows;
use crate::program::Program;
use crate::{queen, succeeds};

pub(super) const SKIP: &str = "QUEEN_RAFT_APPLY_SKIP";

/// Appends an entry to the logs of a stopped node that deletes a queue which was never there; its place.
fn poison(dir: &Path) -> u64 {
    let queue = "nowhere".to_owned();
    append(dir, Effect::QueueDelete { tenant: Tenant::DEFAULT, queue }, |_| {})
}

/// Appends an entry with one effect to the logs of a stopped node, and returns its index.
pub(super) fn append(dir: &Path, effect: Effect, edit_bytes: fn(&mut [u8])) -> u64 {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    let kind = Kind::of(&*disk, dir).unwrap();
    let mut store = ImageStore::open(disk.clone(), &dir.join("store")).unwrap();
    let options = queen_qlog::Options::new(dir.join("qlog"));
    let Opened { state, qlog, cut, last_term, .. } =
        recover::open(&disk, dir, &options, &mut store, recover::Recovery::new(kind)).unwrap();
    let now = Micros(state.last_now().0 + 1);
    let entry = Entry {
        now,
        pid_base: state.next_partition(),
        kv_version_base: state.kv_version_next(),
        commands: vec![CommandSpan {
            request: Uuid([1; 16]),
            first_effect: 0,
            effect_count: 1,
            outcome: None,
        }],
        effects: vec![effect],
    };
    let mut bytes = Vec::new();
    entry.encode(&mut bytes);
    edit_bytes(&mut bytes);
    let index = cut.last.next();
    let term = if kind == Kind::Local { 0 } else { last_term };
    let logs = &[SYSTEM_LOG];
    let write = EntryWrite { index, term, now, bytes: &bytes, logs, messages: &[] };
    let touched = qlog.append(&[write]).unwrap();
    qlog.sync(&touched).unwrap();
    index.0
}

/// What a log line says is to be set.
fn advice(log: &str) -> String {
    let (_, rest) = log.rsplit_once(&format!("{SKIP}=")).unwrap();
    rest.split(' ').next().unwrap().to_owned()
}

#[test]
fn a_node_alone_leaves_out_what_it_cannot_apply() {
    let dir = tempfile::tempdir().unwrap();
    let node = Program::start(dir.path(), &[]).unwrap();
    node.ask("POST", "/api/v1/push", &item(0));
    node.stop();
    let index = poison(dir.path());
    let refused = Program::start(dir.path(), &[]).unwrap_err();
    assert!(
        refused.contains("FATAL: ") && refused.contains("queue nowhere does not exist"),
        "{refused}"
    );
    let skip = advice(&refused);
    let wrong = format!("{index}:0123456789abcdef");
    for (value, reason) in [
        (&*wrong, "the entry at that index has the digest"),
        ("1", "this node has already applied it"),
        ("one", "apply.failure"),
    ] {
        let refused = Program::start(dir.path(), &[(SKIP, value)]).unwrap_err();
        assert!(refused.contains("FATAL: ") && refused.contains(reason), "{refused}");
    }

    let doctor = ["doctor", dir.path().to_str().unwrap()];
    let examined = queen(&doctor, &[(SKIP, &skip)]);
    assert!(matches!(examined.status.code(), Some(0 | 3)), "{examined:?}");
    assert_eq!(queen(&doctor, &[]).status.code(), Some(1), "the doctor changed the directory");

    // Left set it does no harm, and neither does its end.
    for settings in [&[(SKIP, &*skip)][..], &[(SKIP, &*skip)], &[]] {
        let node = Program::start(dir.path(), settings).unwrap();
        let health = node.get("/health");
        let apply = &health["raft"]["apply"];
        assert_eq!(apply["failure"], Value::Null);
        let left_out = &apply["skipped"][0];
        let shown = format!("{}:{}", left_out["index"], left_out["digest"].as_str().unwrap());
        assert_eq!(shown, skip);
        node.ask("POST", "/api/v1/push", &item(1));
        node.kill();
    }
    let node = Program::start(dir.path(), &[]).unwrap();
    let popped = node.get("/api/v1/pop/queue/q?batch=9&autoAck=true");
    let data: Vec<&Value> = rows(&popped["messages"]).map(|message| &message["data"]).collect();
    assert_eq!(data, [0, 1]);
    node.stop();
    succeeds(&["doctor", dir.path().to_str().unwrap()]);
}

#[test]
fn a_cluster_leaves_out_what_every_node_refuses() {
    let mut trio = Trio::start(&[]);
    push_each(&trio, 0, 0..3);
    trio.wait_until_equal();
    let [last, next, away] = trio.leader_first();
    // Whoever led last has the longest log, and with one entry more only it can lead.
    for node in [next, away, last] {
        trio.terminate(node);
    }
    poison(&trio.dir(last));
    trio.restart(last);
    trio.restart(next);
    let failure =
        |trio: &Trio, node: usize| trio.health(node).1["raft"]["apply"]["failure"].clone();
    let refuses = |trio: &Trio, node: usize| {
        wait(
            || failure(trio, node).is_object(),
            || format!("node {node} applies it: {:?}", trio.health(node)),
        );
        let (status, health) = trio.health(node);
        assert_eq!((status, &health["raft"]["role"]), (503, &Value::from("stopped")));
        failure(trio, node)
    };
    let first = refuses(&trio, last);
    assert_eq!(first["class"], "deterministic");
    assert_eq!(first["effect"], "#0 queue delete");
    // The next one to lead finds it in its log.
    trio.restart(away);
    let second = refuses(&trio, next);
    assert_eq!((&first["index"], &first["digest"]), (&second["index"], &second["digest"]));

    let skip = format!("{}:{}", first["index"], first["digest"].as_str().unwrap());
    trio.expect_log(last, "ERROR", &["APPLY FAILED DETERMINISTIC", &format!("{SKIP}={skip}")]);
    trio.kill_all();
    for node in 0..3 {
        trio.restart_with(node, &[(SKIP, &skip)]);
    }
    trio.expect_log(last, "ERROR", &["is REPLACED by a skip marker", r#"held="1 queue delete""#]);
    trio.wait_until_equal();
    push(&trio, away, 3);
    trio.kill_all();
    trio.restart_stopped();
    trio.wait_until_equal();
    assert_eq!(drain(&trio, &[0, 1, 2]), [0, 1, 2, 3]);
    let trio = trio.stop();
    for dir in (0..3).map(|node| trio.dir(node)) {
        succeeds(&["doctor", dir.to_str().unwrap()]);
    }
}
