//! What happens to a cluster while clients work: faults of every class, drawn from the seed.

use std::collections::BTreeSet;
use std::time::Duration;

use queen_io::sim::SimFault;
use queen_raft::Change;
use tokio::time::{Instant, sleep};

use super::node::member_of;
use super::world::{End, World};
use super::{Faults, live};
use crate::rng::Rng;

/// A class of faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    Kill,
    KillAll,
    Power,
    PowerInCall,
    PowerAll,
    BehindThenPower,
    CutPair,
    CutNode,
    CutLeader,
    OneWay,
    DeafLeader,
    RejectLeader,
    SlowLink,
    SlowDisk,
    Pause,
    Clock,
    DiskError,
    DiskFull,
    Transfer,
    Member,
    GivenUp,
    HungDisk,
    Firewall,
    SmallVolume,
    StuckFiles,
}

impl Fault {
    fn needs_cluster(self) -> bool {
        use Fault::{Clock, DiskError, DiskFull, Kill, Power, PowerInCall};
        !matches!(self, Kill | Power | PowerInCall | Clock | DiskError | DiskFull)
            && !matches!(self, Self::SmallVolume | Self::StuckFiles)
    }
}

/// Every class, with the name under which it is counted. A seed draws them in this order.
const CLASSES: [(Fault, &str); 25] = [
    (Fault::Kill, "fault kill"),
    (Fault::KillAll, "fault kill all"),
    (Fault::Power, "fault power"),
    (Fault::PowerInCall, "fault power in a call"),
    (Fault::PowerAll, "fault power all"),
    (Fault::BehindThenPower, "fault behind, then power"),
    (Fault::CutPair, "fault cut pair"),
    (Fault::CutNode, "fault cut node"),
    (Fault::CutLeader, "fault cut leader"),
    (Fault::OneWay, "fault cut one way"),
    (Fault::DeafLeader, "fault deaf leader"),
    (Fault::RejectLeader, "fault leader looks dead"),
    (Fault::SlowLink, "fault slow link"),
    (Fault::SlowDisk, "fault slow disk"),
    (Fault::Pause, "fault pause"),
    (Fault::Clock, "fault clock"),
    (Fault::DiskError, "fault disk error"),
    (Fault::DiskFull, "fault disk full"),
    (Fault::Transfer, "fault transfer"),
    (Fault::Member, "fault member replaced"),
    (Fault::GivenUp, "fault change given up"),
    (Fault::HungDisk, "fault hung disk"),
    (Fault::Firewall, "fault cannot connect one way"),
    (Fault::SmallVolume, "fault small volume"),
    (Fault::StuckFiles, "fault failing removals"),
];

/// How long a change of the membership may take.
const CHANGE_MAX: Duration = Duration::from_secs(5);
/// How long the leader may take to learn that a volume has grown.
const MEASURED_WITHIN: Duration = Duration::from_secs(2);
pub(crate) const VOLUMES_SHRUNK: &str = "volumes shrunk";
pub(crate) const VOLUMES_RESTORED: &str = "volumes restored";
/// A node that is none.
pub(crate) const NOBODY: u64 = 99;
/// How long a wiped node is tried to be made a voter before other faults come.
const ADMITTED_WITHIN: Duration = Duration::from_secs(10);

/// Whether whoever leads carries a change of the membership out, and says so.
pub(crate) async fn change(world: &World, change: Change, limit: Duration) -> bool {
    let Some(leader) = world.leader() else { return false };
    world.watchers.trace.note(format_args!("node {} is asked for {change:?}", leader.node));
    let cluster = leader.cluster().clone();
    let changed = leader.tasks.spawn(async move { cluster.change(change, limit).await }).await;
    let is_done = matches!(changed, Ok(Ok(())));
    match changed {
        Ok(Ok(())) => world.watchers.trace.note(format_args!("the membership is changed")),
        Ok(Err(not)) => world.watchers.trace.note(format_args!("it is not: {} {not}", not.code)),
        Err(_) => world.watchers.trace.note(format_args!("it ended meanwhile")),
    }
    if is_done {
        world.watchers.judge.count("membership changed");
    }
    is_done
}

