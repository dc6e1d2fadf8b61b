//! Whole clusters on one thread: the product's own code of every layer but HTTP, over simulated disks, clocks and network.
//!
//! ```text
//! clients ----> nodes: service, core, planner, state  | replicator, library | writer, queue logs | background jobs
//!    |            |                                      |                       |
//!    |            |  trace: every line of it             network: delays, cuts   disks: lose what is not synced
//!    v            v
//!  judge: what clients were answered, what nodes applied          nemesis: faults, drawn from the seed
//! ```
//!
//! One seed is one trace, byte for byte: one thread, tokio's time stands still while anything can run and then moves to the
//! next timer, every choice is drawn from the seed, nothing iterates over a map without an order.
//!
//! A run has two parts. In the first, faults come as the seed draws them while clients work. Then everything is healed:
//! the cluster must serve, groups are drained, and what every node holds is judged. Last, `liveness.rs` checks that a
//! connected majority with working disks commits.

mod alone;
mod client;
#[cfg(test)]
mod doctor;
mod linked;
mod liveness;
mod nemesis;
mod node;
#[cfg(test)]
mod scenarios;
mod sizes;
#[cfg(test)]
mod steps;
mod uneven;
#[cfg(test)]
mod upgrade;
mod world;

use std::collections::BTreeMap;
use std::time::Duration;

use queen_model::OnRetriesExhausted;
use queen_qlog::ReadLimit;
use queen_record::hash::queue_id;
use queen_record::ids::{Offset, Tenant};
use queen_sim_env::net::{Delays, Net};
use queen_sim_env::trace::Trace;
use queen_sim_judge::{Content, Judge, Message};
use tokio::time::{Instant, sleep};

use crate::history::NAMESPACE;
use crate::oracle::messages_of;
use crate::rng::Rng;
pub(crate) use alone::record;
pub use alone::run_alone;
use client::{Client, Work};
pub use linked::{linked_happenings, run_linked};
use nemesis::{Nemesis, admit};
use node::{LiveNode, Sizes, Watchers};
use sizes::sizes;
pub use uneven::{run_uneven, uneven_happenings};
use world::World;

/// Where messages come in, and where the pipeline puts what it makes of them.
const ORDERS: &str = "orders";
const MADE: &str = "made";
/// Where timers put it once more.
const LATER: &str = "later";
/// The key that clients add to.
const TALLY: &str = "tally";
/// Who consumes them.
const WORKERS: &str = "workers";
const PIPE: &str = "pipe";
const COUNTERS: &str = "counters";
/// How long a healed cluster has until it serves.
const SERVES_WITHIN: Duration = Duration::from_secs(30);
/// How long nodes have until all have applied the same.
const LEVEL_WITHIN: Duration = Duration::from_secs(30);

/// What is run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Decides everything.
    pub seed: u64,
    /// Simulated time with faults.
    pub seconds: u64,
    /// Nodes.
    pub nodes: u64,
    /// The faults.
    pub faults: Faults,
    /// Sites of syncs (as [`queen_io::SimDisk::sync_sites`] names them) that do nothing: what that does must be seen.
    pub dropped: Vec<String>,
    /// Whether the trace is kept.
    pub keeps_trace: bool,
}

/// Which faults there are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Faults {
    /// None.
    None,
    /// Of the classes that the seed draws.
    Drawn,
    /// Of the classes whose names hold this.
    Only(String),
}

/// What came of a run.
#[derive(Clone, Debug)]
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// A hash over the trace, and its lines.
    pub digest: (u64, u64),
    /// The trace, if it was kept.
    pub trace: Option<String>,
    /// What happened how often.
    pub counts: BTreeMap<&'static str, u64>,
    /// Messages that were pushed, and those of them that were acknowledged.
    pub pushes: (usize, usize),
    /// What did not hold.
    pub violations: Vec<String>,
}

impl Report {
    /// Whether so little was answered that the run shows nothing.
    pub fn is_idle(&self) -> bool {
        self.count("answered") * 10 < self.count("operations")
    }

    /// How often something happened.
    pub fn count(&self, what: &str) -> u64 {
        self.counts.get(what).copied().unwrap_or_default()
    }
}

