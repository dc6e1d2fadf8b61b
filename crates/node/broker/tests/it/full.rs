//! A disk that fills: what would be pushed to it waits until there is room.

mod consuming;
mod events;

use queen_broker::api::prelude::*;
use queen_broker::api::{CallError, Pushes};
use queen_io::Space;

use crate::support::{DEADLINE, REQUEST, Rig, T, ids, item, pop, timer};

/// Pushes beside what the test looks at until the node knows how full its disk is.
async fn looked(rig: &Rig, is_full: bool) {
    loop {
        match rig.try_push(Pushes::Items(&[item("beside", "p", None)])).await {
            Err(CallError::StorageFull) if is_full => return,
            Ok(_) if !is_full => return,
            Ok(_) | Err(CallError::StorageFull) => tokio::task::yield_now().await,
            Err(error) => panic!("{error}"),
        }
    }
}

/// Says that so many GiB of a volume of a hundred are used.
fn fill(disk: &queen_io::SimDisk, used: u64) {
    disk.set_space(Space { used: used << 30, available: (100 - used) << 30, files_percent: 0 });
}

#[tokio::test]
async fn without_room_there_is_no_checkpoint_and_the_logs_hold_everything() {
    let mut rig = Rig::new();
    let stored = |rig: &Rig| {
        let files = rig.disk.files().into_iter().map(|(path, _)| path);
        let files = files.filter(|path| path.starts_with("/data/store"));
        files.map(|path| (path.clone(), rig.disk.contents(&path))).collect::<Vec<_>>()
    };
    fill(&rig.disk, 50);
    rig.restart();
    rig.push("q", "p", &["a", "b"]).await;
    rig.stop();
    let before = stored(&rig);
    rig.disk.set_space(Space { used: 100 << 30, available: 1 << 20, files_percent: 0 });
    rig.restart();
    looked(&rig, true).await;
    // What frees space goes on, and outlives the process.
    assert_eq!(ids(&rig.pop("q", "g", 1).await), ["a"]);
    assert!(rig.delete_queue("q").await.unwrap());
    rig.restart();
    assert_eq!(stored(&rig), before);
    assert!(!rig.delete_queue("q").await.unwrap(), "it is back");
    fill(&rig.disk, 50);
    rig.restart();
    assert_ne!(stored(&rig), before);
    looked(&rig, false).await;
}

#[tokio::test]
async fn timers_wait_while_the_disk_is_full() {
    let mut rig = Rig::new();
    fill(&rig.disk, 50);
    // Whether its volume has an end, a node asks once.
    rig.restart();
    rig.api()
        .change_timers(T, vec![timer("timed", 3_600_000_000, "1")], REQUEST, DEADLINE)
        .await
        .unwrap();

    fill(&rig.disk, 90);
    looked(&rig, true).await;
    rig.advance_seconds(7200);
    for _ in 0..3 {
        // Each call is a plan, which would push what is due.
        assert!(ids(&rig.pop("q", "g", 1).await).is_empty());
    }
    let timer = rig.api().timer(T, "q".to_owned(), "timed".to_owned()).await.unwrap();
    assert!(timer.is_some(), "it went without a message");

    fill(&rig.disk, 50);
    looked(&rig, false).await;
    rig.advance_seconds(2);
    let request = queen_broker::api::PopRequest { wait: true, ..pop("q", "g", 1) };
    assert_eq!(ids(&rig.consume(request).await), ["timed"]);
}