/// Makes a node a voter if it is none, until then; whether it is one.
pub(crate) async fn admit(world: &World, node: u64, until: Instant) -> bool {
    while Instant::now() < until {
        if let Some(leader) = world.leader() {
            let view = leader.cluster().view();
            let known = view.members.iter().find(|member| member.node == node);
            match known {
                Some(member) if member.is_voter && view.voters.len() == 1 => return true,
                // The leader finishes an interrupted change by itself.
                _ if view.voters.len() > 1 => {}
                Some(_) => {
                    let ids = BTreeSet::from([node]);
                    change(world, Change::Promote { ids, force: false }, CHANGE_MAX).await;
                }
                None => {
                    let at = member_of(node);
                    change(world, Change::AddLearner { id: node, at }, CHANGE_MAX).await;
                }
            }
        }
        sleep(Duration::from_millis(200)).await;
    }
    false
}

/// The names of all classes, as they are counted.
pub(crate) fn classes() -> impl Iterator<Item = &'static str> {
    CLASSES.into_iter().map(|(_, name)| name)
}

/// Brings the faults.
pub(crate) struct Nemesis {
    world: World,
    rng: Rng,
    /// Classes of this run.
    classes: Vec<(Fault, &'static str)>,
    /// Rest between two faults, at most.
    rest_ms: u64,
}

impl Nemesis {
    /// Faults of these classes; `None` without any.
    pub(crate) fn new(world: World, seed: u64, faults: &Faults) -> Option<Self> {
        let mut rng = Rng::new(seed);
        let applies = |(fault, _): &(Fault, &str)| {
            // A run that fills its volume requires that no write fails for lack of space.
            (!world.sizes.is_alone || !fault.needs_cluster())
                && (world.sizes.filling_bytes == 0 || *fault != Fault::SmallVolume)
        };
        let mut drawn: Vec<_> =
            CLASSES.into_iter().filter(|_| rng.below(2) == 0).filter(applies).collect();
        if drawn.is_empty() {
            drawn.extend(CLASSES.into_iter().find(|(fault, _)| *fault == Fault::Power));
        }
        let classes = match faults {
            Faults::None => return None,
            Faults::Drawn => drawn,
            Faults::Only(word) => CLASSES
                .into_iter()
                .filter(|(_, name)| name.contains(&**word))
                .filter(applies)
                .collect(),
        };
        let rest_ms = 1000 + rng.below(4000);
        Some(Self { world, rng, classes, rest_ms })
    }

    /// Brings faults until then, and heals everything.
    pub(crate) async fn run(mut self, until: Instant) {
        // Most runs begin with a cluster that serves.
        sleep(Duration::from_millis(self.rng.below(4000))).await;
        while Instant::now() < until {
            if let Some(&(fault, name)) = self.rng.pick(&self.classes) {
                self.world.watchers.judge.count(name);
                self.world.watchers.trace.note(format_args!("fault {fault:?}"));
                self.bring(fault).await;
            }
            let rest = 200 + self.rng.below(self.rest_ms);
            sleep(Duration::from_millis(rest)).await;
        }
        self.heal();
    }

    fn heal(&self) {
        self.world.watchers.net.heal(|_, _| true);
        for node in self.world.nodes() {
            self.world.pause(node, false);
            self.world.slow_disk(node, 0);
            self.world.begin(node);
        }
    }

