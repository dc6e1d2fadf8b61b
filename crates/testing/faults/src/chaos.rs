//! A real node under load, killed or cut from its power at random moments.
//!
//! The load's histories are kept and judged at the end ([`queen_testkit::history`]); the nemesis is the loop below. A kill shows
//! wrong bookkeeping, a power cut shows what was answered before it was on the disk ([`queen_device`]).

mod load;
mod nemesis;
mod stalls;
mod state;
mod three;
pub mod upgrade;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use queen_device::{Device, FileSystem};
use queen_testkit::node::{Node, NodeOptions};
use queen_testkit::rng::Rng;
use queen_testkit::scratch::Scratch;
use queen_testkit::tally::Tally;
use queen_testkit::wait::pause;
use rustix::process::Signal;

use load::{Load, Shared};

/// Again within this long after a restart began, while the node recovers.
const AGAIN_WITHIN_MS: u64 = 300;
/// Violations that are printed.
const SHOWN_MAX: usize = 20;

/// The nodes, faults and duration of a run.
#[derive(Clone, Debug)]
pub struct ChaosOptions {
    /// Whether a single node is killed. Three nodes always are.
    pub has_kills: bool,
    /// Whether the nodes run on simulated disks that lose power.
    pub has_power_cuts: bool,
    /// The file system of those disks.
    pub file_system: FileSystem,
    /// The number of nodes: 1 or 3.
    pub nodes: u32,
    /// The number of Raft groups.
    pub groups: u16,
    /// The faults to inject into three nodes; all if empty.
    pub only: Vec<String>,
    /// The duration of the faults.
    pub seconds: u64,
    /// The seed of the random choices.
    pub seed: u64,
}

impl Default for ChaosOptions {
    fn default() -> Self {
        Self {
            has_kills: true,
            has_power_cuts: true,
            file_system: FileSystem::Ext4,
            seconds: 60,
            seed: Rng::fresh_seed(),
            nodes: 1,
            groups: 1,
            only: Vec::new(),
        }
    }
}

/// What the nemesis did.
#[derive(Default)]
struct Count {
    kills: u64,
    power_cuts: u64,
    crashes: u64,
    /// Kills and power cuts of a node that was using its log thread.
    overlapped_kills: u64,
    overlapped_cuts: u64,
}

/// Runs it; counts one for the violations and one for the crashes.
pub fn run(binary: &Path, options: &ChaosOptions) -> anyhow::Result<Tally> {
    if options.nodes > 1 {
        return three::run(binary, options);
    }
    println!("chaos: seed {}, {} s", options.seed, options.seconds);
    let mut scratch = Scratch::new("chaos")?;
    let device = options.has_power_cuts.then(|| Device::new(scratch.path(), options.file_system));
    let mut device = device.transpose()?;
    let mut node_options = NodeOptions::below(scratch.path(), binary)?;
    if let Some(device) = &device {
        node_options.directory = device.root().join("data");
    }
    let mut rng = Rng::new(options.seed);
    tune(&mut node_options, &mut rng);
    let node = Node::start(&node_options)?;
    let shared = Arc::new(Shared::new(vec![node_options.address], load::CONSUMERS));
    load::configure(&shared)?;
    let load = Load::start(&shared, options.seed);

    let mut count = Count::default();
    let until = Instant::now() + Duration::from_secs(options.seconds);
    let disturbed =
        disturb(node, &mut node_options, device.as_mut(), &mut rng, options, until, &mut count);
    shared.is_calm.store(true, Ordering::SeqCst);
    let mut node = match disturbed {
        Ok(node) => node,
        Err(reason) => {
            shared.is_over.store(true, Ordering::SeqCst);
            drop(load.join());
            scratch.keep();
            println!("{reason:#}\nthe data is kept in {}", scratch.path().display());
            println!(
                "crashes 1, kills {}, power cuts {}, seed {}",
                count.kills, count.power_cuts, options.seed
            );
            return Ok(Tally::one(false));
        }
    };
    let settled = node.wait("the load to settle", |_| shared.is_settled().then_some(()));
    shared.is_over.store(true, Ordering::SeqCst);
    let observed = load.join()?;
    settled.with_context(|| shared.state())?;
    // At rest: an orderly stop, then a last kill, and only then the whole log is read.
    node.stop().context("the stop at rest")?;
    node = Node::start(&node_options)?;
    node.kill();
    count.kills += 1;
    node = Node::start(&node_options)?;
    let verdict = load::judge(&shared, &observed, &load::read_all(&shared, "audit")?)?;
    node.stop()?;
    for violation in verdict.violations.iter().take(SHOWN_MAX) {
        println!("VIOLATION {violation}");
    }
    println!(
        "kills {}, power cuts {}, acknowledged pushes {}, given up {}, duplicates {}, deliveries {}, crashes {}, \
         violations {}, seed {}",
        count.kills,
        count.power_cuts,
        verdict.acknowledged,
        verdict.given_up,
        verdict.duplicates,
        verdict.deliveries,
        count.crashes,
        verdict.violations.len(),
        options.seed
    );
    if !verdict.violations.is_empty() {
        scratch.keep();
        println!("the data is kept in {}", scratch.path().display());
    }
    ensure!(
        verdict.acknowledged as u64 >= 10 * options.seconds,
        "not judged: only {} pushes were acknowledged",
        verdict.acknowledged
    );
    let Count { overlapped_kills: kills, overlapped_cuts: cuts, .. } = count;
    println!("the node had used its log thread before {kills} kills and {cuts} power cuts");
    ensure!(
        (kills > 0 || !options.has_kills) && (cuts > 0 || !options.has_power_cuts),
        "not judged: a kind of fault never met the log thread; run for longer"
    );
    let mut tally = Tally::one(verdict.violations.is_empty());
    tally.add(Tally::one(count.crashes == 0));
    Ok(tally)
}

