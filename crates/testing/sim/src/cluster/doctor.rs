//! The doctor's verdict at every crash point of a member that receives and loads a snapshot.

use std::collections::HashSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use queen_io::Disk;
use queen_io::sim::Explorer;
use queen_raft::{STAGED, load_staged};
use queen_sim_env::net::{Delays, Net};
use queen_sim_env::trace::Trace;
use queen_sim_judge::Judge;
use tokio::time::sleep;

use super::liveness::{settled_leader, write};
use super::node::{Sizes, Watchers};
use super::world::{End, World};
use super::{sizes, within};
use crate::client::keys;
use crate::node::DATA;
use crate::oracle::check_doctor;
use crate::rng::Rng;

#[tokio::test(start_paused = true)]
async fn a_crash_in_the_installation_of_a_snapshot_is_no_damage() {
    let trace = Trace::new(false);
    let judge = Judge::new(trace.clone());
    let net = Net::new(Rng::new(1).into_below(), Delays::LOCAL, trace.clone());
    let sizes = Sizes { segment_bytes: 4096, log_keep: 4, ..sizes(&mut Rng::new(1)) };
    let world = World::new(Watchers { trace, judge, net }, sizes, 3, 1, &[]);
    world.begin_all();
    let leader = settled_leader(&world).await.unwrap();
    write(&leader, keys::incr("n")).await.unwrap();
    let behind = leader.node % 3 + 1;
    world.end(behind, &End::Kill);
    // In simulated time, this outlasts the leader's hold on its log.
    for _ in 0..50 {
        write(&leader, keys::incr("n")).await.unwrap();
        sleep(Duration::from_millis(200)).await;
    }

    let disk = world.record_disk(behind).unwrap();
    world.begin(behind);
    let dir = Path::new(DATA);
    let is_staged = || STAGED.iter().any(|name| disk.exists(&dir.join(name)).unwrap());
    assert!(within(Duration::from_secs(30), is_staged).await);
    world.end(behind, &End::Kill);
    let recorded: Arc<dyn Disk> = Arc::new(disk.clone());
    assert!(load_staged(&recorded, dir, behind).unwrap().is_some());

    let mut seen = HashSet::new();
    for image in Explorer::new(&disk, 1).filter(|image| seen.insert(image.fingerprint)) {
        let examined = check_doctor(&image.disk).map(drop);
        assert_eq!(examined, Ok(()), "call {} {:?}", image.call, image.choice);
    }
    println!("{} calls, {} images", disk.calls(), seen.len());
}
