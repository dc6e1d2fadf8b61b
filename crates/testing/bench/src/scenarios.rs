//! The scenarios: a server on a fresh directory, a load, a line.

mod backlog;
mod backoff;
mod binary;
mod client;
mod cold;
pub(crate) mod compare;
mod consume;
mod ephemeral;
mod failover;
mod fanout;
mod filters;
mod groups;
mod kafka;
pub(crate) mod lanes;
mod limits;
mod overload;
mod parked;
pub(crate) mod peers;
mod push;
mod queues;
mod reads;
mod restart;
mod state;
mod tls;
pub(crate) mod transactions;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail};

use crate::link::Link;
use crate::load::{End, Load, Pushed, Shape};
use crate::measure::Line;
use crate::node::{Node, Program, Scratch};
use crate::options::{Options, PEERS};
use crate::site::{Site, Through};
use crate::wire::{Lane, Pad};

/// How long a server warms up before it is measured.
const WARM_UP: Duration = Duration::from_millis(400);
/// How long a server rests before its memory is read.
const REST: Duration = Duration::from_millis(1500);

/// Runs a scenario.
///
/// # Errors
/// The server does not start or refuses a request.
pub(crate) async fn run(scenario: &str, options: &Options) -> Result<Vec<Line>> {
    if scenario == PEERS {
        return peers::peers(options).await;
    }
    if let Some(baseline) = &options.baseline {
        return compare::compare(scenario, options, baseline).await;
    }
    let mut bed = Bed::new(options);
    let with_link = |mut line: Line| {
        if let Some(link) = options.link() {
            link.report(&mut line);
        }
        line
    };
    if scenario == "failover" {
        return Ok(vec![with_link(failover::failover(&bed).await?)]);
    }
    let mut lines = on(&bed, scenario).await?;
    if options.has_three {
        for through in [Through::Leader, Through::Follower] {
            bed.through = Some(through);
            lines.extend(on(&bed, scenario).await?.into_iter().map(with_link));
        }
    }
    Ok(lines)
}

async fn on(bed: &Bed<'_>, scenario: &str) -> Result<Vec<Line>> {
    let options = bed.options;
    let line = match scenario {
        "push-1" => push::push(bed, 64, Shape::OneLane(1)).await?,
        "push-100" => push::push(bed, 8, Shape::OneLane(100)).await?,
        "push-100-tls" => tls::against_plain(bed).await?,
        "kafka" if options.baseline.is_some() => kafka::alone(bed).await?,
        "kafka" => return kafka::against_http(bed).await,
        "push-pop-ack" | "ack-and-pop" => {
            let is_combined = scenario == "ack-and-pop";
            let by_1 = consume::push_pop_ack(bed, (64, 1), is_combined).await?;
            let by_100 = consume::push_pop_ack(bed, (8, 100), is_combined).await?;
            return Ok(vec![by_1, by_100]);
        }
        "backoff-100k" => backoff::backoff(bed, bed.partitions(100_000)).await?,
        "filters" => filters::filters(bed, bed.partitions(1_000_000)).await?,
        "limits" => return limits::limits(bed).await,
        "limits-1m" => limits::many_keys(bed, bed.partitions(1_000_000)).await?,
        "paced" => consume::paced(bed).await?,
        "groups-neighbor" => return groups::neighbor(bed).await,
        "lanes" if options.is_full => {
            let small = lanes::lanes(bed, 100_000).await?;
            return Ok(vec![small, lanes::lanes(bed, 1_000_000).await?]);
        }
        "lanes" => lanes::lanes(bed, 100_000).await?,
        "lanes-wide" => push::wide(bed, Lane::Partition).await?,
        "queues-100" => push::wide(bed, Lane::Queue).await?,
        "queues-10k" => return queues::many(bed).await,
        "dedup" => push::dedup(bed, bed.sized(300_000, 1_000_000)).await?,
        "restart" => restart::restart(bed).await?,
        "push-binary" => binary::push(bed).await?,
        "pop-framed" => binary::pop(bed, bed.sized(200_000, 1_000_000)).await?,
        "txn-3q" | "txn-and-pop" => {
            let is_combined = scenario == "txn-and-pop";
            let run =
                |messages, workers| transactions::three_queues(bed, messages, workers, is_combined);
            let few = run(bed.sized(40_000, 200_000), 8).await?;
            let many = run(bed.sized(100_000, 500_000), 64).await?;
            return Ok(vec![few, many]);
        }
        "txn-full" => transactions::full(bed, bed.sized(20_000, 200_000)).await?,
        "ephemeral" => ephemeral::turns(bed).await?,
        "fanout-5g" => fanout::five_groups(bed).await?,
        "parked-10k" => parked::parked(bed).await?,
        "overload" => overload::overload(bed).await?,
        "reads-1m" => reads::reads(bed, bed.partitions(1_000_000)).await?,
        "restart-1m" => cold::restart(bed, bed.partitions(1_000_000)).await?,
        "cold-read" => cold::read(bed, bed.sized(500_000, 4_000_000)).await?,
        "kv-put" => {
            let mut line = state::put(bed).await?;
            if bed.through.is_none() && options.baseline.is_none() {
                let rows = bed.sized(100_000, 1_000_000);
                line.adopt("memory_", state::memory(bed, rows).await?);
            }
            line
        }
        "locks" => state::locks(bed).await?,
        "timers-1m" => state::timers(bed, bed.sized(100_000, 1_000_000)).await?,
        "deep-backlog" => backlog::backlog(bed).await?,
        other => bail!("no scenario {other}"),
    };
    Ok(vec![line])
}