/// What has to happen in a number of runs, so that they show something.
pub fn happenings() -> impl Iterator<Item = &'static str> {
    let others = [
        "sums, asked again",
        "snapshot loaded",
        "stopped by itself",
        "duplicates",
        "digests compared",
        "batches of keys",
        "guarded writes",
        "retry waits",
        "delivery limits reached",
        "group replays",
        "keyed transactions repeated",
        "retry limits reached",
        "partitions unblocked",
        "open transactions committed",
        "open transactions aborted",
        "compactions",
        "compacted logs read",
        "pops during a pause",
        "maxInFlight reached",
        "key delays",
        "jobs beside open ones",
        "jobs beside trials",
        "separate jobs",
        "batches finished",
        "failure jobs compared",
        "filter matches",
        "missed occurrences fired once",
        "guarded writes refused",
        "planned on entries in flight",
        "window abandoned",
        "pushes through a follower",
        "timers that waited for a cap",
        node::FULL_ROUNDS,
        "writes refused by the disk gate",
        "liveness checked",
        "liveness checked with a bad disk",
    ];
    nemesis::classes().chain(others)
}

/// Runs a cluster.
///
/// # Panics
/// When the runtime cannot be made.
pub fn run(plan: &Plan) -> Report {
    in_simulated_time(simulate(plan, false))
}

/// As [`run`], with one more worker, whose pops are lost, delayed and duplicated.
///
/// # Panics
/// When the runtime cannot be made.
pub fn run_losing_pops(plan: &Plan) -> Report {
    in_simulated_time(simulate(plan, true))
}

fn in_simulated_time<T>(run: impl Future<Output = T>) -> T {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    let runtime = runtime.unwrap_or_else(|error| panic!("no runtime: {error}"));
    runtime.block_on(run)
}

async fn simulate(plan: &Plan, loses_pops: bool) -> Report {
    let mut rng = Rng::new(plan.seed);
    let (watchers, mut sizes) = set_up(plan, &mut rng);
    sizes.loses_pops = loses_pops;
    let world = World::new(watchers, sizes, plan.nodes, rng.draw(), &plan.dropped);
    work_under_faults(&world, plan, &mut rng).await;
    if world.watchers.judge.violations().is_empty() {
        liveness::check(&world, &mut rng).await;
    }
    report(plan, &world.watchers)
}

async fn work_under_faults(world: &World, plan: &Plan, rng: &mut Rng) {
    world.begin_all();
    let clients = begin_clients(world, rng);
    let until = Instant::now() + Duration::from_secs(plan.seconds);
    match Nemesis::new(world.clone(), rng.draw(), &plan.faults) {
        Some(nemesis) => nemesis.run(until).await,
        None => tokio::time::sleep_until(until).await,
    }
    world.end_clients();
    finish(world, clients, rng).await;
}

fn set_up(plan: &Plan, rng: &mut Rng) -> (Watchers, Sizes) {
    let trace = Trace::new(plan.keeps_trace);
    let judge = Judge::new(trace.clone());
    let delays = Delays::draw(|bound| rng.below(bound));
    let net = Net::new(Rng::new(rng.draw()).into_below(), delays, trace.clone());
    let watchers = Watchers { trace: trace.clone(), judge, net };
    let mut sizes = sizes(rng);
    sizes.election = sizes.election.max(delays.election_min());
    trace.note(format_args!("{sizes:?} {delays:?}"));
    (watchers, sizes)
}

fn report(plan: &Plan, Watchers { trace, judge, .. }: &Watchers) -> Report {
    Report {
        seed: plan.seed,
        digest: trace.digest(),
        trace: trace.text(),
        counts: judge.counts(),
        pushes: judge.pushes(LATER),
        violations: judge.violations(),
    }
}

