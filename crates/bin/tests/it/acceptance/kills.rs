//! Promise 3: a node that is killed 20 times under load, at random moments, has every write that was acknowledged.
//!
//! The load and the rules are those of `cargo xtask chaos`, with consumers in queue mode.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use queen_testkit::history;
use queen_testkit::node::{Node, NodeOptions};
use queen_testkit::rng::Rng;
use queen_testkit::scratch::Scratch;
use queen_testkit::wait::pause;
use queen_testkit::workload::{self, Consumers, Load, Shared};

use crate::cluster::trio::{eventually, wait};
use crate::program::QUEEN;

const KILLS: u32 = 20;
/// Acknowledged pushes between two kills, at most.
const ACKED_MAX: u64 = 60;
const LEASE: Duration = Duration::from_secs(1);
/// Files roll and checkpoints run all the time.
const SETTINGS: [(&str, &str); 3] = [
    ("QUEEN_RAFT_SEGMENT_BYTES", "65536"),
    ("QUEEN_RAFT_DURABLE_EVERY_MS", "50"),
    ("QUEEN_RAFT_QLOG_ZSTD_LEVEL", "0"),
];

#[test]
fn acceptance_3_twenty_kills_under_load_lose_nothing_that_was_acknowledged() {
    let seed = Rng::fresh_seed();
    println!("seed {seed}");
    let (mut rng, home) = (Rng::new(seed), Scratch::new("kills").unwrap());
    let options = NodeOptions::below(home.path(), QUEEN.as_ref()).unwrap().with(&SETTINGS);
    let restart = |node: Node| {
        node.kill();
        Node::start(&options).unwrap()
    };
    let mut node = Node::start(&options).unwrap();
    let shared = Arc::new(Shared::new(
        vec![options.address],
        Consumers { group: None, lease: LEASE, others: 0 },
    ));
    workload::configure(&shared).unwrap();
    let load = Load::start(&shared, seed);
    for _ in 0..KILLS {
        let until = shared.confirmed.load(SeqCst) + rng.within(1, ACKED_MAX);
        eventually(|| shared.confirmed.load(SeqCst) >= until);
        // Between two answers, too.
        pause(Duration::from_micros(rng.below(2_000)));
        node = restart(node);
    }
    shared.is_calm.store(true, SeqCst);
    wait(|| shared.is_settled(), || shared.state());
    shared.is_over.store(true, SeqCst);
    let history = load.join().unwrap();
    // At rest, a last one.
    let node = restart(node);
    let verdict =
        history::judge(&history, &workload::read_all(&shared, "everything").unwrap(), LEASE);
    assert_eq!(verdict.violations, [""; 0]);
    assert!(verdict.acknowledged > 0 && history.settled.iter().any(|ack| ack.ended.is_some()));
    node.stop().unwrap();
}
