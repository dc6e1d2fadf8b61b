//! A node: opened over a data directory, served by its threads, stopped in order.

mod assembly;

use std::sync::Arc;
use std::thread::JoinHandle;

use crossbeam_channel::{Receiver, Sender, bounded, never};
use metrics::Recorder;
use queen_cycle::Command;
use queen_lookup::Reader;
use queen_raft::{Replicator, SnapshotNeed};
use queen_space::Account;
use rand::Rng;

use crate::jobs::{self, spawn};
use crate::lifecycle::End;
use crate::options::{NodeOptions, NodeParts};
use crate::service::Broker;
use crate::shared::Shared;
use crate::start_error::StartError;
pub(crate) use assembly::{Assembled, Assembly, Driver};

/// A running node.
pub struct Node {
    shared: Arc<Shared>,
    api: Arc<Broker>,
    core: Option<JoinHandle<()>>,
    others: Vec<JoinHandle<()>>,
    /// Dropped at the stop: every thread that waits for it ends.
    stop_background: Option<Sender<()>>,
}

impl Node {
    /// Opens a node and starts its threads. Blocks until it can serve.
    ///
    /// # Errors
    /// Any refusal: nothing of the directory was changed but what recovery may change.
    pub fn start(
        options: &NodeOptions,
        parts: NodeParts,
        recorder: &dyn Recorder,
    ) -> Result<Self, StartError> {
        let driver = Driver { has_threads: true, draw: Arc::new(|| rand::rng().next_u64()) };
        let mut assembly = Assembly::open(options, parts, recorder, driver)?;
        let replicator: Box<dyn Replicator> = if let Some(cluster) = &options.cluster {
            let parts = assembly.cluster_parts();
            let (cluster, replicator) = queen_raft::start(cluster, &options.security, parts)?;
            assembly.join(cluster);
            Box::new(replicator)
        } else {
            let inbox = assembly.shared.node.inbox.clone();
            Box::new(assembly.local_replicator().with_log_thread(move || inbox.notify())?)
        };
        let Assembled { core, checkpoints, jobs, lookups, filter_reads } =
            assembly.finish(replicator, recorder);
        let shared = core.shared.clone();
        let (stop_background, stopped) = bounded::<()>(0);
        // It ends after a last checkpoint, when the core has ended.
        let mut others = vec![spawn("checkpoint", move || jobs::run(checkpoints, &never()))?];
        for (name, job) in jobs {
            let stopped = stopped.clone();
            others.push(spawn(name, move || jobs::run(job, &stopped))?);
        }
        let ephemeral = shared.ephemeral.clone();
        others.push(spawn("ephemeral", move || ephemeral.tend())?);
        for _ in 0..options.lookup_threads.max(1) {
            let answer = |reader: &Reader, it| Command::Answer(reader.look_up(it));
            others.push(spawn("lookup", answering(&shared, lookups.clone(), answer))?);
            let answer = |reader: &Reader, it| Command::FilterAnswer(reader.read_filtered(it));
            others.push(spawn("filter", answering(&shared, filter_reads.clone(), answer))?);
        }
        let core = Some(spawn("core", move || core.run())?);
        let api = Arc::new(Broker::new(shared.clone()));
        Ok(Self { shared, api, core, others, stop_background: Some(stop_background) })
    }

    /// What the edges call.
    pub fn api(&self) -> Arc<Broker> {
        self.api.clone()
    }

    /// The account of the node's volume, for [`NodeOptions::space_account`] of another node.
    pub fn space_account(&self) -> Account {
        self.shared.node.disk_gate.account.clone()
    }

    /// Returns a function that sets the memory pressure. The broker does not measure it itself.
    pub fn memory_pressure_hook(&self) -> impl Fn(queen_api::MemoryPressure) + Send + use<> {
        let shared = self.shared.clone();
        move |pressure| shared.node.memory.set_pressure(pressure)
    }

    /// Makes a waiting fetch that has read nothing return once another partition of its queue is written, but no sooner than
    /// `after_ms` from its start. 0, the default, turns this off.
    pub fn set_fetch_topic_wake(&self, after_ms: u64) {
        self.shared.arrivals.set_topic_wake(after_ms);
    }

    /// To be called by every serving thread when it runs out of ready work: hands the core what gathered.
    pub fn idle_hook(&self) -> Arc<dyn Fn() + Send + Sync> {
        let shared = self.shared.clone();
        Arc::new(move || shared.node.inbox.idle())
    }

