//! The nodes of a run, and what can be done to each: begin it, end it, take its power.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use queen_io::sim::Choice;
use queen_io::{Clock, SimDisk};
use queen_model::KINDS_VERSION;
use queen_raft::Tasks;
use queen_sim_env::clock::NodeClock;
use queen_sim_env::disk_speed::DiskSpeed;
use queen_sim_env::net::Life;
use queen_sim_env::power::{Power, PoweredDisk};
use queen_sim_env::without_scratch;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::alone::Recording;
use super::linked::Linking;
use super::node::{Birth, LiveNode, Sizes, Watchers, start};
use crate::node::new_disk;
use crate::rng::Rng;

/// A cluster. Clones are handles of one.
#[derive(Clone)]
pub(crate) struct World {
    /// What nodes report to.
    pub watchers: Watchers,
    /// Sizes that all nodes have.
    pub sizes: Sizes,
    inner: Arc<Mutex<Inner>>,
    is_over: Arc<AtomicBool>,
    /// A second cluster that the clients of this handle also call.
    other: Option<Box<Self>>,
}

struct Inner {
    rng: Rng,
    seats: BTreeMap<u64, Seat>,
    founders: Vec<u64>,
    /// The most that a clock was ever wrong.
    skew_us: u64,
    /// Syncs that do nothing.
    dropped: Vec<String>,
    /// The calls that found no space, in the lives that have ended.
    refusals: u64,
}

/// A disk as the nodes of a run have it: syncs of some sites do nothing.
fn fitted(disk: SimDisk, capacity: u64, dropped: &[String]) -> SimDisk {
    disk.forget_journal();
    disk.set_capacity(capacity);
    for site in dropped {
        disk.drop_sync(site);
    }
    disk
}

/// A place for a node: what outlives its lives.
struct Seat {
    disk: SimDisk,
    clock: Arc<NodeClock>,
    lives: u64,
    speed: Arc<DiskSpeed>,
    now: Option<Running>,
    /// Whether something was done to it after which it may stop by itself.
    is_excused: bool,
    /// Whether it begins empty and waits to be added.
    joins: bool,
    /// What the build that runs there reads.
    catalogue: u32,
    /// Its link to another cluster.
    link: Linking,
    /// The capacity of its disk.
    capacity: u64,
    /// Whether its removal from the cluster was asked for since it was last wiped.
    may_be_removed: bool,
    recording: Option<Arc<Recording>>,
}

struct Running {
    tasks: Tasks,
    life: Life,
    power: Arc<Power>,
    node: Option<Arc<LiveNode>>,
    /// Told when somebody ends it.
    ended: Arc<Notify>,
}

/// How a node ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The process is killed: what it wrote is there.
    Kill,
    /// The power goes: what it did not sync may be gone.
    Power(Choice),
}

impl World {
    /// Nodes 1 to `count`, none of which runs.
    pub(crate) fn new(
        watchers: Watchers,
        sizes: Sizes,
        count: u64,
        seed: u64,
        dropped: &[String],
    ) -> Self {
        Self::of(watchers, sizes, (1..=count).collect(), seed, dropped)
    }

    /// Nodes with these IDs, none of which runs.
    pub(crate) fn of(
        watchers: Watchers,
        sizes: Sizes,
        founders: Vec<u64>,
        seed: u64,
        dropped: &[String],
    ) -> Self {
        let begin = Instant::now();
        let mut rng = Rng::new(seed);
        let seat = |rng: &mut Rng| {
            let skew_us = i64::try_from(rng.below(20_000)).unwrap_or(0) - 10_000;
            Seat {
                disk: fitted(new_disk(), sizes.volume_bytes, dropped),
                clock: Arc::new(NodeClock::new(begin, skew_us)),
                lives: 0,
                speed: Arc::default(),
                now: None,
                is_excused: false,
                joins: false,
                catalogue: KINDS_VERSION,
                link: Linking::default(),
                capacity: sizes.volume_bytes,
                may_be_removed: false,
                recording: None,
            }
        };
        let seats = founders.iter().map(|node| (*node, seat(&mut rng))).collect();
        let inner = Arc::new(Mutex::new(Inner {
            rng,
            seats,
            founders,
            skew_us: 10_000,
            dropped: dropped.to_vec(),
            refusals: 0,
        }));
        Self { watchers, sizes, inner, is_over: Arc::default(), other: None }
    }

