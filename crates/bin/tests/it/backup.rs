//! `queen backup` and `queen restore` on real directories, of a node that is at work all the while.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::json;

use crate::client::{Client, call_at};
use crate::cluster::trio::eventually;
use crate::program::Program;
use crate::{assert_fails, queen, succeeds, text};

/// Small files and a point every few milliseconds: everything happens during a backup.
const BUSY: [(&str, &str); 4] = [
    ("QUEEN_RAFT_SEGMENT_BYTES", "65536"),
    ("QUEEN_RAFT_DURABLE_EVERY_MS", "20"),
    ("RETENTION_INTERVAL", "100"),
    ("QUEEN_RAFT_TXN_WINDOW_MIN_S", "1"),
];

pub(crate) fn to(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Letters that do not repeat.
pub(crate) fn noise(seed: u32, len: u32) -> String {
    let letter = |at: u32| {
        let mixed =
            (seed.wrapping_mul(2_654_435_761) ^ at.wrapping_mul(0x9E37_79B9)).rotate_left(13);
        char::from_digit(mixed.wrapping_mul(0x85EB_CA6B) >> 16 & 31, 36).unwrap()
    };
    (0..len).map(letter).collect()
}

fn push(node: &str, queue: &str, partition: u32, id: &str, text: &str) {
    let item = format!(
        r#"{{"items":[{{"queue":"{queue}","partition":"p{partition}","transactionId":"{id}","payload":{{"text":"{text}"}}}}]}}"#
    );
    let (status, answer) = call_at(node, "", ("POST", "/api/v1/push", &item));
    assert!(status == 201 && answer.contains("\"queued\""), "{status} {answer}");
}

/// Every transactionId of a queue.
fn all_ids(node: &Program, queue: &str) -> BTreeSet<String> {
    let path = format!(
        "/api/v1/pop/queue/{queue}?batch=500&partitions=64&consumerGroup=check&subscriptionMode=all&commitOnDelivery=true"
    );
    let messages = Client::new(node.address()).drain(&path);
    messages.iter().map(|message| message["transactionId"].as_str().unwrap().to_owned()).collect()
}

/// A node with pushes to queues of both kinds: `kept` and `aging`, whose messages go after a second.
struct Load {
    node: String,
    stop: AtomicBool,
    answered: Mutex<BTreeSet<String>>,
}

impl Load {
    fn new(node: &Program) -> Self {
        let options = r#"{"queue":"aging","options":{"retentionEnabled":true,"retentionSeconds":1,"dedupWindowSeconds":1}}"#;
        node.ask("POST", "/api/v1/configure", options);
        let node = node.address().to_owned();
        Self { node, stop: AtomicBool::new(false), answered: Mutex::default() }
    }

    fn pusher(&self, name: u32) {
        let mut n = 0;
        while !self.stop.load(Ordering::SeqCst) {
            let id = format!("{name}-{n}");
            push(&self.node, "kept", n % 7, &id, &noise(n, 900));
            self.answered.lock().unwrap().insert(id.clone());
            push(&self.node, "aging", n % 3, &id, &noise(n + 7, 6000));
            n += 1;
        }
    }

    /// What was answered before now.
    fn so_far(&self) -> BTreeSet<String> {
        self.answered.lock().unwrap().clone()
    }

    /// Runs `work` while two clients push, once reclaim has begun to remove files.
    fn during(&self, work: impl FnOnce()) {
        std::thread::scope(|scope| {
            for name in 0..2 {
                scope.spawn(move || self.pusher(name));
            }
            let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
            self.stop.store(true, Ordering::SeqCst);
            if let Err(panic) = result {
                std::panic::resume_unwind(panic);
            }
        });
    }
}

#[test]
fn a_node_under_load_is_backed_up_and_restored_with_everything_answered_before() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("data");
    let node = Program::start(&dir, &BUSY).unwrap();
    let load = Load::new(&node);
    let url = node.url();
    let backups: Mutex<Vec<(PathBuf, BTreeSet<String>)>> = Mutex::default();
    load.during(|| {
        eventually(|| dir.join("qlog/RECLAIMED").exists());
        for name in ["one.tar", "two", "three.tar"] {
            let path = root.path().join(name);
            let before = load.so_far();
            let said = succeeds(&["backup", "--url", &url, "--to", to(&path)]);
            assert!(said.contains("everything up to entry"), "{said}");
            backups.lock().unwrap().push((path, before));
        }
    });
    for (number, (path, before)) in backups.into_inner().unwrap().into_iter().enumerate() {
        assert!(!before.is_empty());
        let copy = root.path().join(format!("copy-{number}"));
        let said = succeeds(&["restore", "--from", to(&path), "--to", to(&copy)]);
        assert!(said.contains("a node would start"), "{said}");
        succeeds(&["doctor", to(&copy)]);
        let restored = Program::start(&copy, &BUSY).unwrap();
        let found = all_ids(&restored, "kept");
        let lost: Vec<_> = before.difference(&found).collect();
        assert!(lost.is_empty(), "{lost:?} of {}", path.display());
        push(restored.address(), "kept", 0, "goes on", "x");
        restored.stop();
    }
    // Nothing is left of them, and the node is none the worse.
    assert_eq!(all_ids(&node, "kept"), load.so_far());
    node.stop();
    assert!(!dir.join("backup.staging").exists());
    succeeds(&["doctor", to(&dir)]);
}

