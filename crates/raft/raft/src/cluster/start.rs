//! From recovered logs to a running member.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use queen_io::Disk;
use queen_qlog::Qlog;
use queen_record::ids::{EntryIndex, PartitionId, QueueId};
use tokio::time::Instant;

use super::address::listen_address;
use super::agree::Comparer;
use super::alone::{Alone, Ends, adopt};
use super::auth::{SecurityOptions, Tokens};
use super::changes::JointFinisher;
use super::errands::{Errands, LANES, Runner};
use super::failover::Failover;
use super::files::{Files, FilesError};
use super::identity::{Binder, Identity};
use super::link::Network;
use super::machine::{Core, Event, Machine};
use super::member::{Cluster, Handles};
use super::monitor::Monitor;
use super::network::{CallFailed, Caller, Peer, Peers, kind};
use super::purge::Purge;
use super::reads::Asker;
use super::remote::Holds;
use super::replicator::ClusterReplicator;
use super::routes::Owners;
use super::runtime::{Stopped, spawn};
use super::server::Server;
use super::snapshot::SnapshotSource;
use super::snapshot::receive::Intake;
use super::snapshot::send::Sending;
use super::store::{Shared, Store, StoreParts};
use super::transport::Transport;
use super::types::{LogId, Member, Raft, Vote, log_id, raft_index};
use super::unsent::Giver;
use super::writer::{Pace, Writer};
use super::{floor, hint};

/// How long an empty node waits for the answer of a listed member to one question.
const ASK_MAX: Duration = Duration::from_millis(750);
/// Between two rounds of questions.
const ASK_EVERY: Duration = Duration::from_millis(50);
/// When it says first whom it waits for, and how often then.
const SAY_FIRST: Duration = Duration::from_secs(2);
const SAY_EVERY: Duration = Duration::from_secs(10);
/// Once all are known to be empty, the others need as long to learn it.
const FOUND_PAUSE: Duration = Duration::from_millis(100);

/// A member's settings.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    /// The data directory.
    pub dir: PathBuf,
    /// This node's number.
    pub node: u64,
    /// The voters of a new cluster; empty for one voter without a network.
    pub peers: BTreeMap<u64, Member>,
    /// Where other members reach this one; `None` is the port that the membership names, 7400 for a node that waits to be
    /// added, and else no network.
    pub listen: Option<SocketAddr>,
    /// The secret that members prove to each other; empty turns authentication off.
    pub token: String,
    /// Never found a cluster: wait to be added.
    pub join: bool,
    /// Go on without the others, whose disks are lost.
    pub force_recover: bool,
    /// Time between two heartbeats.
    pub heartbeat: Duration,
    /// Timeout of a heartbeat. A leader that is silent for 1.5 times this long is replaced.
    pub election: Duration,
    /// Entries kept in memory for members that lag, bytes.
    pub cache_bytes_max: usize,
    /// Entries that a learner may be behind when it becomes a voter.
    pub promote_lag_max: u64,
    /// Entries below the purge point's reach that are kept for members that fall behind a little.
    pub log_keep: u64,
    /// How long a member that does not answer keeps the others from purging what it lacks.
    pub purge_hold: Duration,
    /// The newest catalogue of effects that this build reads.
    pub catalogue: u32,
}

