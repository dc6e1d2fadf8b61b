//! `queen backup --keep`.

use std::path::Path;

use super::{Done, Fresh, Running, run};
use crate::backup::{noise, to};
use crate::dirs::{flip, sealed};

const METRIC: &str = "queen_backup_last_success_timestamp_seconds";
const FOREIGN: &str = "queen_backup_foreign";

fn names(dir: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(dir).unwrap();
    let mut names: Vec<_> =
        entries.map(|it| it.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

#[test]
fn the_last_verified_backups_are_kept_and_recorded() {
    let (rig, home) = (Fresh::new(&[]), tempfile::tempdir().unwrap());
    let dir = home.path().join("backups");
    let back_up = || rig.run(&["backup", "--to", to(&dir), "--keep", "2"]).printed().to_owned();
    rig.push("q", "p", &["1"]);
    assert_eq!(rig.node.metric(METRIC), Some(0.0));
    back_up();
    std::fs::create_dir(dir.join("queen-monday")).unwrap();
    let first = names(&dir);
    back_up();
    rig.push("q", "p", &["2"]);
    let line = back_up();
    let kept = names(&dir);
    assert!(kept.len() == 3 && kept[0] > first[0] && kept[2] == "queen-monday", "{kept:?}");
    assert!(line.contains(&kept[1]), "{line}");
    let (newest, restored) = (dir.join(&kept[1]), home.path().join("restored"));
    crate::succeeds(&["restore", "--from", to(&newest), "--to", to(&restored)]);

    let (recorded, url) = (rig.node.metric(METRIC), rig.url());
    let node = rig.node.crashed_and_restarted(&[]);
    assert!(recorded > Some(1e9) && node.metric(METRIC) == recorded, "{recorded:?}");
    node.stop();
    run(&url, &["backup", "--to", to(&dir), "--keep", "1"], b"").failed();
    assert_eq!(names(&dir), kept);
}

#[test]
fn a_damaged_backup_replaces_none_and_is_not_recorded() {
    let rig = Fresh::new(&[("QUEEN_RAFT_SEGMENT_BYTES", "65536")]);
    let dir = tempfile::tempdir().unwrap();
    let back_up = || rig.run(&["backup", "--to", to(dir.path()), "--keep", "1"]);
    for seed in 0..12 {
        rig.push("q", "p", &[&format!("\"{}\"", noise(seed, 20_000))]);
    }
    back_up().printed();
    let (sound, recorded) = (names(dir.path()), rig.node.metric(METRIC));
    flip(&sealed(&rig.node.data_dir())[0], 30_000, 1);
    for _ in 0..2 {
        let done = back_up();
        assert!(
            done.code == Some(3) && done.said.contains("no older backup was deleted"),
            "{done:?}"
        );
    }
    assert_eq!(names(dir.path()), [&*sound[0], "queen-damaged"]);
    assert_eq!(rig.node.metric(METRIC), recorded);
}

impl Fresh {
    fn keep(&self, count: &str, dir: &Path) -> Done {
        self.run(&["backup", "--to", to(dir), "--keep", count])
    }
}

#[test]
fn a_node_on_an_empty_volume_keeps_the_real_backups_and_raises_an_alert() {
    let home = tempfile::tempdir().unwrap();
    let [dir, other_host] = ["a", "b"].map(|name| home.path().join(name));
    let real = Fresh::new(&[]);
    real.keep("2", &dir).printed();
    real.push("q", "p", &["1"]);
    real.keep("2", &dir).printed();
    let kept = names(&dir);

    let empty = Fresh::new(&[]);
    empty.push("q", "p", &["1"]);
    let runs = [(); 3].map(|()| empty.keep("2", &dir));
    assert_eq!((&names(&dir)[..2], names(&dir).len()), (&*kept, 4));
    runs[2].warned("kept 2 backups of another history");
    empty.keep("2", &other_host).printed();
    assert_eq!(empty.node.metric(FOREIGN), Some(2.0));

    for name in kept {
        std::fs::rename(dir.join(&name), home.path().join(name)).unwrap();
    }
    empty.keep("2", &dir).printed();
    assert_eq!(empty.node.metric(FOREIGN), Some(0.0));
}

#[test]
fn a_backup_without_an_id_is_deleted_only_by_a_node_that_has_its_data() {
    let dir = tempfile::tempdir().unwrap();
    let [with_queue, with_key, empty] = [(); 3].map(|()| Fresh::new(&[]));
    with_queue.push("q", "p", &["1"]);
    let put = r#"[{"op":"put","ns":"n","key":"k","value":1,"forever":true}]"#;
    with_key.node.ask("POST", "/api/v1/kv", put);
    let old = [1, 2].map(|day| dir.path().join(format!("queen-2020010{day}T000000.000Z")));
    for (rig, path) in [&with_queue, &with_key].into_iter().zip(&old) {
        rig.run(&["backup", "--to", to(path)]).printed();
    }
    empty.push("q", "p", &["1"]);
    empty.node.ask("POST", "/api/v1/kv", put);
    for (rig, left) in
        [(empty, [true, true]), (with_queue, [false, true]), (with_key, [false, false])]
    {
        let done = rig.keep("1", dir.path());
        assert_eq!(old.each_ref().map(|path| path.exists()), left, "{done:?}");
    }
}

#[test]
fn runs_that_share_a_directory_take_turns() {
    let (rig, dir) = (Fresh::new(&[]), tempfile::tempdir().unwrap());
    let lock = std::fs::File::create(dir.path().join(".queen-backup.lock")).unwrap();
    lock.lock().unwrap();
    let start = |()| Running::start(&rig.url(), &["backup", "--to", to(dir.path()), "--keep", "2"]);
    let runs = [(); 3].map(start);
    assert!(runs.iter().all(|run| run.remark().contains("waiting for another backup")));
    drop(lock);
    assert!(runs.into_iter().all(|run| run.end().0.success()));
    assert_eq!(names(dir.path()).len(), 2);
}