#[test]
fn a_restored_line_keeps_its_kind_and_the_state_of_each_job() {
    let root = tempfile::tempdir().unwrap();
    let node = Program::start(&root.path().join("data"), &[]).unwrap();
    let enqueue = |node: &Program, id: &str| {
        let job = json!({"queue": "q", "kind": "bill", "key": "acme", "transactionId": id,
            "payload": 1});
        node.post("/api/v1/jobs/enqueue", &json!({"jobs": [job]}))["jobs"][0].take()
    };
    let pop = |node: &Program| {
        let path = "/api/v1/pop/queue/q?consumerGroup=g&subscriptionMode=all&batch=1";
        node.get(&format!("{path}&leaseSeconds=3600&wait=true&timeout=60000"))["messages"][0].take()
    };
    for id in ["running", "completed", "first", "second"] {
        enqueue(&node, id);
    }
    pop(&node);
    let mut completed = pop(&node);
    completed["status"] = json!("completed");
    node.post("/api/v1/ack", &completed);

    let (file, copy) = (root.path().join("b.tar"), root.path().join("copy"));
    succeeds(&["backup", "--url", &node.url(), "--to", to(&file)]);
    succeeds(&["restore", "--from", to(&file), "--to", to(&copy)]);
    let restored = Program::start(&copy, &[]).unwrap();
    assert_eq!(enqueue(&restored, "completed")["status"], "duplicate");
    assert_eq!(enqueue(&restored, "third")["partition"], "acme/spread-normal-bill");
    for id in ["first", "second", "third"] {
        assert_eq!(pop(&restored)["transactionId"], id);
    }
    let plain = json!({"queue": "q", "partition": "acme/spread-normal-bill", "payload": 1});
    let (_, refusal) =
        restored.call("POST", "/api/v1/push", &json!({"items": [plain]}).to_string());
    assert!(refusal.contains("the unordered jobs of one kind"), "{refusal}");
}

fn small_node(dir: &Path) -> Program {
    let node = Program::start(dir, &[]).unwrap();
    for n in 0..30 {
        push(node.address(), "orders", 0, &n.to_string(), &noise(n, 20_000));
    }
    node
}