fn begin_clients(world: &World, rng: &mut Rng) -> Vec<tokio::task::JoinHandle<()>> {
    let work = Work { lanes: 1 + rng.below(16), pause_ms: 30 + rng.below(230) };
    let mut clients = Vec::new();
    let mut number = 0;
    let mut next = |rng: &mut Rng| {
        number += 1;
        Client {
            world: world.clone(),
            number,
            rng: Rng::new(rng.draw()),
            work: work.clone(),
            made: 0,
            later: LATER,
        }
    };
    for _ in 0..3 {
        clients.push(tokio::spawn(next(rng).push(ORDERS)));
    }
    for _ in 0..2 {
        clients.push(tokio::spawn(next(rng).consume(ORDERS, WORKERS)));
    }
    clients.push(tokio::spawn(next(rng).pipeline(ORDERS, MADE, PIPE)));
    for _ in 0..2 {
        clients.push(tokio::spawn(next(rng).tally(TALLY)));
    }
    clients.push(tokio::spawn(next(rng).count(ORDERS, COUNTERS)));
    for _ in 0..2 {
        clients.push(tokio::spawn(next(rng).batch()));
    }
    for _ in 0..3 {
        clients.push(tokio::spawn(next(rng).hold()));
    }
    clients.push(tokio::spawn(next(rng).retry()));
    clients.push(tokio::spawn(next(rng).resend()));
    clients.push(tokio::spawn(next(rng).keep_transactions_open()));
    clients.push(tokio::spawn(next(rng).compact()));
    clients.push(tokio::spawn(next(rng).obey_limits()));
    clients.push(tokio::spawn(next(rng).consume_filtered()));
    clients.push(tokio::spawn(next(rng).keep_schedule()));
    clients.push(tokio::spawn(next(rng).operate()));
    for exhausted in [OnRetriesExhausted::DeadLetter, OnRetriesExhausted::Hold] {
        clients.push(tokio::spawn(next(rng).control(exhausted)));
    }
    clients.push(tokio::spawn(next(rng).work_unordered()));
    // A further draw would change the faults of every seed, and some seeds were chosen for theirs.
    clients.push(tokio::spawn(next(&mut rng.clone()).run_batches()));
    if world.sizes.loses_pops {
        clients.push(tokio::spawn(next(rng).lose_pops()));
        clients.push(tokio::spawn(next(rng).lease_ahead()));
    }
    // Only a single node copies an LMDB store. A filled volume takes too long to examine that often.
    if world.sizes.is_alone && world.sizes.filling_bytes == 0 {
        clients.push(tokio::spawn(next(rng).back_up_regularly()));
    }
    clients
}

/// Heals everything, and judges what is left.
async fn finish(world: &World, clients: Vec<tokio::task::JoinHandle<()>>, rng: &mut Rng) {
    let judge = &world.watchers.judge;
    world.watchers.trace.note(format_args!("everything is healed"));
    for client in clients {
        if let Err(error) = client.await {
            judge.violated(format!("a client panicked: {error}"));
        }
    }
    if !within(SERVES_WITHIN, || world.leader().is_some()).await {
        judge.violated(format!("J11 nobody leads {SERVES_WITHIN:?} after everything was healed"));
        return;
    }
    if !world.sizes.is_uneven {
        client::check_operations(judge);
    }
    for node in world.nodes().into_iter().filter(|_| !world.sizes.is_alone) {
        if !admit(world, node, Instant::now() + SERVES_WITHIN).await {
            judge.violated(format!("J11 node {node} cannot be made a voter"));
        }
    }
    let work = Work { lanes: 1, pause_ms: 1 };
    let (world_, chance) = (world.clone(), Rng::new(rng.draw()));
    let mut client =
        Client { world: world_, number: 1000, rng: chance, work, made: 0, later: LATER };
    if !client.drain(ORDERS, WORKERS).await
        || !client.drain_pipeline(ORDERS, MADE, PIPE).await
        || !client.drain_counts(ORDERS, COUNTERS).await
    {
        judge.violated("J11 a group is never done".to_owned());
    }
    let has_timers = || live(world).iter().any(|node| node.state.read().first_timer().is_some());
    if !within(LEVEL_WITHIN, || !has_timers()).await {
        judge.violated("J11 timers are never pushed".to_owned());
    }
    judge_nodes(world).await;
}

/// Checks what each node holds against the responses that clients got.
async fn judge_nodes(world: &World) {
    let judge = &world.watchers.judge;
    if !within(LEVEL_WITHIN, || is_level(world)).await {
        let applied: Vec<String> = live(world)
            .iter()
            .map(|node| format!("node {}: {}", node.node, node.applied()))
            .collect();
        judge.violated(format!("J11 nodes have not applied the same: {}", applied.join(", ")));
        return;
    }
    for (at, node) in live(world).iter().enumerate() {
        let (applied, digest) = {
            let state = node.state.read();
            (state.applied(), state.digest())
        };
        judge.compare(node.node, applied, digest);
        judge.judge_sum(tally(node));
        judge.judge_keys(&client::batch_keys(&node.state.read()));
        judge_counts(judge, node);
        match content(node) {
            Ok(content) => {
                judge.judge(&content, LATER);
                if at == 0 {
                    judge.judge_group(&content, WORKERS, ORDERS);
                    judge.judge_group(&content, PIPE, ORDERS);
                    judge.judge_group(&content, COUNTERS, ORDERS);
                    judge.judge_pipeline(&content, ORDERS, MADE);
                    judge.judge_pipeline(&content, ORDERS, LATER);
                }
            }
            Err(error) => judge.violated(format!("node {}: {error}", node.node)),
        }
    }
}