    /// A handle for clients that know the addresses of both clusters.
    pub(crate) fn with_other(&self, other: &Self) -> Self {
        Self { other: Some(Box::new(other.clone())), is_over: Arc::default(), ..self.clone() }
    }

    /// The cluster that a request goes to: usually the one that accepts writes.
    fn reached(&self) -> &Self {
        let Some(other) = &self.other else { return self };
        let plans = |node| other.node(node).is_some_and(|node| node.plans());
        if other.nodes().into_iter().any(plans) == (self.draw(8) > 0) { other } else { self }
    }

    /// Sets the link of every node from its next start on. `seed` is the node that loads a snapshot of the source.
    pub(crate) fn link(&self, link: &Linking, seed: Option<u64>) {
        for (node, seat) in &mut self.inner.lock().seats {
            seat.link = Linking { seeds: seed == Some(*node), ..link.clone() };
        }
    }

    /// Whether clients are to end.
    pub(crate) fn is_over(&self) -> bool {
        self.is_over.load(Ordering::SeqCst)
    }

    /// Lets clients end.
    pub(crate) fn end_clients(&self) {
        self.is_over.store(true, Ordering::SeqCst);
    }

    /// All nodes.
    pub(crate) fn nodes(&self) -> Vec<u64> {
        self.inner.lock().seats.keys().copied().collect()
    }

    /// A node that runs.
    pub(crate) fn node(&self, node: u64) -> Option<Arc<LiveNode>> {
        let inner = self.inner.lock();
        let running = inner.seats.get(&node)?.now.as_ref()?;
        running.node.clone().filter(|node| node.is_well())
    }

    /// A random node, if it runs.
    pub(crate) fn any(&self) -> Option<Arc<LiveNode>> {
        self.reached().any_own()
    }

    fn any_own(&self) -> Option<Arc<LiveNode>> {
        let nodes = self.nodes();
        let drawn = *self.inner.lock().rng.pick(&nodes)?;
        self.node(drawn)
    }

    /// The node that a call reaches: a random one hands it on to the one that it knows to lead.
    pub(crate) fn leader(&self) -> Option<Arc<LiveNode>> {
        let cluster = self.reached();
        let asked = cluster.any_own()?;
        if asked.leads() {
            return Some(asked);
        }
        let leader = asked.cluster().view().leader?;
        cluster.node(leader).filter(|node| node.leads())
    }

    /// A number below `bound`, from the chance of what is done to nodes.
    pub(crate) fn draw(&self, bound: u64) -> u64 {
        self.inner.lock().rng.below(bound)
    }

    /// From here on the node may stop by itself: it met a fault.
    pub(crate) fn excuse(&self, node: u64) {
        if let Some(seat) = self.inner.lock().seats.get_mut(&node) {
            seat.is_excused = true;
        }
    }

    /// Sets the wall clock of a node that much ahead of the time, or behind it.
    pub(crate) fn set_clock(&self, node: u64, ahead_us: i64) {
        let inner = &mut *self.inner.lock();
        inner.skew_us = inner.skew_us.max(ahead_us.unsigned_abs());
        if let Some(seat) = inner.seats.get(&node) {
            seat.clock.set_ahead_us(ahead_us);
        }
    }

    /// The same for a clock that the others outvote, so clients make no allowance for it.
    pub(crate) fn misset_clock(&self, node: u64, ahead_us: i64) {
        self.watchers.trace.note(format_args!("the clock of node {node} is {ahead_us} us ahead"));
        if let Some(seat) = self.inner.lock().seats.get(&node) {
            seat.clock.set_ahead_us(ahead_us);
        }
    }

    /// The wall clock of a node of either cluster.
    pub(crate) fn wall_us(&self, node: u64) -> Option<i64> {
        self.clusters().find_map(|it| Some(it.inner.lock().seats.get(&node)?.clock.wall_us()))
    }

    /// The most that two clocks ever differed.
    pub(crate) fn clocks_apart(&self) -> Duration {
        let others = self.other.as_ref().map(|other| other.clocks_apart());
        Duration::from_micros(2 * self.inner.lock().skew_us).max(others.unwrap_or_default())
    }