#[test]
fn a_backup_goes_through_a_pipe_and_names_that_are_taken_stay_as_they_are() {
    let root = tempfile::tempdir().unwrap();
    let node = small_node(&root.path().join("data"));
    let url = node.url();
    let backup = |to: &str| queen(&["backup", "--url", &url, "--to", to], &[]);
    let piped = backup("-");
    assert!(piped.status.success(), "{}", text(&piped.stderr));
    let file = root.path().join("b.tar");
    std::fs::write(&file, &piped.stdout).unwrap();
    assert_fails(&backup(to(&file)), "already exists");
    assert_eq!(std::fs::read(&file).unwrap(), piped.stdout);
    let copy = root.path().join("copy");
    std::fs::create_dir(&copy).unwrap();
    std::fs::write(copy.join("x"), b"").unwrap();
    let restore = || queen(&["restore", "--from", to(&file), "--to", to(&copy)], &[]);
    assert!(text(&restore().stderr).contains("is not empty"));
    std::fs::remove_file(copy.join("x")).unwrap();
    let output = restore();
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    let restored = Program::start(&copy, &[]).unwrap();
    assert_eq!(all_ids(&restored, "orders").len(), 30);
    // The node of another token, or none at all.
    let nobody = queen(&["backup", "--url", "http://127.0.0.1:1", "--to", "-"], &[]);
    assert_eq!(nobody.status.code(), Some(1));
}

#[test]
fn a_backup_that_another_command_is_writing_is_left_alone() {
    let root = tempfile::tempdir().unwrap();
    let node = small_node(&root.path().join("data"));
    let url = node.url();
    let backup = |name: &str| {
        let target = root.path().join(name);
        queen(&["backup", "--url", &url, "--to", to(&target)], &[])
    };
    let (file, dir) = (root.path().join("b.tar.partial"), root.path().join("b.partial"));
    std::fs::write(&file, b"half of it").unwrap();
    std::fs::create_dir_all(dir.join("store")).unwrap();
    for (name, growing) in [("b.tar", &file), ("b", &dir)] {
        let other = std::fs::File::open(growing).unwrap();
        other.lock().unwrap();
        assert_fails(&backup(name), "another command is writing");
        assert!(dir.join("store").exists());
        drop(other);
    }
    assert_eq!(std::fs::read(&file).unwrap(), b"half of it");
    // Nobody writes what is left of a command that was killed.
    for name in ["b.tar", "b"] {
        assert!(backup(name).status.success());
        assert!(root.path().join(name).exists() && !file.exists(), "{name}");
    }
}

#[test]
fn a_cut_or_changed_backup_is_refused_and_an_interrupted_restore_goes_on() {
    let root = tempfile::tempdir().unwrap();
    let node = small_node(&root.path().join("data"));
    let url = node.url();
    let file = root.path().join("b.tar");
    succeeds(&["backup", "--url", &url, "--to", to(&file)]);
    assert!(!root.path().join("b.tar.partial").exists());
    let good = std::fs::read(&file).unwrap();
    let copy = root.path().join("copy");
    let restore = || queen(&["restore", "--from", to(&file), "--to", to(&copy)], &[]);
    std::fs::write(&file, &good[..good.len() * 2 / 3]).unwrap();
    assert_fails(&restore(), "is truncated");
    let mut bad = good.clone();
    bad[good.len() / 2] ^= 1;
    std::fs::write(&file, &bad).unwrap();
    assert_fails(&restore(), "does not match its checksum");
    assert!(!copy.exists() && root.path().join("copy.restoring").exists());
    std::fs::write(&file, "no backup at all").unwrap();
    let elsewhere = root.path().join("elsewhere");
    let output = queen(&["restore", "--from", to(&file), "--to", to(&elsewhere)], &[]);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(!root.path().join("elsewhere.restoring").exists(), "nothing was unpacked");
    std::fs::write(&file, &good).unwrap();
    let output = restore();
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    assert!(!root.path().join("copy.restoring").exists());
    succeeds(&["doctor", to(&copy)]);
}

