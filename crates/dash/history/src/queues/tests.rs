//! Rows of queues: kept, summed up, forgotten, and damaged.

use super::*;
use crate::steps::{MINUTES_KEPT, QUARTERS_KEPT};

fn rows(names: &[&str], pushed: u64) -> QueueRows {
    let row = |name: &&str| {
        let mut row = QueueRow::default();
        row.add_count(QueueCount::PushMessages, pushed);
        row.lag_most_ms = pushed;
        (([7; 16], (*name).to_owned()), row)
    };
    names.iter().map(row).collect()
}

fn pushed(rows: &QueueRows, name: &str) -> u64 {
    let row = rows.get(&([7; 16], name.to_owned()));
    row.map_or(0, |row| row.count(QueueCount::PushMessages))
}

fn steps(history: &QueueHistory, range: (u32, u32), width: u32) -> Vec<(u32, u64)> {
    let steps = history.read(range, width).unwrap().0;
    steps.into_iter().map(|(minute, rows)| (minute, pushed(&rows, "a"))).collect()
}

#[test]
fn minutes_add_up_to_longer_times_and_go_when_they_are_old() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("dash.db");
    let history = QueueHistory::open(&path, 2).unwrap();
    assert_eq!(steps(&history, (0, u32::MAX), 1), []);
    let start = 60_000;
    for minute in 0..90 {
        history.add(start + minute, rows(&["a", "b"], 1)).unwrap();
    }
    drop(history);
    let history = QueueHistory::open(&path, 2).unwrap();
    assert_eq!(steps(&history, (start + 88, start + 200), 1), [(start + 88, 1), (start + 89, 1)]);
    assert_eq!(steps(&history, (start, start + 9), 5), [(start, 5), (start + 5, 5)]);
    let quarters = [(start + 60, 15), (start + 75, 15)];
    assert_eq!(steps(&history, (start + 60, start + 89), 15), quarters);
    assert_eq!(steps(&history, (start, start + 89), 360), [(start - start % 360, 90)]);
    // The same minute again, as after a restart.
    history.add(start + 89, rows(&["a"], 5)).unwrap();
    assert_eq!(steps(&history, (start + 89, start + 89), 1), [(start + 89, 6)]);
    let later = start + 9 * 60;
    history.add(later, rows(&["a"], 7)).unwrap();
    assert_eq!(steps(&history, (0, later), 1), [(later, 7)]);
    assert_eq!(steps(&history, (0, later), 60), [(start, 60), (start + 60, 35), (later, 7)]);
    history.add(later + 3 * DAY, rows(&["a"], 1)).unwrap();
    assert_eq!(steps(&history, (0, u32::MAX), 60), [(later + 3 * DAY, 1)]);
}

#[test]
fn of_many_queues_the_busiest_keep_their_names() {
    let directory = tempfile::tempdir().unwrap();
    let history = QueueHistory::open(&directory.path().join("dash.db"), 2).unwrap();
    let names: Vec<String> = (0..3 * QUEUES_MAX).map(|number| number.to_string()).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut all = rows(&names, 2);
    all.extend(rows(&["a"], 9));
    history.add(1, all.clone()).unwrap();
    history.add(1, all).unwrap();
    let found = history.read((0, 9), 1).unwrap().0.remove(0).1;
    assert_eq!((found.len(), pushed(&found, "a")), (QUEUES_MAX, 18));
    let sum: u64 = found.values().map(|row| row.count(QueueCount::PushMessages)).sum();
    assert_eq!(sum, 12 * QUEUES_MAX as u64 + 18);
}

#[test]
fn the_file_does_not_grow_for_ever() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("dash.db");
    let history = QueueHistory::open(&path, 1).unwrap();
    let name = "n".repeat(5000);
    for minute in 0..3000 {
        history.add(minute, rows(&["a", &name], 1)).unwrap();
    }
    let live = u64::from(MINUTES_KEPT + QUARTERS_KEPT / 15 + DAY / 60) * 5200;
    let len = std::fs::metadata(&path).unwrap().len();
    assert!(len < 4 * live, "{len}");
    drop(history);
    let history = QueueHistory::open(&path, 1).unwrap();
    assert_eq!(steps(&history, (2990, 2999), 5), [(2990, 5), (2995, 5)]);
}

#[test]
fn what_is_none_of_ours_counts_as_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("dash.db");
    std::fs::write(&path, "garbage ".repeat(10_000)).unwrap();
    let history = QueueHistory::open(&path, 1).unwrap();
    assert_eq!(steps(&history, (0, 419), 1), []);
    drop(history);
    // A file of the first release, of which the blocks before the damage are migrated.
    let mut good = Vec::new();
    for minute in 0..10 {
        let rows = row::encode(&rows(&["a"], 1));
        let block =
            [[u32::try_from(rows.len()).unwrap(), 1, minute].map(u32::to_le_bytes).concat(), rows]
                .concat();
        good.extend(xxhash_rust::xxh3::xxh3_64(&block).to_le_bytes());
        good.extend(block);
    }
    let block = good.len() / 10;
    for at in (0..good.len()).step_by(7) {
        let mut bad = good.clone();
        *bad.get_mut(at).unwrap() ^= 0x55;
        std::fs::write(&path, &bad).unwrap();
        let history = QueueHistory::open(&path, 1).unwrap();
        assert_eq!(steps(&history, (0, 419), 1).len(), at / block, "{at}");
        // What comes next is kept all the same.
        history.add(11, rows(&["a"], 3)).unwrap();
        assert_eq!(steps(&history, (11, 11), 1), [(11, 3)]);
    }
}