    /// Makes the disk of a node slower by this much.
    pub(crate) fn slow_disk(&self, node: u64, by_ms: u64) {
        if let Some(seat) = self.inner.lock().seats.get(&node) {
            seat.speed.slow(Duration::from_millis(by_ms));
        }
    }

    /// Blocks the log and the checkpoints of a node for this long.
    pub(crate) fn hang_disk(&self, node: u64, duration: Duration) {
        if let Some(seat) = self.inner.lock().seats.get(&node) {
            seat.speed.hang(duration);
        }
    }

    /// Installs a build that reads this catalogue of effects: it runs from the node's next life on.
    #[cfg(test)]
    pub(crate) fn install(&self, node: u64, catalogue: u32) {
        if let Some(seat) = self.inner.lock().seats.get_mut(&node) {
            seat.catalogue = catalogue;
        }
    }

    /// Makes one node found the cluster, and the others wait to be added.
    #[cfg(test)]
    pub(crate) fn found_alone(&self, founder: u64) {
        let inner = &mut *self.inner.lock();
        inner.founders = vec![founder];
        inner.seats.iter_mut().for_each(|(node, seat)| seat.joins = *node != founder);
    }

    /// Lets a node stand still, or go on.
    pub(crate) fn pause(&self, node: u64, is_paused: bool) {
        let inner = self.inner.lock();
        if let Some(running) = inner.seats.get(&node).and_then(|seat| seat.now.as_ref()) {
            if is_paused { running.tasks.pause() } else { running.tasks.go_on() }
        }
    }

    /// Gives a node that does not run, and is no member any more, an empty disk; it waits to be added.
    pub(crate) fn wipe(&self, node: u64) {
        self.watchers.trace.note(format_args!("node {node} is wiped"));
        let inner = &mut *self.inner.lock();
        if let Some(seat) = inner.seats.get_mut(&node) {
            seat.disk = fitted(new_disk(), seat.capacity, &inner.dropped);
            seat.is_excused = false;
            seat.joins = true;
            seat.may_be_removed = false;
            seat.link.seeds = false;
        }
    }

    /// Gives a node that does not run a disk that records its calls until the node ends.
    #[cfg(test)]
    pub(crate) fn record_disk(&self, node: u64) -> Option<SimDisk> {
        let mut inner = self.inner.lock();
        let seat = inner.seats.get_mut(&node)?;
        seat.disk = seat.disk.copy();
        Some(seat.disk.clone())
    }

    /// Runs a node on the disk of a recording, which also notes its entries.
    pub(crate) fn record(&self, node: u64, recording: &Arc<Recording>) {
        if let Some(seat) = self.inner.lock().seats.get_mut(&node) {
            seat.disk = recording.disk.clone();
            seat.disk.set_capacity(seat.capacity);
            seat.recording = Some(recording.clone());
        }
    }

    /// Sets the capacity of a node's disk. Below the usual one, the node may stop by itself.
    pub(crate) fn set_capacity(&self, node: u64, capacity: u64) {
        if let Some(seat) = self.inner.lock().seats.get_mut(&node) {
            seat.disk.set_capacity(capacity);
            seat.capacity = capacity;
        }
    }

    /// How full the disk of each node is.
    pub(crate) fn used_percents(&self) -> Vec<u64> {
        let inner = self.inner.lock();
        inner.seats.values().map(|seat| seat.disk.used_bytes() * 100 / seat.capacity).collect()
    }

    /// Ends all nodes, and frees their disks.
    pub(crate) fn discard(&self) {
        for node in self.nodes() {
            self.end(node, &End::Kill);
        }
        self.inner.lock().seats.clear();
    }

    /// The calls of all nodes that have failed for lack of space.
    pub(crate) fn refusals(&self) -> u64 {
        let inner = self.inner.lock();
        inner.refusals + inner.seats.values().map(|seat| seat.disk.refusals()).sum::<u64>()
    }

    /// Notes that a node may no longer be a member.
    pub(crate) fn note_removal(&self, node: u64) {
        if let Some(seat) = self.inner.lock().seats.get_mut(&node) {
            seat.may_be_removed = true;
        }
    }

    /// A handle that reaches only this cluster.
    pub(crate) fn without_other(&self) -> Self {
        Self { other: None, ..self.clone() }
    }

    /// This cluster, and the other one that its clients call.
    pub(crate) fn clusters(&self) -> impl Iterator<Item = &Self> {
        [self].into_iter().chain(self.other.as_deref())
    }

