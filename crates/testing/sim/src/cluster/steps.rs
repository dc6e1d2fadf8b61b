//! Background jobs in an order of steps that the simulator's timing does not produce.

use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use queen_broker::NodeParts;
use queen_broker::api::prelude::*;
use queen_broker::api::{Pushes, RequestId};
use queen_broker::stepped::SteppedNode;
use queen_io::Disk;
use queen_record::ids::{Tenant, Uuid};
use queen_sim_env::clock::NodeClock;
use queen_sim_env::net::{Delays, Net};
use queen_sim_env::trace::Trace;
use queen_store::DiskStore;

use crate::calls::message;
use crate::node::{DATA, new_disk};
use crate::rng::Rng;

#[tokio::test(start_paused = true)]
async fn a_backup_is_made_although_every_round_asks_for_a_checkpoint() {
    let mut options = super::sizes(&mut Rng::new(1)).node_options(None);
    options.durable_every_bytes = 1;
    let disk: Arc<dyn Disk> = Arc::new(new_disk());
    let store = Box::new(DiskStore::open(disk.clone(), &Path::new(DATA).join("store")).unwrap());
    let clock = Arc::new(NodeClock::new(tokio::time::Instant::now(), 0));
    let parts = NodeParts { disk, clock, store, ids: None };
    let net = Arc::new(Net::new(|_| 0, Delays::LOCAL, Trace::new(false)).of(1, Arc::default()));
    let draw = Arc::new(|| 1);
    let node = SteppedNode::start(&options, parts, draw, net, Arc::new(|| Duration::ZERO));
    let SteppedNode { api, mut core, mut jobs, .. } = node.await.unwrap();
    let checkpoint = jobs.iter_mut().find(|job| job.name() == "checkpoint").unwrap();
    let (mut backup, cx) = (pin!(api.backup()), &mut Context::from_waker(Waker::noop()));
    for round in 0..10 {
        if let std::task::Poll::Ready(backup) = backup.as_mut().poll(cx) {
            return assert!(backup.unwrap().index > 0);
        }
        let id = round.to_string();
        let (items, limit) = ([message("q", "p", &id, b"1")], Duration::from_secs(1));
        let request = RequestId { id: Uuid([round; 16]), asked_before: None };
        let mut push = pin!(api.push(Tenant::DEFAULT, Pushes::Items(&items), request, limit));
        while push.as_mut().poll(cx).is_pending() {
            core.step(Waker::noop()).unwrap();
        }
        checkpoint.step(Waker::noop());
    }
    panic!("the backup still waits");
}
