//! What a power loss leaves once an erasure is done.

use std::time::Duration;

use queen_broker::api::prelude::*;
use queen_broker::api::{PurgeRequest, Selection};
use queen_broker::backup::STAGING;
use queen_io::Disk;
use queen_io::sim::Choice;
use queen_model::Partitions;
use queen_raft::SNAPSHOTS;
use tokio::time::{interval, timeout};

use crate::support::{DEADLINE, Rig, T, dir};

async fn until(holds: impl Fn() -> bool) {
    let mut ticks = interval(Duration::from_millis(20));
    let wait = async {
        while !holds() {
            ticks.tick().await;
        }
    };
    timeout(Duration::from_mins(2), wait).await.unwrap();
}

#[tokio::test]
async fn a_power_loss_brings_back_no_copy_that_an_erasure_waited_for() {
    for (name, removes_directory) in [(STAGING, true), (STAGING, false), (SNAPSHOTS, false)] {
        let rig = Rig::new();
        rig.push("q", "erased", &["1"]).await;
        let copy = dir().join(name).join("store");
        rig.disk.set_contents(&copy, b"erased");
        let selection = Selection::new(T, "q".to_owned(), Partitions::One("erased".to_owned()));
        let begun = rig.api().erase(PurgeRequest::new(selection, false), DEADLINE).await.unwrap();
        let waiting_for = || rig.api().erasure(T, begun.id.unwrap()).unwrap().waiting_for;
        until(|| waiting_for().iter().any(|(_, reason)| reason.contains("snapshot"))).await;

        rig.disk.remove_file(&copy).unwrap();
        if removes_directory {
            rig.disk.remove_dir(&dir().join(name)).unwrap();
        }
        until(|| waiting_for().is_empty()).await;
        assert_eq!(rig.disk.crash_now(&Choice::AllLost).contents(&copy), None, "{name}");
    }
}