    /// The disks of the nodes that certainly have not been removed.
    pub(crate) fn member_disks(&self) -> Vec<(u64, SimDisk)> {
        let inner = self.inner.lock();
        let members = inner.seats.iter().filter(|(_, seat)| !seat.may_be_removed);
        members.map(|(node, seat)| (*node, seat.disk.clone())).collect()
    }

    /// The disk of a node.
    pub(crate) fn disk(&self, node: u64) -> Option<SimDisk> {
        self.inner.lock().seats.get(&node).map(|seat| seat.disk.clone())
    }

    /// The power of a node that runs.
    pub(crate) fn power(&self, node: u64) -> Option<Arc<Power>> {
        let inner = self.inner.lock();
        inner.seats.get(&node)?.now.as_ref().map(|running| running.power.clone())
    }

    /// Begins every node that does not run.
    pub(crate) fn begin_all(&self) {
        self.nodes().into_iter().for_each(|node| self.begin(node));
    }

    /// Begins a node that does not run, and keeps it going until somebody ends it: one that stops by itself is begun again.
    pub(crate) fn begin(&self, node: u64) {
        let ended = Arc::<Notify>::default();
        let Some((birth, tasks, life)) = self.birth(node, ended.clone()) else { return };
        let (world, power, number) = (self.clone(), birth.power.clone(), birth.life);
        self.watchers.trace.note(format_args!("node {node} begins life {number}"));
        self.watchers.net.reset(node);
        let watchers = self.watchers.clone();
        let starting = tasks.spawn(start(birth, tasks.clone(), life, watchers));
        tokio::spawn(async move {
            let started = tokio::select! {
                biased;
                text = tasks.panic() => return world.panicked(node, number, &text),
                () = power.went_off.notified() => return world.lost_power(node, number),
                started = starting => started,
            };
            match started {
                Ok(Ok(live)) => {
                    let live = Arc::new(live);
                    world.is_up(node, number, live.clone());
                    tokio::select! {
                        biased;
                        () = ended.notified() => {}
                        text = tasks.panic() => world.panicked(node, number, &text),
                        () = power.went_off.notified() => world.lost_power(node, number),
                        () = live.stopped.told.notified() => world.stopped(&live, number).await,
                    }
                }
                Ok(Err(reason)) => world.refused(node, number, &without_scratch(&reason)).await,
                // It was ended, or panicked, which is noted elsewhere.
                Err(_) => {}
            }
        });
    }

    fn birth(&self, node: u64, ended: Arc<Notify>) -> Option<(Birth, Tasks, Life)> {
        let inner = &mut *self.inner.lock();
        let seed = inner.rng.draw();
        let all = inner.seats.keys().copied().collect();
        let seat = inner.seats.get_mut(&node)?;
        if seat.now.is_some() {
            return None;
        }
        seat.lives += 1;
        let (power, life) = (Arc::<Power>::default(), Arc::new(AtomicBool::new(true)));
        let tasks = Tasks::new(seed);
        let birth = Birth {
            node,
            life: seat.lives,
            peers: if seat.joins { all } else { inner.founders.clone() },
            join: seat.joins,
            disk: PoweredDisk::new(seat.disk.clone(), power.clone()),
            power: power.clone(),
            clock: seat.clock.clone(),
            seed,
            sizes: self.sizes.clone(),
            speed: seat.speed.clone(),
            catalogue: seat.catalogue,
            link: seat.link.clone(),
            recording: seat.recording.clone(),
        };
        seat.now =
            Some(Running { tasks: tasks.clone(), life: life.clone(), power, node: None, ended });
        Some((birth, tasks, life))
    }

    fn is_up(&self, node: u64, life: u64, live: Arc<LiveNode>) {
        let mut inner = self.inner.lock();
        if let Some(seat) = inner.seats.get_mut(&node).filter(|seat| seat.lives == life)
            && let Some(running) = &mut seat.now
        {
            running.node = Some(live);
        }
    }

    /// The power went off behind a call of the disk.
    fn lost_power(&self, node: u64, life: u64) {
        let is_current = self.inner.lock().seats.get(&node).is_some_and(|seat| seat.lives == life);
        if is_current {
            // Or the process ended in the middle of what it did.
            let is_kill = self.draw(2) == 0;
            let how = if is_kill { End::Kill } else { End::Power(self.draw_choice(node)) };
            self.end(node, &how);
            self.begin_later(node);
        }
    }