    async fn bring(&mut self, fault: Fault) {
        match fault {
            Fault::Kill => {
                let node = self.any();
                self.world.end(node, &End::Kill);
                self.away(&[node]).await;
            }
            Fault::KillAll => {
                let nodes = self.world.nodes();
                for node in &nodes {
                    self.world.end(*node, &End::Kill);
                }
                self.away(&nodes).await;
            }
            Fault::Power => {
                let node = self.any();
                self.cut_power(node);
                self.away(&[node]).await;
            }
            Fault::PowerInCall => {
                let node = self.any();
                if let (Some(power), Some(disk)) = (self.world.power(node), self.world.disk(node)) {
                    power.cut_behind(disk.calls() + self.rng.below(60));
                }
            }
            Fault::PowerAll => {
                let nodes = self.world.nodes();
                for node in &nodes {
                    self.cut_power(*node);
                }
                self.away(&nodes).await;
            }
            Fault::BehindThenPower => self.behind_then_power().await,
            Fault::CutPair => {
                let (one, other) = (self.any(), self.any());
                self.cut(&[(one, other), (other, one)]).await;
            }
            Fault::CutNode => {
                let node = self.any();
                self.cut(&self.around(node)).await;
            }
            Fault::CutLeader => {
                let node = self.leader_or_any();
                self.cut(&self.around(node)).await;
            }
            Fault::OneWay => {
                let (one, other) = (self.any(), self.any());
                self.cut(&[(one, other)]).await;
            }
            Fault::DeafLeader => {
                let node = self.leader_or_any();
                let to = self.around(node).into_iter().filter(|(_, to)| *to == node);
                self.cut(&to.collect::<Vec<_>>()).await;
            }
            Fault::RejectLeader => self.reject_leader().await,
            Fault::SlowLink => {
                let (one, other) = (self.any(), self.any());
                let by = Duration::from_millis(50 + self.rng.below(600));
                self.world.watchers.net.slow(one, other, by);
                self.a_while().await;
                self.world.watchers.net.heal(|from, to| (from, to) == (one, other));
            }
            Fault::SlowDisk => {
                let node = self.any();
                self.world.slow_disk(node, 50 + self.rng.below(500));
                self.a_while().await;
                self.world.slow_disk(node, 0);
            }
            Fault::Pause => {
                let node = self.leader_or_any();
                self.world.pause(node, true);
                self.a_while().await;
                self.world.pause(node, false);
            }
            Fault::Clock => {
                let node = self.leader_or_any();
                // Leases go by it: mostly a little, so that the run goes on.
                let most = if self.rng.below(4) == 0 { 300_000_000 } else { 3_000_000 };
                let drawn = i64::try_from(self.rng.below(2 * most)).unwrap_or(0);
                self.world.set_clock(node, drawn - i64::try_from(most).unwrap_or(0));
                if drawn % 2 == 0 && !self.world.sizes.is_alone {
                    // The next leader has another clock.
                    sleep(Duration::from_millis(self.rng.below(500))).await;
                    self.transfer().await;
                }
            }
            Fault::DiskError => self.fail_call(SimFault::Eio),
            Fault::DiskFull => {
                let fault =
                    if self.rng.below(2) == 0 { SimFault::Enospc } else { SimFault::ShortWrite };
                self.fail_call(fault);
            }
            Fault::Transfer => self.transfer().await,
            Fault::Member => self.replace_member().await,
            Fault::GivenUp => self.give_up_changes().await,
            Fault::HungDisk => self.hang_disk().await,
            Fault::Firewall => self.firewall().await,
            Fault::SmallVolume => self.shrink_volume().await,
            Fault::StuckFiles => self.fail_removals().await,
        }
    }

    /// For a while, a node can remove no file of its store, of its logs, or at all.
    async fn fail_removals(&mut self) {
        let node = self.any();
        let Some(power) = self.world.power(node) else { return };
        self.world.excuse(node);
        let dir = self.rng.pick(&["store", "qlog", ""]);
        *power.stuck.lock() = dir.map(|dir| std::path::Path::new(crate::node::DATA).join(dir));
        self.a_while().await;
        *power.stuck.lock() = None;
    }

    /// Leaves a node so little space that its own writes close its gate, or fail.
    async fn shrink_volume(&mut self) {
        let node = self.leader_or_any();
        let Some(disk) = self.world.disk(node) else { return };
        let most = 16 << 10 << self.rng.below(10);
        self.world.excuse(node);
        self.world.watchers.judge.count(VOLUMES_SHRUNK);
        self.world.set_capacity(node, disk.used_bytes() + self.rng.below(most));
        self.a_while().await;
        self.world.excuse(node);
        self.world.set_capacity(node, self.world.sizes.volume_bytes);
        let judge = self.world.watchers.judge.clone();
        tokio::spawn(async move {
            sleep(MEASURED_WITHIN).await;
            judge.count(VOLUMES_RESTORED);
        });
    }

    /// Hangs a disk, usually the leader's. The next fault may come while it still hangs.
    async fn hang_disk(&mut self) {
        let node = if self.rng.below(3) == 0 { self.any() } else { self.leader_or_any() };
        self.world.hang_disk(node, Duration::from_millis(200 + self.rng.below(6000)));
        self.a_while().await;
    }

    /// Drops the connections that one node opens to the leader, or the leader to it.
    async fn firewall(&mut self) {
        let (leader, other) = (self.leader_or_any(), self.any());
        let way = if self.rng.below(3) == 0 { (leader, other) } else { (other, leader) };
        self.world.watchers.net.firewall(way.0, way.1);
        self.a_while().await;
        self.world.watchers.net.heal(|from, to| (from, to) == way);
    }

