//! Two linked clusters, each with its own faults, and faults on the link between them.
//!
//! 1. Clients work on both clusters while planned switchovers move the primary role back and forth. One judge sees all responses,
//!    so every rule of `judge.rs` must hold across switchovers: nothing is lost, repeated or reordered.
//! 2. The primary loses its power under load, and the standby is promoted without a token.
//! 3. The former primary returns, and must fence itself (`returning.rs`).
//! 4. It is wiped, and seeded from the new one.
//!
//! Throughout, `history.rs` checks that a standby holds a prefix of its source.

mod history;
mod link;
mod returning;

use std::sync::Arc;
use std::time::Duration;

use queen_broker::standby::{DemotionToken, FollowerState, LinkError, LinkStatus, Standby};
use queen_sim_judge::{Judge, SECOND_CLUSTER};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::nemesis::{Nemesis, admit};
use super::node::LiveNode;
use super::world::{End, World};
use super::{Faults, Plan, Report, begin_clients, finish, judge_nodes, live, within};
use crate::rng::Rng;
use history::History;
pub(crate) use link::Linking;

/// The timeout of one request to demote or promote.
const REQUEST_MAX: Duration = Duration::from_secs(3);
/// The longest pause before a quick failback. Some nodes may not have applied the switchover yet.
const QUICK_MS: u64 = 400;
/// How long a step may take after the faults have ended.
const STEP_MAX: Duration = Duration::from_mins(1);

/// What must happen in a number of linked runs.
pub fn linked_happenings() -> impl Iterator<Item = &'static str> {
    [
        "switchovers",
        "switchovers under faults",
        "fault cut link",
        "fault member lost before a switchover",
        "promotions that lost entries",
        "sources fenced at their start",
        "sources fenced after a cut",
        "seeded",
        "copies compared",
    ]
    .into_iter()
}

/// Runs two linked clusters of `plan.nodes` nodes each.
///
/// # Panics
/// When the runtime cannot be made.
pub fn run_linked(plan: &Plan) -> Report {
    super::in_simulated_time(async {
        let mut rng = Rng::new(plan.seed);
        let (watchers, sizes) = super::set_up(plan, &mut rng);
        let mut cluster = |base: u64| {
            let nodes = (base + 1..=base + plan.nodes).collect();
            World::of(watchers.clone(), sizes.clone(), nodes, rng.draw(), &plan.dropped)
        };
        let (primary, standby) = (cluster(0), cluster(SECOND_CLUSTER));
        let history = History::new(watchers.judge.clone());
        let mut pair = Pair { primary, standby, history, rng };
        if let Err(problem) = pair.run(plan).await {
            watchers.judge.violated(format!("J21 {problem}"));
        }
        pair.history.check();
        super::report(plan, &watchers)
    })
}

/// A leader that began with a snapshot may lack entries that a slow standby needs, and then refuses a demotion. This follows the
/// advice of that refusal.
fn lead_with_whole_log(cluster: &World) {
    let lacks =
        |node: &LiveNode| node.standby().status().readers.iter().any(|it| it.missing.is_some());
    let Some(leader) = cluster.leader().filter(|leader| lacks(leader)) else { return };
    if let Some(to) = live(cluster).into_iter().find(|node| !lacks(node)).map(|it| it.node) {
        let raft = leader.cluster().clone();
        drop(leader.tasks.spawn(async move { raft.give_lead(to).await }));
    }
}

/// The clusters in their current roles.
struct Pair {
    primary: World,
    standby: World,
    history: History,
    rng: Rng,
}

impl Pair {
    fn judge(&self) -> &Judge {
        &self.primary.watchers.judge
    }