/// Settings that make the interesting moments frequent; other ones after every restart.
fn tune(options: &mut NodeOptions, rng: &mut Rng) {
    let mut set = |name: &str, values: &[&str]| (name.to_owned(), pick(rng, values).to_owned());
    options.settings = vec![
        set("QUEEN_RAFT_SEGMENT_BYTES", &["65536", "262144", "1048576"]),
        set("QUEEN_RAFT_DURABLE_EVERY_MS", &["20", "100", "500", "1000"]),
        set("QUEEN_RAFT_QLOG_PREALLOC_MIN_SYNCS", &["1", "64"]),
        set("QUEEN_RAFT_QLOG_PREALLOC_KB", &["0", "64", "1024"]),
        set("QUEEN_QLOG_PRECREATE", &["true", "false"]),
    ];
}

fn pick<'a>(rng: &mut Rng, values: &[&'a str]) -> &'a str {
    values.get(rng.index(values.len())).copied().unwrap_or_default()
}

/// Kills and cuts until the time is over; the node that serves at the end, or how one failed to.
fn disturb(
    mut node: Node,
    node_options: &mut NodeOptions,
    mut device: Option<&mut Device>,
    rng: &mut Rng,
    options: &ChaosOptions,
    until: Instant,
    count: &mut Count,
) -> anyhow::Result<Node> {
    let mut is_recovering = false;
    loop {
        let wait =
            if is_recovering { rng.within(0, AGAIN_WITHIN_MS) } else { rng.within(200, 2200) };
        pause(Duration::from_millis(wait));
        // One that ended by itself is a crash, and so is one that cannot start again.
        node.check_running().context("crash")?;
        let is_overlapped = !is_recovering && crate::has_used_log_thread(&node)?;
        if let Some(device) = device.as_mut().filter(|_| !options.has_kills || rng.chance(40)) {
            cut_power(&node, device, rng).context("power cut")?;
            node.kill();
            device.restore_power().context("power cut")?;
            count.power_cuts += 1;
            count.overlapped_cuts += u64::from(is_overlapped);
        } else {
            node.kill();
            count.kills += 1;
            count.overlapped_kills += u64::from(is_overlapped);
        }
        let is_late = Instant::now() >= until;
        tune(node_options, rng);
        node = Node::launch(node_options)?;
        is_recovering = !is_late && rng.chance(20);
        if !is_recovering {
            node.wait_serving().context("crash")?;
        }
        if is_late {
            return Ok(node);
        }
    }
}

/// Loses the page cache, and all or a random half of the device's cache. The node is stopped, and is to be killed next.
fn cut_power(node: &Node, device: &mut Device, rng: &mut Rng) -> anyhow::Result<()> {
    node.signal(Signal::STOP)?;
    device.cut_power(rng.within(0, 1) * 50, rng.next()).map(drop)
}