/// Copies a directory as `cp -r` does: file by file, each as it is when its turn comes.
fn copy_slowly(from: &Path, to: &Path, order: &mut dyn FnMut(&mut Vec<PathBuf>)) {
    std::fs::create_dir_all(to).unwrap();
    let Ok(entries) = std::fs::read_dir(from) else { return };
    let mut paths: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    paths.sort();
    order(&mut paths);
    for path in paths {
        let target = to.join(path.file_name().unwrap());
        if path.is_dir() {
            copy_slowly(&path, &target, order);
        } else if let Err(error) = crate::dirs::copy_file(&path, &target) {
            // What goes away before its turn is passed over, as an operator passes over the line that says so.
            assert_eq!(error.kind(), std::io::ErrorKind::NotFound);
        }
    }
}

/// A plain copy of a running directory is refused, or everything that was answered before it began is there.
#[test]
fn a_plain_copy_of_a_running_directory_is_complete_or_refused() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("data");
    let node = Program::start(&dir, &BUSY).unwrap();
    let load = Load::new(&node);
    let copies: Mutex<Vec<(PathBuf, BTreeSet<String>)>> = Mutex::default();
    load.during(|| {
        eventually(|| dir.join("qlog/RECLAIMED").exists());
        for number in 0..12 {
            let (copy, before) = (root.path().join(format!("copy-{number}")), load.so_far());
            // The store first, or last.
            let mut order = |paths: &mut Vec<PathBuf>| {
                if number % 2 == 0 {
                    paths.reverse();
                }
            };
            copy_slowly(&dir, &copy, &mut order);
            copies.lock().unwrap().push((copy, before));
        }
    });
    let (mut refused, mut complete) = (0, 0);
    for (copy, before) in copies.into_inner().unwrap() {
        match Program::start(&copy, &BUSY) {
            Err(log) => {
                assert!(log.contains("FATAL"), "{log}");
                refused += 1;
            }
            Ok(node) => {
                let found = all_ids(&node, "kept");
                let lost: Vec<_> = before.difference(&found).collect();
                assert!(lost.is_empty(), "{lost:?} of {}", copy.display());
                complete += 1;
            }
        }
    }
    assert_eq!(refused + complete, 12);
}

#[test]
fn a_name_that_cannot_be_given_is_refused_before_any_work() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("file");
    std::fs::write(&file, b"x").unwrap();
    let link = dir.path().join("link");
    std::os::unix::fs::symlink(dir.path(), &link).unwrap();
    for (name, said) in [
        (link, "is not empty"),
        (dir.path().join("missing/place"), "does not exist: create it first"),
        (file.join("below"), "is a file"),
        (dir.path().join("missing/.."), "does not end in a file or directory name"),
    ] {
        assert_fails(&queen(&["restore", "--from", to(&file), "--to", to(&name)], &[]), said);
    }
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 2);
}

#[test]
fn a_copy_of_a_paused_node_has_every_confirmed_write() {
    let node = Program::fresh(&[("QUEEN_RAFT_SEGMENT_BYTES", "65536")]);
    let home = tempfile::tempdir().unwrap();
    let copy = home.path().join("copy");
    let (confirm, confirmed) = std::sync::mpsc::channel();
    let count = std::thread::scope(|scope| {
        let node = &node;
        scope.spawn(move || {
            for number in 1.. {
                push(node.address(), "q", 0, &format!("t{number}"), &noise(number, 6000));
                if confirm.send(number).is_err() {
                    break;
                }
            }
        });
        let before = confirmed.iter().nth(40).unwrap();
        node.pause();
        let count = confirmed.try_iter().last().unwrap_or(before);
        let copied =
            std::process::Command::new("cp").arg("-R").arg(node.data_dir()).arg(&copy).status();
        drop(confirmed);
        node.signal(rustix::process::Signal::CONT);
        assert!(copied.unwrap().success());
        count
    });
    succeeds(&["mark-restored", to(&copy)]);
    let queue = Program::start(&copy, &[]).unwrap().get("/api/v1/resources/queues/q");
    assert!(queue["totals"]["total"].as_u64() >= Some(count.into()), "{count}: {queue}");
}