    /// Returns a function that says whether the node needs a snapshot from its leader.
    pub fn snapshot_need_hook(&self) -> impl Fn() -> SnapshotNeed + Send + Sync + use<> {
        let shared = Arc::downgrade(&self.shared);
        move || {
            let need = || Some(shared.upgrade()?.node.lifecycle.cluster.get()?.snapshot_need());
            need().unwrap_or(SnapshotNeed::None)
        }
    }

    /// Returns a function that stops the node as a failed write does, for the given reason.
    pub fn storage_failure_hook(&self) -> impl Fn(&std::io::Error) + Send + use<> {
        let shared = Arc::downgrade(&self.shared);
        move |error| {
            if let Some(shared) = shared.upgrade() {
                shared.node.lifecycle.fail_of_storage(&queen_raft::Fatal::of(error));
            }
        }
    }

    /// Why the node stopped serving, once it has.
    pub fn failed(&self) -> Option<String> {
        self.shared.node.lifecycle.failed.lock().clone()
    }

    /// Completes with the reason when the process must end at once. Never before, and not when the node stops.
    pub fn must_end(&self) -> impl Future<Output = End> + Send + use<> {
        let mut end = self.shared.node.lifecycle.end.subscribe();
        async move {
            let reason = match end.wait_for(Option::is_some).await {
                Ok(reason) => reason.clone(),
                Err(_) => None,
            };
            match reason {
                Some(reason) => reason,
                None => std::future::pending().await,
            }
        }
    }

    /// Hands leadership over, then answers parked pops and waiting reads with what there is, now and from now on; everything
    /// else goes on.
    pub fn begin_stop(&self) {
        if let Some(cluster) = self.shared.node.lifecycle.cluster.get() {
            cluster.hand_over();
        }
        self.shared.arrivals.stop();
        self.shared.ephemeral.stop();
        // A node that failed has nobody parked any more.
        drop(self.shared.node.inbox.send_now(Command::Stop));
    }

    /// Answers what is under way, writes a last checkpoint and ends the threads. Blocks.
    ///
    /// # Errors
    /// Why the node had failed before, or failed doing so.
    pub fn stop(mut self) -> Result<(), String> {
        self.refuse();
        self.join()
    }

    /// Takes nothing new.
    fn refuse(&self) {
        self.shared.node.inbox.refuse("the node is stopping");
        if let Some(cluster) = self.shared.node.lifecycle.cluster.get() {
            cluster.begin_stop();
        }
        self.shared.arrivals.stop();
        self.shared.ephemeral.close();
    }

    fn join(&mut self) -> Result<(), String> {
        let mut panicked = false;
        if let Some(core) = self.core.take() {
            // The core drops the senders that the checkpoint and the lookups wait on.
            panicked |= core.join().is_err();
        }
        if let Some(cluster) = self.shared.node.lifecycle.cluster.get() {
            cluster.stop();
        }
        drop(self.stop_background.take());
        for thread in self.others.drain(..) {
            panicked |= thread.join().is_err();
        }
        ended(self.failed(), self.shared.node.lifecycle.end.borrow().as_ref(), panicked)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if self.core.is_some() {
            self.refuse();
            drop(self.join());
        }
    }
}

/// The loop of a thread that reads the logs for the core. It ends when the core drops the sender.
fn answering<Q: Send + 'static>(
    shared: &Shared,
    questions: Receiver<Q>,
    answer: fn(&Reader, Q) -> Command,
) -> impl FnOnce() + Send + 'static {
    let reader = shared.data.reader.clone();
    let inbox = shared.node.inbox.clone();
    move || {
        while let Some(question) = queen_memory::receive(&questions)
            && inbox.send_now(answer(&reader, question)).is_ok()
        {}
    }
}

/// How a node has ended that was asked to.
fn ended(failed: Option<String>, end: Option<&End>, panicked: bool) -> Result<(), String> {
    match (failed, end) {
        // What was staged while it stopped waits for its next start.
        (Some(reason), Some(End::Restart(restart))) if *restart == reason && !panicked => Ok(()),
        (Some(reason), _) => Err(reason),
        _ if panicked => Err("a thread of the node panicked".to_owned()),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_that_is_staged_while_a_node_stops_is_no_failure() {
        let reason = || Some("staged".to_owned());
        let restart = End::Restart("staged".to_owned());
        assert_eq!(ended(reason(), Some(&restart), false), Ok(()));
        assert_eq!(ended(None, None, false), Ok(()));
        assert!(ended(reason(), Some(&restart), true).is_err());
        assert!(ended(Some("the disk is gone".to_owned()), Some(&restart), false).is_err());
        assert!(ended(reason(), None, false).is_err());
        assert!(ended(None, None, true).is_err());
    }
}