    /// A task of a node panicked.
    fn panicked(&self, node: u64, life: u64, text: &str) {
        self.watchers.judge.violated(format!("J10 node {node} panicked: {text}"));
        self.end_life(node, life);
        self.begin_later(node);
    }

    /// A node has stopped by itself.
    async fn stopped(&self, live: &LiveNode, life: u64) {
        let (node, reason) =
            (live.node, without_scratch(&live.stopped.reason().unwrap_or_default()));
        let for_restart = live.stopped.for_restart.load(Ordering::SeqCst);
        self.watchers.trace.note(format_args!("node {node} stops: {reason}"));
        self.watchers.judge.count(if for_restart {
            "snapshot staged"
        } else {
            "stopped by itself"
        });
        if !for_restart && !self.is_excused(node, life) && !live.power.is_off() {
            self.watchers.judge.violated(format!("J10 node {node} stopped: {reason}"));
        }
        // What it says last.
        sleep(Duration::from_millis(5)).await;
        self.end_life(node, life);
        self.begin_later(node);
    }

    /// A node does not start.
    async fn refused(&self, node: u64, life: u64, reason: &str) {
        self.watchers.trace.note(format_args!("node {node} does not start: {reason}"));
        let power_is_off = self.power(node).is_some_and(|power| power.is_off());
        if !self.is_excused(node, life) && !power_is_off {
            self.watchers.judge.violated(format!("J10 node {node} does not start: {reason}"));
            return;
        }
        sleep(Duration::from_millis(5)).await;
        self.end_life(node, life);
        self.begin_later(node);
    }

    fn is_excused(&self, node: u64, life: u64) -> bool {
        let inner = self.inner.lock();
        let is_small = |seat: &Seat| seat.capacity < self.sizes.volume_bytes;
        inner.seats.get(&node).is_some_and(|it| it.lives != life || it.is_excused || is_small(it))
    }

    fn end_life(&self, node: u64, life: u64) {
        let is_current = self.inner.lock().seats.get(&node).is_some_and(|seat| seat.lives == life);
        if is_current {
            self.end(node, &End::Kill);
        }
    }

    fn begin_later(&self, node: u64) {
        let (world, after) = (self.clone(), Duration::from_millis(100 + self.draw(1500)));
        tokio::spawn(async move {
            sleep(after).await;
            world.begin(node);
        });
    }

    /// Ends a node that runs.
    pub(crate) fn end(&self, node: u64, how: &End) {
        let running = {
            let inner = &mut *self.inner.lock();
            let Some(seat) = inner.seats.get_mut(&node) else { return };
            let Some(running) = seat.now.take() else { return };
            running.power.cut();
            inner.refusals += seat.disk.refusals();
            // The disk that takes its place has no call to fail.
            seat.is_excused = false;
            if let End::Power(choice) = how {
                seat.disk = fitted(seat.disk.crash_now(choice), seat.capacity, &inner.dropped);
            } else {
                // What it wrote is there, synced or not, and may still go with the power.
                seat.disk = fitted(seat.disk.fork(), seat.capacity, &inner.dropped);
            }
            running
        };
        self.watchers.trace.note(format_args!("node {node} ends: {how:?}"));
        if matches!(how, End::Power(_)) {
            running.life.store(false, Ordering::SeqCst);
        }
        running.tasks.end();
        running.ended.notify_one();
        let life = running.life.clone();
        drop(running);
        tokio::spawn(async move {
            // A killed one closes its streams while its tasks go.
            sleep(Duration::from_millis(1)).await;
            life.store(false, Ordering::SeqCst);
        });
    }

    /// What a power cut of a node now may leave.
    pub(crate) fn draw_choice(&self, node: u64) -> Choice {
        let inner = &mut *self.inner.lock();
        let choices = inner
            .seats
            .get(&node)
            .map_or_else(Vec::new, |seat| seat.disk.choices(inner.rng.draw()));
        let seed = inner.rng.draw();
        match inner.rng.below(3) {
            0 => Choice::AllLost,
            1 => Choice::Scattered(seed),
            _ => inner.rng.pick(&choices).cloned().unwrap_or(Choice::AllLost),
        }
    }
}