    async fn run(&mut self, plan: &Plan) -> Result<(), String> {
        self.primary.link(&Linking::to(&self.standby, &self.history), None);
        let mut link = Linking::to(&self.primary, &self.history);
        link.options.is_standby = true;
        link.options.pipeline = 1 << self.rng.below(7);
        self.standby.link(&link, None);
        for cluster in [&self.primary, &self.standby] {
            cluster.begin_all();
        }
        self.wait_until_held().await?;
        self.switch_under_faults(plan).await?;
        if self.judge().violations().is_empty() {
            self.fail_over().await?;
            self.return_source(plan.seed).await?;
            self.seed().await?;
        }
        Ok(())
    }

    /// The log of a source is kept only for a standby that has reported.
    async fn wait_until_held(&self) -> Result<(), String> {
        let is_held =
            |node| self.primary.node(node).is_some_and(|node| node.standby().status().is_holding);
        let are_held = within(STEP_MAX, || self.primary.nodes().into_iter().all(is_held)).await;
        are_held.then_some(()).ok_or_else(|| self.stuck("the standby never reports"))
    }

    async fn switch_under_faults(&mut self, plan: &Plan) -> Result<(), String> {
        let both = self.primary.with_other(&self.standby);
        let clients = begin_clients(&both, &mut self.rng);
        let until = Instant::now() + Duration::from_secs(plan.seconds);
        let mut faults = Vec::new();
        for cluster in [&self.primary, &self.standby] {
            let nemesis = Nemesis::new(cluster.clone(), self.rng.draw(), &plan.faults);
            faults.extend(nemesis.map(|nemesis| tokio::spawn(nemesis.run(until))));
        }
        if plan.faults != Faults::None {
            let clusters = [self.primary.clone(), self.standby.clone()];
            faults.push(tokio::spawn(cut_link(clusters, Rng::new(self.rng.draw()), until)));
        }
        // At least one switchover and one failback.
        let mut switchovers = 0;
        while Instant::now() < until || switchovers < 2 {
            let previous = Instant::now();
            let longest = if self.rng.below(4) == 0 { QUICK_MS } else { 8000 };
            let pause = Duration::from_millis(self.rng.below(longest));
            // Half of them interrupt an erasure, which is the longest exchange between the clusters.
            if self.rng.below(2) == 0 {
                let is_erasing =
                    |node: Arc<LiveNode>| node.state.read().erasures().next().is_some();
                let left = until.saturating_duration_since(Instant::now());
                within(left, || live(&self.primary).into_iter().any(is_erasing)).await;
            }
            // Operators often switch away from a cluster that has lost a member.
            if plan.faults != Faults::None && self.rng.below(2) == 0 {
                faults.extend(self.lose_member(pause));
            }
            sleep(pause).await;
            if switchovers > 0 && previous.elapsed() <= Duration::from_millis(QUICK_MS) {
                self.judge().count("quick failbacks");
            }
            if Instant::now() < until {
                self.judge().count("switchovers under faults");
            }
            self.switch(until.max(Instant::now()) + STEP_MAX).await?;
            switchovers += 1;
        }
        for fault in faults {
            fault.await.map_err(|error| format!("a fault panicked: {error}"))?;
        }
        both.end_clients();
        finish(&self.primary, clients, &mut self.rng).await;
        admit_all(&self.standby).await?;
        self.wait_until_copied().await?;
        judge_nodes(&self.standby).await;
        Ok(())
    }

    /// Kills a member of the primary. The returned task starts it again, some time after `pause`.
    fn lose_member(&mut self, pause: Duration) -> Option<JoinHandle<()>> {
        let (cluster, node) = (self.primary.clone(), *self.rng.pick(&self.primary.nodes())?);
        self.judge().count("fault member lost before a switchover");
        cluster.end(node, &End::Kill);
        let away = pause + Duration::from_millis(self.rng.below(3000));
        Some(tokio::spawn(async move {
            sleep(away).await;
            cluster.begin(node);
        }))
    }