/// What a member is made of.
pub struct ClusterParts {
    /// The disk of `raft/`.
    pub disk: Arc<dyn Disk>,
    /// The logs, recovered.
    pub qlog: Qlog,
    /// The last entry in the logs, and its term.
    pub last: (EntryIndex, u64),
    /// What the store covers, and that entry's term.
    pub durable: (EntryIndex, u64),
    /// Whose a partition is.
    pub owners: Box<dyn Owners>,
    /// Partitions that entries above `durable` make, as [`crate::examine`] found them.
    pub made: Vec<(PartitionId, QueueId, EntryIndex)>,
    /// The highest cluster version in the checkpoint and the logs.
    pub version: u32,
    /// Wakes the core thread.
    pub wake: Arc<dyn Fn() + Send + Sync>,
    /// Told once when the node must stop.
    pub failed: Arc<dyn Fn(crate::Fatal) + Send + Sync>,
    /// Told when the process must end and start again, for example to load a snapshot.
    pub restart: Arc<dyn Fn(String) + Send + Sync>,
    /// Draws a number that nobody else draws: a directory's name, and that of a start.
    pub draw: Arc<dyn Fn() -> u128 + Send + Sync>,
    /// The time, milliseconds.
    pub now_ms: i64,
    /// Gives copies of this node to members that lack too much.
    pub snapshots: Arc<dyn SnapshotSource>,
    /// Carries out what other members hand to this one while it leads.
    pub errands: Arc<dyn Errands>,
}

/// Why a member does not start.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// A file of `raft/`.
    #[error(transparent)]
    Files(#[from] FilesError),
    /// The directory is another node's.
    #[error(
        "the data directory belongs to node {found}, but this is node {node}: check QUEEN_RAFT_NODE_ID and QUEEN_RAFT_DIR"
    )]
    OtherNode {
        /// Whose it is.
        found: u64,
        /// Who asks.
        node: u64,
    },
    /// The store holds entries that were applied without a cluster.
    #[error(
        "{} is missing, but the store has applied entry {applied}: this is a single-node directory or a restored \
         backup, or the file was lost. If other cluster members are running, replace this node (docs/cluster-membership.md). \
         Otherwise convert the directory with `queen promote-dir`, or start with QUEEN_RAFT_FORCE_RECOVER set to \
         this node's ID",
        path.display()
    )]
    Local {
        /// The missing file.
        path: PathBuf,
        /// What the store has applied.
        applied: EntryIndex,
    },
    /// The port cannot be listened on.
    #[error("cannot listen on {address} for other members (QUEEN_RAFT_LISTEN): {error}")]
    Listen {
        /// Where.
        address: SocketAddr,
        /// The system's error.
        error: std::io::Error,
    },
    /// The stored membership makes the port reachable, and nothing protects it.
    #[error("{}", queen_cluster_types::OPEN_RAFT_PORT)]
    OpenPort,
    /// A thread or a timer of the runtime.
    #[error("cannot start the cluster runtime: {0}")]
    Runtime(std::io::Error),
    /// The directory cannot be forced to go on alone.
    #[error("QUEEN_RAFT_FORCE_RECOVER: {0}")]
    NotForced(String),
    /// This node's data is below the floor, and so is a member that is running.
    #[error("{0}")]
    OldMember(String),
    /// The library refuses what it finds.
    #[error("cannot open the consensus log: {0}")]
    Log(String),
}

/// Starts a member. Committed entries arrive as steps of the replicator at once, so the core must be running soon.
///
/// # Errors
/// [`ClusterError`]: refuse to start.
pub fn start(
    options: &ClusterOptions,
    security: &SecurityOptions,
    parts: ClusterParts,
) -> Result<(Cluster, ClusterReplicator), ClusterError> {
    let transport = Transport::Tcp(security.tls.clone());
    let (opened, writer) = Opened::open(options, security, parts, transport)?;
    // An entry passes through several short tasks, and a second thread would be woken for each. None of them blocks.
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .thread_name("queen-raft")
        .enable_all()
        .build()
        .map_err(ClusterError::Runtime)?;
    let writer = std::thread::Builder::new()
        .name("queen-raft-writer".to_owned())
        .spawn(move || writer.run())
        .map_err(ClusterError::Runtime)?;
    let (cluster, replicator) = runtime.block_on(opened.join())?;
    cluster.own(runtime, writer);
    Ok((cluster, replicator))
}