/// What scenarios share.
#[derive(Clone)]
pub(crate) struct Bed<'a> {
    pub(crate) options: &'a Options,
    pad: Arc<Pad>,
    /// The member of three that the load talks to; none for a node alone.
    through: Option<Through>,
    /// The link between the three; `None` is plain loopback.
    link: Option<Link>,
}

impl<'a> Bed<'a> {
    pub(crate) fn new(options: &'a Options) -> Self {
        Self { options, pad: Arc::new(Pad::new()), through: None, link: options.link() }
    }

    pub(crate) fn scratch(&self) -> Result<Scratch> {
        crate::node::scratch(&self.options.dir)
    }

    pub(crate) fn broker(&self) -> Program<'_> {
        Program::Broker { binary: &self.options.binary, settings: &self.options.settings }
    }

    /// The caller's settings on top of a scenario's own, which they win over.
    fn settings(&self, own: &[(&str, &str)]) -> Vec<(String, String)> {
        let own = own.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        own.chain(self.options.settings.iter().cloned()).collect()
    }

    /// Starts a single broker on a new directory, and creates a queue.
    pub(crate) async fn start_with_queue(&self, queue: &str) -> Result<(Scratch, Node)> {
        let scratch = self.scratch()?;
        let node = Node::start(&self.broker(), scratch.path()).await?;
        node.configure(queue).await?;
        Ok((scratch, node))
    }

    /// Starts a single broker with a scenario's own settings.
    async fn start_with(&self, own: &[(&str, &str)], dir: &Scratch) -> Result<Node> {
        let (binary, settings) = (&self.options.binary, &self.settings(own));
        Node::start(&Program::Broker { binary, settings }, dir.path()).await
    }

    /// Starts the broker, or the three that are one.
    async fn start(&self, scratch: &Scratch) -> Result<Site> {
        self.start_program(&self.broker(), scratch).await
    }

    /// The same of another program, which is always alone.
    async fn start_program(&self, program: &Program<'_>, scratch: &Scratch) -> Result<Site> {
        match (program, self.through) {
            (Program::Floor, _) | (_, None) => Site::alone(program, scratch.path()).await,
            (_, Some(through)) => Site::three(program, scratch.path(), through, self.link).await,
        }
    }

    /// The small size, or the full one when that was asked for.
    fn sized<T>(&self, small: T, full: T) -> T {
        if self.options.is_full { full } else { small }
    }

    /// This many partitions, or as the caller asked.
    fn partitions(&self, count: u32) -> u32 {
        self.options.partitions.unwrap_or(count)
    }

    /// A load of single partitions of one queue that ends after the options' time.
    pub(crate) fn load(&self, queue: &str, connections: u32, shape: Shape) -> Load {
        Load::new(queue, connections, shape, End::After(self.options.time), self.pad.clone())
    }
}

/// Runs a load shortly on a queue of its own.
async fn warm_up(load: &Load, node: &Node) -> Result<()> {
    let queue = format!("{}-warm", load.queue);
    node.configure(&queue).await?;
    Load { queue, end: End::After(WARM_UP), ..load.clone() }.run(node).await?;
    Ok(())
}

/// Lets a server rest, and reads its anonymous memory.
async fn anon_bytes_at_rest(node: &Node) -> f64 {
    tokio::time::sleep(REST).await;
    crate::usage::memory(node.pid()).anon_bytes as f64
}

/// The longest that consumers may take for so many messages, on a busy machine too.
pub(crate) fn drain_limit(messages: u64) -> Duration {
    Duration::from_secs(60 + messages / 2500)
}

/// Adds what producers did.
fn report(line: &mut Line, pushed: Pushed) {
    line.add("pushed", pushed.messages);
    line.number("push_msg_s", (pushed.messages as f64 / pushed.seconds).round());
    line.number("push_req_s", (pushed.requests as f64 / pushed.seconds).round());
    line.latency("push", pushed.latency);
}
