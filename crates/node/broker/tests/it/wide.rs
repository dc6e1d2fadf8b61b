//! Requests for many partitions, whose records are read together.

use queen_broker::api::{PopRequest, Pushes};

use crate::support::{Rig, ids, item, pop};

const PARTITIONS: usize = 40;

fn id(partition: usize, offset: usize) -> String {
    format!("message-{partition:02}-{offset}")
}

/// One message for each partition in each push. The logs are sealed several times on the way.
async fn fill(rig: &Rig, pushes: usize) {
    for offset in 0..pushes {
        let names: Vec<_> = (0..PARTITIONS).map(|at| (at.to_string(), id(at, offset))).collect();
        let items: Vec<_> = names.iter().map(|(name, id)| item("q", name, Some(id))).collect();
        rig.try_push(Pushes::Items(&items)).await.unwrap();
    }
}

fn wide(group: &str) -> PopRequest {
    PopRequest { partitions: Some(64), ..pop("q", group, 10_000) }
}

fn all_but(damaged: Option<usize>, pushes: usize) -> Vec<String> {
    let partitions = (0..PARTITIONS).filter(|at| Some(*at) != damaged);
    partitions.flat_map(|at| (0..pushes).map(move |offset| id(at, offset))).collect()
}

#[tokio::test]
async fn a_wide_pop_returns_every_partition_in_order_from_active_and_sealed_files() {
    for pushes in [1, 12, 20] {
        let mut rig = Rig::new();
        fill(&rig, pushes).await;
        assert_eq!(ids(&rig.consume(wide("before")).await), all_but(None, pushes));
        rig.restart();
        assert_eq!(ids(&rig.consume(wide("after")).await), all_but(None, pushes));
    }
}

#[tokio::test]
async fn neighboring_records_of_a_wide_pop_are_read_by_one_call() {
    let rig = Rig::new();
    fill(&rig, 1).await;
    let before = rig.disk.reads();
    assert_eq!(ids(&rig.consume(wide("g")).await), all_but(None, 1));
    let reads = rig.disk.reads() - before;
    assert!(reads < PARTITIONS as u64 / 2, "{reads} reads");
}

#[tokio::test]
async fn a_damaged_record_does_not_keep_its_neighbors_from_a_wide_pop() {
    let rig = Rig::new();
    fill(&rig, 1).await;
    let needle = id(7, 0).into_bytes();
    let logs = rig.disk.files().into_iter().map(|(path, _)| path);
    for path in logs.filter(|path| path.extension().is_some_and(|kind| kind == "qlog")) {
        let bytes = rig.disk.contents(&path).unwrap();
        if let Some(at) = bytes.windows(needle.len()).position(|window| window == needle) {
            rig.disk.set_unreadable(&path, at as u64..at as u64 + 1);
        }
    }
    assert_eq!(ids(&rig.consume(wide("g")).await), all_but(Some(7), 1));
}