    /// Makes a running leader look dead to all followers. In half of the cases it can still connect to them.
    async fn reject_leader(&mut self) {
        let (node, is_mutual) = (self.leader_or_any(), self.rng.below(2) == 0);
        let ways = self.around(node);
        for (from, to) in ways.iter().filter(|(_, to)| is_mutual || *to == node) {
            self.world.watchers.net.reject(*from, *to);
        }
        self.a_while().await;
        self.world.watchers.net.heal(|from, to| ways.contains(&(from, to)));
    }

    async fn transfer(&mut self) {
        if let Some(leader) = self.world.leader() {
            let (to, cluster) = (self.any(), leader.cluster().clone());
            let given = async move { cluster.give_lead(to).await };
            // It may end meanwhile.
            drop(leader.tasks.spawn(given).await);
        }
    }

    /// Removes a voter, wipes it, and adds it again.
    async fn replace_member(&mut self) {
        let node = self.any();
        self.world.note_removal(node);
        if change(&self.world, Change::Remove { id: node }, CHANGE_MAX).await {
            self.world.end(node, &End::Kill);
            self.world.wipe(node);
            self.away(&[node]).await;
            admit(&self.world, node, Instant::now() + ADMITTED_WITHIN).await;
        }
    }

    /// Adds and removes a node that is not there, and waits for none of it: what was proposed is made all the same.
    async fn give_up_changes(&mut self) {
        for _ in 0..6 {
            let limit = Duration::from_millis(1 + self.rng.below(40));
            let added = Change::AddLearner { id: NOBODY, at: member_of(NOBODY) };
            change(&self.world, added, limit).await;
            change(&self.world, Change::Remove { id: NOBODY }, limit).await;
        }
        change(&self.world, Change::Remove { id: NOBODY }, CHANGE_MAX).await;
    }

    /// A minority misses writes, then one of the others loses its power, and the minority is back.
    async fn behind_then_power(&mut self) {
        let node = self.any();
        let ways = self.around(node);
        for (from, to) in &ways {
            self.world.watchers.net.cut(*from, *to);
        }
        self.a_while().await;
        let other = self.leader_or_any();
        if other != node {
            self.cut_power(other);
        }
        self.world.watchers.net.heal(|from, to| ways.contains(&(from, to)));
        self.away(&[other]).await;
    }

    fn cut_power(&mut self, node: u64) {
        let choice = self.world.draw_choice(node);
        self.world.end(node, &End::Power(choice));
    }

    fn fail_call(&mut self, fault: SimFault) {
        let node = self.any();
        if let Some(disk) = self.world.disk(node) {
            self.world.excuse(node);
            let call = disk.calls() + 1 + self.rng.below(30);
            disk.fail_call(call, fault);
            // The second one may fail the cleanup after the first.
            if self.rng.below(2) == 0 {
                disk.fail_call(call + 1 + self.rng.below(4), fault);
            }
        }
    }

    /// Begins nodes again, each after a while of its own.
    async fn away(&mut self, nodes: &[u64]) {
        for node in nodes {
            let most = if self.rng.below(4) == 0 { 6000 } else { 1500 };
            let ms = self.rng.below(most);
            sleep(Duration::from_millis(ms)).await;
            self.world.begin(*node);
        }
    }

    async fn cut(&mut self, ways: &[(u64, u64)]) {
        for (from, to) in ways {
            self.world.watchers.net.cut(*from, *to);
        }
        self.a_while().await;
        self.world.watchers.net.heal(|from, to| ways.contains(&(from, to)));
    }

    async fn a_while(&mut self) {
        let ms = 100 + self.rng.below(4000);
        sleep(Duration::from_millis(ms)).await;
    }

    fn any(&mut self) -> u64 {
        self.rng.pick(&self.world.nodes()).copied().unwrap_or(1)
    }

    fn leader_or_any(&mut self) -> u64 {
        let leader = live(&self.world).into_iter().find(|node| node.leads());
        leader.map_or_else(|| self.any(), |node| node.node)
    }

    /// Both ways between a node and all others.
    fn around(&self, node: u64) -> Vec<(u64, u64)> {
        let others = self.world.nodes().into_iter().filter(|other| *other != node);
        others.flat_map(|other| [(node, other), (other, node)]).collect()
    }
}