/// Starts a member as tasks of the current runtime, in the group of the calling task: nothing of it blocks. Each order to
/// the writer takes the time that `pace` says.
///
/// # Errors
/// [`ClusterError`]: refuse to start.
pub async fn start_here(
    options: &ClusterOptions,
    parts: ClusterParts,
    network: Arc<dyn Network>,
    pace: Arc<dyn Fn() -> Duration + Send + Sync>,
) -> Result<(Cluster, ClusterReplicator), ClusterError> {
    let (opened, writer) =
        Opened::open(options, &SecurityOptions::default(), parts, Transport::Custom(network))?;
    let pace: Pace = pace;
    spawn(writer.run_here(pace));
    opened.join().await
}

/// A member's log and files, before its library runs.
struct Opened<'a> {
    options: &'a ClusterOptions,
    store: Store,
    machine: Machine,
    caller: Caller,
    intake: Arc<Intake>,
    errands: Arc<dyn Errands>,
    core: Core,
    received: Receiver<Event>,
    durable: Option<LogId>,
    failed: Arc<dyn Fn(crate::Fatal) + Send + Sync>,
    files: Files,
    /// What an operator has asked for.
    alone: Option<Alone>,
    now_ms: i64,
    is_listen_default: bool,
    requires_secret: bool,
}

impl<'a> Opened<'a> {
    /// Also the writer, which has to run before the library does.
    fn open(
        options: &'a ClusterOptions,
        security: &SecurityOptions,
        parts: ClusterParts,
        transport: Transport,
    ) -> Result<(Self, Writer), ClusterError> {
        let ClusterParts {
            disk,
            qlog,
            last,
            durable,
            owners,
            made,
            version,
            wake,
            failed,
            restart,
            draw,
            now_ms,
            snapshots,
            errands,
        } = parts;
        let files = Files::open(disk.clone(), &options.dir)?;
        let id_of = |(index, term): (EntryIndex, u64)| raft_index(index).map(|at| log_id(term, at));
        let ends = Ends { last: id_of(last), durable: id_of(durable) };
        let is_foreign = files.state()?.is_none() && ends.durable.is_some();
        let alone = if options.force_recover && is_foreign {
            adopt(options, &disk, &files, ends, now_ms)?;
            None
        } else {
            check_owner(options, &files, durable.0)?;
            let forced = options.force_recover;
            forced
                .then(|| Alone::prepare(options, &files, &qlog, ends, now_ms))
                .transpose()?
                .flatten()
        };
        let Ends { last, durable } = ends;
        let tokens = security.tokens.clone().unwrap_or_else(|| Tokens::new(&options.token, ""));
        let (store, writer) = Store::open(StoreParts {
            files: files.clone(),
            qlog: qlog.clone(),
            node: options.node,
            last: last.max(durable),
            durable,
            owners,
            made,
            cache_bytes_max: options.cache_bytes_max,
            catalogue: options.catalogue,
            version,
            draw,
            failed: Box::new({
                let failed = failed.clone();
                move |reason| failed(reason)
            }),
        })?;
        let shared = store.shared().clone();
        let purged = shared.state.lock().purged;
        qlog.set_floor(purged.map_or(EntryIndex(0), |id| super::types::entry_index(id.index)));
        let (events, received) = channel();
        let core = Core { events, wake };
        let machine = Machine::new(core.clone(), shared.clone(), files.clone(), durable);
        let identity = Arc::new(Identity::open(options.node, files.clone(), shared.clone())?);
        let mut caller = Caller::new(options, shared.clone(), identity, transport, tokens)
            .sending(Sending::new(snapshots, shared.clone()));
        caller.group = security.group;
        let intake = Arc::new(Intake {
            disk,
            dir: options.dir.clone(),
            store: shared,
            orders: store.orders(),
            turn: tokio::sync::Mutex::default(),
            restart,
        });
        let opened = Self {
            options,
            store,
            machine,
            caller,
            intake,
            errands,
            core,
            received,
            durable,
            failed,
            files,
            alone,
            now_ms,
            is_listen_default: security.is_listen_default,
            requires_secret: security.requires_secret,
        };
        Ok((opened, writer))
    }