    /// A planned switchover, as `queen standby switchover` makes it.
    async fn switch(&mut self, until: Instant) -> Result<(), String> {
        let demote = |standby: Arc<Standby>| async move { standby.demote(REQUEST_MAX).await };
        let token = repeat(&self.primary, until, demote).await;
        let token = token.map_err(|error| self.stuck(&format!("no demotion: {error}")))?;
        self.promote(Some(token), until).await?;
        self.judge().count("switchovers");
        Ok(())
    }

    async fn promote(
        &mut self,
        token: Option<DemotionToken>,
        until: Instant,
    ) -> Result<(), String> {
        let promote =
            move |standby: Arc<Standby>| async move { standby.promote(token, REQUEST_MAX).await };
        let promoted = repeat(&self.standby, until, promote).await;
        promoted.map_err(|error| self.stuck(&format!("no promotion: {error}")))?;
        std::mem::swap(&mut self.primary, &mut self.standby);
        Ok(())
    }

    /// Responses of the lost primary promise more than a promoted standby holds, so these clients report to a judge of their own.
    async fn fail_over(&mut self) -> Result<(), String> {
        let mut both = self.primary.with_other(&self.standby);
        both.watchers.judge = Judge::new(super::Trace::new(false));
        let clients = begin_clients(&both, &mut self.rng);
        sleep(Duration::from_millis(500 + self.rng.below(1500))).await;
        let net = self.primary.watchers.net.clone();
        // The link fails first, so the standby misses confirmed writes.
        for from in self.primary.nodes() {
            self.standby.nodes().into_iter().for_each(|to| net.cut(from, to));
        }
        sleep(Duration::from_millis(self.rng.below(500))).await;
        for node in self.primary.nodes() {
            self.primary.end(node, &End::Power(self.primary.draw_choice(node)));
        }
        let last = self.history.last();
        self.promote(None, Instant::now() + STEP_MAX).await?;
        net.heal(|_, _| true);
        if last.is_some_and(|last| !self.history.is_copied(last)) {
            self.judge().count("promotions that lost entries");
        }
        let answered = || both.watchers.judge.counted("pushes");
        let before = answered();
        let is_serving = within(STEP_MAX, || answered() > before + 20).await;
        clients.iter().for_each(JoinHandle::abort);
        is_serving.then_some(()).ok_or_else(|| self.stuck("the promoted cluster does not serve"))
    }

    /// Seeds the lost cluster under load, and cuts the power of its seed node on the way.
    async fn seed(&mut self) -> Result<(), String> {
        let mut primary = self.primary.with_other(&self.primary);
        primary.watchers.judge = Judge::new(super::Trace::new(false));
        let clients = begin_clients(&primary, &mut self.rng);
        let nodes = self.standby.nodes();
        let first = nodes.first().copied().unwrap_or_default();
        self.judge().forget_digests();
        for node in &nodes {
            self.standby.wipe(*node);
        }
        self.standby.link(&Linking::to(&self.primary, &self.history), Some(first));
        self.standby.begin_all();
        if let Some(power) = self.standby.power(first) {
            power.cut_behind(self.rng.below(400));
        }
        admit_all(&self.standby).await?;
        clients.iter().for_each(JoinHandle::abort);
        self.wait_until_copied().await?;
        self.judge().count("seeded");
        Ok(())
    }

    /// Waits until every node has what any node has now. Recurring timers may add more for ever.
    async fn wait_until_copied(&self) -> Result<(), String> {
        let times = || -> Vec<_> {
            let nodes = [&self.primary, &self.standby].into_iter().flat_map(live);
            nodes.map(|node| node.state.read().last_now()).collect()
        };
        let mut newest = None;
        let is_copied = || {
            let times = times();
            let are_up = times.len() == 2 * self.primary.nodes().len();
            are_up
                && times.iter().min().copied() >= *newest.get_or_insert(times.iter().max().copied())
        };
        if !within(STEP_MAX, is_copied).await {
            return Err(self.stuck("the standby does not catch up"));
        }
        for node in [&self.primary, &self.standby].into_iter().flat_map(live) {
            self.history.compare(node.node, &node.state.read());
        }
        let is_following = |status: LinkStatus| {
            status
                .follower
                .is_some_and(|it| it.state == FollowerState::Following && it.lag_entries == 0)
        };
        let reports = || {
            live(&self.standby)
                .iter()
                .any(|node| node.leads() && is_following(node.standby().status()))
        };
        within(STEP_MAX, reports)
            .await
            .then_some(())
            .ok_or_else(|| self.stuck("the standby reports a lag"))
    }

