//! A whole node without threads, for simulations: its caller steps the core and each background job.
//!
//! It is built as [`crate::Node`] is, and runs on the caller's Tokio runtime, whose time may be
//! paused. It has no log thread, and nothing expires its ephemeral queues. Its encryption is
//! predictable, so it must not hold real data.

use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use crossbeam_channel::Receiver;
use metrics::NoopRecorder;
use queen_cycle::Command;
use queen_lookup::{FilterRead, Lookup};
use queen_model::Entry;
use queen_qlog::Damage;
use queen_raft::{Cluster, Network, Replicator};
use queen_service::Node;
use queen_standby::Standby;
use queen_state::State;
use tokio::time::Instant;

pub use crate::checkpoint::Cut;
use crate::core::{Core, Inputs, Work};
use crate::jobs::Job;
use crate::machine::{Machine, Observer};
use crate::node::{Assembled, Assembly, Driver};
use crate::shared::Shared;
use crate::{Broker, End, NodeOptions, NodeParts, StartError};

/// The time that each write to a member's log takes.
type WriteTime = Arc<dyn Fn() -> Duration + Send + Sync>;

/// The parts of a node that nothing runs yet.
pub struct SteppedNode {
    /// What clients call.
    pub api: Arc<Broker>,
    /// The core.
    pub core: SteppedCore,
    /// The background jobs.
    pub jobs: Vec<SteppedJob>,
    /// `None` on a single node.
    pub member: Option<(Arc<Cluster>, Arc<Standby>)>,
}

impl SteppedNode {
    /// Opens a node. `draw` gives all its random numbers. Only a member uses the network and the
    /// write time, and starts the tasks of its Raft layer.
    ///
    /// # Errors
    /// As [`crate::Node::start`].
    pub async fn start(
        options: &NodeOptions,
        parts: NodeParts,
        draw: Arc<dyn Fn() -> u64 + Send + Sync>,
        network: Arc<dyn Network>,
        write_time: WriteTime,
    ) -> Result<Self, StartError> {
        let driver = Driver { has_threads: false, draw };
        let mut assembly = Assembly::open(options, parts, &NoopRecorder, driver)?;
        let replicator: Box<dyn Replicator> = if let Some(cluster) = &options.cluster {
            let parts = assembly.cluster_parts();
            let (cluster, replicator) =
                queen_raft::start_here(cluster, parts, network, write_time).await?;
            assembly.join(cluster);
            Box::new(replicator)
        } else {
            Box::new(assembly.local_replicator())
        };
        let Assembled { core, checkpoints, jobs, lookups, filter_reads } =
            assembly.finish(replicator, &NoopRecorder);
        let jobs = [("checkpoint", checkpoints)].into_iter().chain(jobs);
        let lifecycle = &core.shared.node.lifecycle;
        Ok(Self {
            api: Arc::new(Broker::new(core.shared.clone())),
            member: lifecycle.cluster.get().cloned().zip(lifecycle.standby.get().cloned()),
            jobs: jobs.map(|(name, job)| SteppedJob { name, job }).collect(),
            core: SteppedCore { core, inputs: Inputs::default(), lookups, filter_reads },
        })
    }
}

/// One background job.
pub struct SteppedJob {
    name: &'static str,
    job: Box<dyn Job>,
}

impl SteppedJob {
    /// The name of its thread in a running node.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// The time before its first step.
    pub fn first_wait(&self) -> Duration {
        self.job.first_wait()
    }

    /// Returns the time until the next step, or `None` if the job has ended. Call it sooner only
    /// after `waker` was woken.
    pub fn step(&mut self, waker: &Waker) -> Option<Duration> {
        self.job.step(Instant::now(), &mut Context::from_waker(waker))
    }
}

/// The core, with its reads of the logs.
pub struct SteppedCore {
    core: Core,
    inputs: Inputs,
    lookups: Receiver<Lookup>,
    filter_reads: Receiver<FilterRead>,
}

/// What a step of the core did.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CoreStep {
    /// The time until the next step, unless an input arrives first.
    pub wait: Duration,
    /// Whether the node began or ceased to lead or to plan.
    pub role_changed: bool,
    /// Whether it ran a round while the disk gate was closed.
    pub was_full: bool,
}

impl SteppedCore {
    /// Also reports applied entries to `observer`.
    #[must_use]
    pub fn with_observer(mut self, observer: Arc<dyn Observer>) -> Self {
        let both = Both(self.core.shared.clone(), observer);
        self.core.machine = self.core.machine.with_observer(Arc::new(both));
        self
    }

    /// See [`Machine::set_fill_step`].
    pub fn set_fill_step(&mut self, partitions: Option<usize>) {
        self.core.machine.set_fill_step(partitions);
    }

    /// Its state, logs and cycle.
    pub fn machine(&self) -> &Machine {
        &self.core.machine
    }

    /// Runs a round if one is due. The next input wakes `waker`, which must stay the same.
    ///
    /// # Errors
    /// The node has stopped, for this reason.
    pub fn step(&mut self, waker: &Waker) -> Result<CoreStep, String> {
        let node = self.core.shared.node.clone();
        let failure = || node.lifecycle.failed.lock().clone().unwrap_or_default();
        node.inbox.wake_on_input(waker);
        let turn = match self.core.next_work(&mut self.inputs) {
            Work::Sleep(wait) => {
                return Ok(CoreStep { wait, role_changed: false, was_full: false });
            }
            Work::Round => self.core.round(&mut self.inputs).ok_or_else(failure)?,
            Work::End => return Err(failure()),
            Work::Finish => unreachable!("only a failure stops a stepped node"),
        };
        let reader = self.core.machine.reader();
        for read in self.filter_reads.try_iter() {
            node.submit_own(Command::FilterAnswer(reader.read_filtered(read)));
        }
        for lookup in self.lookups.try_iter() {
            node.submit_own(Command::Answer(reader.look_up(lookup)));
        }
        node.inbox.wake_on_input(waker);
        let held_for = || self.core.machine.plan_delay().max(Duration::from_millis(1));
        let wait = if turn.is_held { held_for() } else { Duration::ZERO };
        Ok(CoreStep { wait, role_changed: turn.role_changed, was_full: node.is_full() })
    }

    /// Whether the node has stopped so that its next start loads a snapshot.
    pub fn wants_restart(&self) -> bool {
        matches!(*self.core.shared.node.lifecycle.end.borrow(), Some(End::Restart(_)))
    }

    /// The damage that the node's health shows.
    pub fn damage(&self) -> Option<String> {
        let Shared { damage, data, .. } = &*self.core.shared;
        damage.met.shown(data.reader.qlog()).map(|shown| shown.text)
    }
}

struct Both(Arc<Shared>, Arc<dyn Observer>);

impl Observer for Both {
    fn applied(&self, state: &State, entry: &Entry) {
        self.0.applied(state, entry);
        self.1.applied(state, entry);
    }

    fn state_unlocked(&self, entry: &Entry) {
        self.0.state_unlocked(entry);
        self.1.state_unlocked(entry);
    }

    fn damaged(&self, damage: &Damage) {
        self.0.damaged(damage);
        self.1.damaged(damage);
    }
}