    /// Runs the library, and makes the member a part of its cluster.
    async fn join(self) -> Result<(Cluster, ClusterReplicator), ClusterError> {
        let Self {
            options,
            mut store,
            machine,
            caller,
            intake,
            errands,
            core,
            received,
            durable,
            failed,
            files,
            alone,
            now_ms,
            is_listen_default,
            requires_secret,
        } = self;
        if let Some(alone) = alone {
            alone.carry_out(&mut store, &files).await.map_err(ClusterError::Log)?;
        } else {
            caller.check_members().await.map_err(ClusterError::OldMember)?;
        }
        let shared = store.shared().clone();
        spawn(hint::keep(files.committed_hint()?, shared.clone(), failed.clone()));
        spawn(floor::end_on_refusal(shared.clone(), intake.restart.clone()));
        let config = Arc::new(caller.timing.config());
        let raft = Raft::new(options.node, config, Peers(caller.clone()), store, machine)
            .await
            .map_err(|error| ClusterError::Log(error.to_string()))?;
        let turn = Arc::new(tokio::sync::RwLock::new(()));
        let naming = Arc::new(tokio::sync::Mutex::new(()));
        let binder = Binder {
            node: options.node,
            raft: raft.clone(),
            identity: caller.identity.clone(),
            naming: naming.clone(),
            turn: turn.clone(),
            led: None,
            since: Instant::now(),
        };
        let running = Running {
            options,
            raft: raft.clone(),
            caller: caller.clone(),
            store: shared.clone(),
            failed,
            intake,
            errands,
            binder,
            is_listen_default,
            requires_secret,
        };
        let stopped = shared.stopped.subscribe();
        running.begin(&core, stopped.clone()).await?;
        let finisher =
            JointFinisher { raft: raft.clone(), naming: naming.clone(), turn: turn.clone() };
        spawn(finisher.run(stopped));
        let holds = Arc::new(Holds::load(files.clone(), now_ms));
        let purge =
            Purge::new(options, &raft, &shared, &caller.floor, (files, now_ms), holds.clone());
        spawn(purge.run(shared.stopped.subscribe()));
        shared.has_core.store(true, Ordering::Release);
        let replicator = ClusterReplicator::new(
            options.node,
            raft.clone(),
            (core.clone(), received),
            shared.clone(),
            durable.map_or(0, |id| id.leader_id.term),
            turn.clone(),
        );
        let handles = Handles { holds, raft, caller, naming, turn };
        Ok((Cluster::new(options, handles, core, shared), replicator))
    }
}

/// Refuses a directory of another node, or of no cluster.
fn check_owner(
    options: &ClusterOptions,
    files: &Files,
    applied: EntryIndex,
) -> Result<(), ClusterError> {
    match files.state()? {
        Some(state) if state.node != options.node && !options.force_recover => {
            Err(ClusterError::OtherNode { found: state.node, node: options.node })
        }
        None if applied > EntryIndex(0) => {
            let path = options.dir.join(super::DIR).join(super::STATE);
            Err(ClusterError::Local { path, applied })
        }
        _ => Ok(()),
    }
}

/// A member whose library runs and that is not yet part of anything.
struct Running<'a> {
    options: &'a ClusterOptions,
    raft: Raft,
    caller: Caller,
    store: Arc<Shared>,
    failed: Arc<dyn Fn(crate::Fatal) + Send + Sync>,
    intake: Arc<Intake>,
    errands: Arc<dyn Errands>,
    binder: Binder,
    is_listen_default: bool,
    requires_secret: bool,
}