    /// A problem, with the status of both leaders.
    fn stuck(&self, problem: &str) -> String {
        let leaders =
            [&self.primary, &self.standby].into_iter().flat_map(live).filter(|node| node.leads());
        let statuses: Vec<_> = leaders.map(|node| (node.node, node.standby().status())).collect();
        format!("{problem}: {statuses:?}")
    }
}

async fn admit_all(cluster: &World) -> Result<(), String> {
    for node in cluster.nodes() {
        if !admit(cluster, node, Instant::now() + STEP_MAX).await {
            return Err(format!("node {node} cannot be made a voter"));
        }
    }
    Ok(())
}

/// Sends a request to random nodes until it succeeds. Only errors that tell a user to wait or retry are expected.
async fn repeat<T: Send + 'static, F: Future<Output = Result<T, LinkError>> + Send + 'static>(
    cluster: &World,
    mut until: Instant,
    request: impl Fn(Arc<Standby>) -> F,
) -> Result<T, String> {
    let (mut last, mut position) = ("no node runs".to_owned(), String::new());
    while Instant::now() < until {
        if let Some(node) = cluster.any() {
            // A node that is paused or ends gives no response.
            let response = tokio::time::timeout(
                2 * REQUEST_MAX,
                node.tasks.spawn(request(node.standby().clone())),
            )
            .await;
            match response {
                Ok(Ok(Ok(done))) => return Ok(done),
                Ok(Ok(Err(error))) => {
                    last = format!("node {}: {error:?}", node.node);
                    cluster.watchers.trace.note(format_args!("{last}"));
                    // With a pipeline of 1 on a slow network, catching up takes minutes. The text names the position.
                    if error.code == "behind" && error.text != position {
                        position.clone_from(&error.text);
                        until = until.max(Instant::now() + STEP_MAX);
                    }
                    if error.code == "no_standby" {
                        lead_with_whole_log(cluster);
                    }
                    if !["no_leader", "timeout", "behind", "no_standby", "upgrading"]
                        .contains(&&*error.code)
                    {
                        break;
                    }
                }
                Ok(Err(_)) | Err(_) => {}
            }
        }
        sleep(Duration::from_millis(100)).await;
    }
    Err(last)
}

/// Cuts or resets the connections between the clusters: all of them, one direction, or a random part.
async fn cut_link([one, other]: [World; 2], mut rng: Rng, until: Instant) {
    let net = &one.watchers.net;
    while Instant::now() < until {
        sleep(Duration::from_millis(rng.below(8000))).await;
        one.watchers.judge.count("fault cut link");
        let (kind, is_reset, mut ways) = (rng.below(4), rng.below(3) == 0, Vec::new());
        for (a, b) in
            one.nodes().into_iter().flat_map(|a| other.nodes().into_iter().map(move |b| (a, b)))
        {
            ways.extend((kind < 2 || kind == 3 && rng.below(2) == 0).then_some((a, b)));
            ways.extend(
                (kind == 0 || kind == 2 || kind == 3 && rng.below(2) == 0).then_some((b, a)),
            );
        }
        one.watchers.trace.note(format_args!("the link is cut: {ways:?}"));
        for (from, to) in &ways {
            if is_reset { net.reject(*from, *to) } else { net.cut(*from, *to) }
        }
        sleep(Duration::from_millis(100 + rng.below(4000))).await;
        net.heal(|from, to| ways.contains(&(from, to)));
    }
}