fn live(world: &World) -> Vec<std::sync::Arc<LiveNode>> {
    world.nodes().into_iter().filter_map(|node| world.node(node)).collect()
}

/// Whether all nodes run and have applied the same.
fn is_level(world: &World) -> bool {
    let nodes = live(world);
    let first = nodes.first().map(|node| node.applied());
    nodes.len() == world.nodes().len() && nodes.iter().all(|node| Some(node.applied()) == first)
}

async fn within(limit: Duration, mut holds: impl FnMut() -> bool) -> bool {
    let until = Instant::now() + limit;
    while !holds() {
        if Instant::now() > until {
            return false;
        }
        sleep(Duration::from_millis(20)).await;
    }
    true
}

/// What was counted of each partition is what was consumed to be counted.
fn judge_counts(judge: &Judge, node: &LiveNode) {
    let state = node.state.read();
    for (id, row) in state.partitions() {
        let Some(queue) = state.queue_by_number(row.queue) else { continue };
        let cursor = queue.group(COUNTERS).and_then(|group| state.cursor(id, group.number));
        let done = cursor.map_or(0, |cursor| u64::try_from(cursor.committed + 1).unwrap_or(0));
        let counted = client::counted(&state, id);
        if counted != done {
            judge.violated(format!(
                "J13 node {}: {counted} messages of partition {id} are counted, {done} consumed",
                node.node
            ));
        }
    }
}

/// What the key has come to.
fn tally(node: &LiveNode) -> u64 {
    let state = node.state.read();
    let row = state.kv(Tenant::DEFAULT, NAMESPACE, TALLY);
    let text = row.and_then(|row| std::str::from_utf8(row.value()).ok());
    text.and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Everything that a node's logs hold.
fn content(node: &LiveNode) -> Result<Content, String> {
    let state = node.state.read();
    let (mut lanes, mut done) = (BTreeMap::new(), BTreeMap::new());
    for (id, row) in state.partitions() {
        let Some(queue) = state.queue_by_number(row.queue) else { continue };
        // Their clients check them: their logs have holes, or no client pushes to them.
        if [crate::compaction::QUEUE, client::schedules::QUEUE, client::job_batches::QUEUE]
            .contains(&&*queue.name)
            || queue.name.starts_with(client::OPERATED)
            || queue.tenant != Tenant::DEFAULT
        {
            continue;
        }
        let name = state.partition_name(row).to_owned();
        let log = node.qlog.log_of(queue_id(Tenant::DEFAULT, &queue.name), Some(id));
        let all = ReadLimit { messages: u32::MAX, bytes: u64::MAX };
        let records = node.qlog.read(log, id, Offset(0), all).map_err(|error| error.to_string())?;
        let mut messages = Vec::new();
        for record in &records {
            let found = messages_of(std::slice::from_ref(record))?;
            messages.extend(found.into_iter().map(|(offset, found)| Message {
                offset,
                id: found.id,
                created: record.created,
                transaction_id: found.transaction_id,
                payload: found.payload,
            }));
        }
        if &*queue.name == client::retries::QUEUE {
            name_copies(&mut messages);
        }
        lanes.insert((id, (queue.name.to_string(), name)), messages);
        for group in [WORKERS, PIPE, COUNTERS] {
            let cursor = queue.group(group).and_then(|group| state.cursor(id, group.number));
            let count = cursor.map_or(0, |cursor| cursor.committed + 1);
            done.insert((group.to_owned(), id), u64::try_from(count).unwrap_or(0));
        }
    }
    Ok(Content { node: node.node, lanes, done })
}

/// Gives replayed copies the names under which the judge was told of them.
fn name_copies(messages: &mut [Message]) {
    let mut generations = BTreeMap::<String, usize>::new();
    for Message { transaction_id, .. } in messages {
        let generation = generations.entry(transaction_id.clone()).or_default();
        *transaction_id = client::retries::name_of(transaction_id, *generation);
        *generation += 1;
    }
}