impl Running<'_> {
    /// Where other members reach this one: as its settings say, or else where they know it.
    fn address(&self) -> Option<SocketAddr> {
        let memberships = self.store.memberships.lock();
        let own =
            memberships.last().and_then(|last| last.membership().get_node(&self.options.node));
        let stored = own.map(|own| own.raft.as_str()).filter(|address| !address.is_empty());
        listen_address(self.options.listen, self.is_listen_default, stored, self.options.join)
    }

    /// Starts heartbeats, failure detection and status reporting.
    fn watch_leader(&self) {
        let (node, raft, caller, store) =
            (self.options.node, self.raft.clone(), self.caller.clone(), self.store.clone());
        spawn(Monitor::new(node, raft.clone(), caller.clone(), self.binder.turn.clone()).run());
        spawn(Failover { node, raft, caller, store }.run());
    }

    /// Listens, founds the cluster when there is none, and reports roles to the core.
    async fn begin(self, core: &Core, stopped: Stopped) -> Result<(), ClusterError> {
        if let Some(address) = self.address() {
            let is_open =
                self.caller.tokens.current().is_empty() && !self.caller.transport.requires_tls();
            if is_open && self.requires_secret && !address.ip().is_loopback() {
                return Err(ClusterError::OpenPort);
            }
            let listening = self.caller.transport.listen(address).await;
            let listener = listening.map_err(|error| ClusterError::Listen { address, error })?;
            let server = Server {
                node: self.options.node,
                caller: self.caller.clone(),
                raft: self.raft.clone(),
                store: self.store.clone(),
                identity: self.caller.identity.clone(),
                intake: self.intake.clone(),
                errands: self.errands.clone(),
                lease: self.caller.timing.lease(),
                refusals: Arc::default(),
            };
            spawn(server.serve(listener, stopped.clone()));
        }
        let giver = Giver {
            node: self.options.node,
            raft: self.raft.clone(),
            store: self.store.clone(),
            timing: self.caller.timing,
        };
        spawn(giver.run(stopped.clone()));
        let comparer = Comparer {
            node: self.options.node,
            raft: self.raft.clone(),
            caller: self.caller.clone(),
            digests: self.store.digests.clone(),
            failed: self.failed.clone(),
        };
        spawn(comparer.run(stopped.clone()));
        let asker = Asker {
            node: self.options.node,
            raft: self.raft.clone(),
            caller: self.caller.clone(),
            reads: self.store.reads.clone(),
            leader: None,
        };
        spawn(asker.run(stopped.clone()));
        spawn(self.caller.identity.clone().keep_seen(stopped.clone()));
        for _ in 0..LANES {
            let runner = Runner {
                node: self.options.node,
                raft: self.raft.clone(),
                caller: self.caller.clone(),
                store: self.store.clone(),
                leader: None,
            };
            spawn(runner.run(stopped.clone()));
        }
        let failed = Failed { told: self.failed.clone(), store: self.store.clone() };
        spawn(roles(self.raft.clone(), core.clone(), failed, stopped.clone()));
        self.watch_leader();
        spawn(self.binder.run(stopped.clone()));
        if self.store.end() == 0 {
            let founder = Founder {
                node: self.options.node,
                peers: self.options.peers.clone(),
                raft: self.raft,
                caller: self.caller,
                store: self.store,
            };
            if self.options.join {
                wait_to_join(&founder.store);
            } else {
                spawn(founder.run(stopped));
            }
        }
        Ok(())
    }
}

fn wait_to_join(store: &Shared) {
    store.is_joining.store(true, Ordering::Relaxed);
    tracing::info!("this fresh node joins an existing cluster: waiting to be added");
}

/// An empty node that is to found a cluster with those that are listed, or to learn that there is one.
struct Founder {
    node: u64,
    peers: BTreeMap<u64, Member>,
    raft: Raft,
    caller: Caller,
    store: Arc<Shared>,
}

impl Founder {
    async fn run(self, stopped: Stopped) {
        tokio::select! {
            biased;
            () = stopped.wait() => {}
            () = self.found() => {}
        }
    }

    /// Founds the cluster once every listed member has said that it holds nothing of one: a disk that was lost must not
    /// found another one with whoever happens to be reachable.
    async fn found(&self) {
        if !self.all_are_empty().await {
            if self.store.end() == 0 {
                wait_to_join(&self.store);
            }
            return;
        }
        if self.peers.len() > 1 {
            tokio::time::sleep(FOUND_PAUSE).await;
        }
        let mut members = self.peers.clone();
        members.entry(self.node).or_default();
        if let Err(error) = self.raft.initialize(members).await {
            // Another one was faster, and has spoken to this one already.
            tracing::info!("cannot initialize the cluster: {error}");
        }
    }

    /// Asks all listed members until each has answered, or one knows of a cluster.
    async fn all_are_empty(&self) -> bool {
        let others = self.peers.iter().filter(|(id, _)| **id != self.node);
        let mut waiting: Vec<(u64, Peer)> = others
            .map(|(id, member)| (*id, Peer::new(self.caller.clone(), *id, member.raft.clone())))
            .collect();
        let mut say = Instant::now() + SAY_FIRST;
        while !waiting.is_empty() {
            let (mut silent, mut reasons) = (Vec::new(), Vec::new());
            for (id, mut peer) in waiting {
                match peer.call::<Option<Vote>>(kind::FOUNDED, |_| (), ASK_MAX).await {
                    Ok(Some(_)) => return false,
                    // Who holds nothing and knows nobody.
                    Ok(None) | Err(CallFailed::Unnamed { .. }) => {}
                    // Who refuses this one, for its token above all, may hold everything.
                    Err(failed) => {
                        reasons.push(failed.to_string());
                        silent.push((id, peer));
                    }
                }
            }
            if self.store.end() > 0 {
                return false;
            }
            waiting = silent;
            if waiting.is_empty() {
                break;
            }
            if Instant::now() >= say {
                say = Instant::now() + SAY_EVERY;
                let reasons = reasons.join("; ");
                tracing::warn!(
                    "waiting for every node in QUEEN_RAFT_PEERS to respond before forming the cluster: {reasons}"
                );
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
        true
    }
}

/// Who learns that the library has ended by itself.
struct Failed {
    told: Arc<dyn Fn(crate::Fatal) + Send + Sync>,
    store: Arc<Shared>,
}

impl Failed {
    fn tell(&self, reason: String) {
        // With a snapshot that waits, the log takes nothing more, and the process ends for that.
        if !self.store.is_staged.load(Ordering::Acquire) {
            (self.told)(crate::Fatal { reason, io: self.store.io_failure.get().copied() });
        }
    }
}

/// Tells the core whenever this member begins or ends to lead, and the node when the library has ended.
async fn roles(raft: Raft, core: Core, failed: Failed, stopped: Stopped) {
    let reason = follow_roles(&raft, &core, &failed.store).await;
    // Else the core would plan at once again whatever the library can no longer take.
    core.tell(Event::Role(None));
    if !stopped.is_set() {
        failed.tell(reason);
    }
}

/// Until the library ends; why it did.
async fn follow_roles(raft: &Raft, core: &Core, store: &Shared) -> String {
    let (mut metrics, mut resigned) = (raft.metrics(), store.resigned.subscribe());
    let mut told = None;
    loop {
        let role = {
            let metrics = metrics.borrow_watched();
            if let Err(fatal) = &metrics.running_state {
                return format!("the consensus library has stopped: {fatal}");
            }
            metrics.state.is_leader().then_some(metrics.current_term)
        };
        let role = role.filter(|term| Some(*term) != *resigned.borrow());
        if role != told {
            told = role;
            core.tell(Event::Role(role));
        }
        tokio::select! {
            biased;
            changed = metrics.changed() => if changed.is_err() {
                return "the consensus library has exited".to_owned();
            },
            Ok(()) = resigned.changed() => {}
        }
    }
}
