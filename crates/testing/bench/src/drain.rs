//! Consumers: connections that pop, check and acknowledge.

use std::fmt::Write;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use queen_testkit::sequence::Sequences;
use tokio::task::JoinSet;
use zstd::bulk::Decompressor;

use crate::http::Client;
use crate::load::micros;
use crate::wire::{self, FRAMED_MAGIC, Framed, Message, Popped, ack_body, now_us};

/// What consumers do.
pub(crate) struct Drain {
    pub(crate) queue: String,
    pub(crate) connections: u32,
    pub(crate) lanes: u32,
    pub(crate) ask: Ask,
    pub(crate) work: Work,
    /// No consumer goes on for longer.
    pub(crate) limit: Duration,
}

/// How a consumer asks.
#[derive(Clone, Debug)]
pub(crate) struct Ask {
    /// A group that starts at the oldest message; queue mode without.
    pub(crate) group: Option<String>,
    /// The most messages of one pop.
    pub(crate) batch: u32,
    /// The most partitions that it may claim.
    pub(crate) partitions: u32,
    /// Answers in stored records.
    pub(crate) is_framed: bool,
}

/// What a consumer does beside popping and acknowledging.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Work {
    None,
    /// Pops no more often than this.
    Paced(Duration),
    /// Nothing, and each ack also pops the next batch.
    AckAndPop,
}

impl Ask {
    /// In queue mode, this many messages of so many partitions.
    pub(crate) fn fixed(batch: u32, partitions: u32) -> Self {
        Self { group: None, batch, partitions, is_framed: false }
    }

    /// The query parameters, each with a leading `&`.
    fn parameters(&self) -> String {
        let mut path = String::new();
        if let Some(group) = &self.group {
            write!(path, "&consumerGroup={group}&subscriptionMode=all").unwrap();
        }
        write!(path, "&batch={}&partitions={}", self.batch, self.partitions).unwrap();
        if self.is_framed {
            path.push_str("&frames=true");
        }
        path
    }
}

/// What producers tell consumers.
#[derive(Default)]
pub(crate) struct Goal {
    /// Messages to receive, once known.
    messages: AtomicU64,
    is_known: AtomicBool,
    is_over: AtomicBool,
}

impl Goal {
    /// A goal that is not known yet.
    pub(crate) fn open() -> Arc<Self> {
        Arc::default()
    }

    /// So many messages.
    pub(crate) fn of(messages: u64) -> Arc<Self> {
        let goal = Self::open();
        goal.set(messages);
        goal
    }

    /// Makes it known.
    pub(crate) fn set(&self, messages: u64) {
        self.messages.store(messages, Ordering::SeqCst);
        self.is_known.store(true, Ordering::SeqCst);
    }

    /// Ends the consumers, whatever is left.
    pub(crate) fn end(&self) {
        self.is_over.store(true, Ordering::SeqCst);
    }

    fn is_reached(&self, done: u64) -> bool {
        self.is_known.load(Ordering::SeqCst) && done >= self.messages.load(Ordering::SeqCst)
    }
}

/// What consumers did.
pub(crate) struct Drained {
    pub(crate) messages: u64,
    /// Until the last acknowledgment.
    pub(crate) seconds: f64,
    /// Pops that delivered something.
    pub(crate) pops: u64,
    /// Those of `pops` that were answered in stored records.
    pub(crate) framed: u64,
    pub(crate) pop: Vec<u32>,
    pub(crate) ack: Vec<u32>,
    /// From the making of a message to its receipt.
    pub(crate) e2e: Vec<u32>,
    pub(crate) check: Sequences,
}

#[derive(Default)]
struct Own {
    pop: Vec<u32>,
    ack: Vec<u32>,
    e2e: Vec<u32>,
    framed: u64,
}

struct Common {
    path: String,
    ack_and_pop_path: String,
    group: Option<String>,
    work: Work,
    limit: Duration,
    goal: Arc<Goal>,
    started: Instant,
    done: AtomicU64,
    last_us: AtomicU64,
    check: Mutex<Sequences>,
}

impl Drain {
    /// Consumers that only pop and acknowledge.
    pub(crate) fn new(
        queue: &str,
        connections: u32,
        lanes: u32,
        ask: Ask,
        limit: Duration,
    ) -> Self {
        Self { queue: queue.to_owned(), connections, lanes, ask, work: Work::None, limit }
    }

    /// Consumes until the goal is reached and a further pop finds nothing.
    pub(crate) async fn run(&self, port: u16, goal: Arc<Goal>) -> anyhow::Result<Drained> {
        self.resume(port, goal, Sequences::new(self.lanes)).await
    }

    /// The same after other consumers, who received what `check` knows.
    pub(crate) async fn resume(
        &self,
        port: u16,
        goal: Arc<Goal>,
        check: Sequences,
    ) -> anyhow::Result<Drained> {
        let (queue, parameters) = (&self.queue, self.ask.parameters());
        let common = Arc::new(Common {
            path: format!("/api/v1/pop/queue/{queue}?wait=true&timeout=200{parameters}"),
            ack_and_pop_path: format!(
                "/api/v1/ack/pop/{queue}?{}",
                parameters.trim_start_matches('&')
            ),
            group: self.ask.group.clone(),
            work: self.work,
            limit: self.limit,
            goal,
            started: Instant::now(),
            done: AtomicU64::new(0),
            last_us: AtomicU64::new(0),
            check: Mutex::new(check),
        });
        let mut tasks = JoinSet::new();
        for _ in 0..self.connections {
            let client = Client::connect(port).await?;
            let consumer = Consumer {
                client,
                common: common.clone(),
                own: Own::default(),
                body: Vec::new(),
                unpacker: Decompressor::new()?,
            };
            tasks.spawn(consumer.run());
        }
        let mut all = Own::default();
        while let Some(done) = tasks.join_next().await {
            let own = done??;
            all.pop.extend(own.pop);
            all.ack.extend(own.ack);
            all.e2e.extend(own.e2e);
            all.framed += own.framed;
        }
        let common = Arc::into_inner(common).context("a consumer is left")?;
        Ok(Drained {
            messages: common.done.into_inner(),
            seconds: common.last_us.into_inner() as f64 / 1e6,
            pops: all.pop.len() as u64,
            framed: all.framed,
            pop: all.pop,
            ack: all.ack,
            e2e: all.e2e,
            check: common.check.into_inner().unwrap(),
        })
    }
}

struct Consumer {
    client: Client,
    common: Arc<Common>,
    own: Own,
    body: Vec<u8>,
    unpacker: Decompressor<'static>,
}

impl Consumer {
    async fn run(mut self) -> anyhow::Result<Own> {
        let (common, mut next) = (self.common.clone(), 0);
        while common.started.elapsed() < common.limit && !common.goal.is_over.load(Ordering::SeqCst)
        {
            let began = Instant::now();
            let count = if next > 0 { next } else { self.pop(&common).await? };
            if count == 0 {
                if common.goal.is_reached(common.done.load(Ordering::SeqCst)) {
                    break;
                }
                continue;
            }
            if matches!(common.work, Work::AckAndPop) {
                next = self.ack_and_pop(&common, count as usize).await?;
            } else {
                let asked = Instant::now();
                self.client.ack(&self.body, count as usize).await?;
                self.own.ack.push(micros(asked.elapsed()));
            }
            common.done.fetch_add(u64::from(count), Ordering::SeqCst);
            let at = u64::try_from(common.started.elapsed().as_micros()).unwrap_or(u64::MAX);
            common.last_us.fetch_max(at, Ordering::SeqCst);
            if let Work::Paced(each) = common.work {
                tokio::time::sleep_until((began + each).into()).await;
            }
        }
        Ok(self.own)
    }

    /// Pops and checks; leaves the body that acknowledges. Returns how many messages came.
    async fn pop(&mut self, common: &Common) -> anyhow::Result<u32> {
        let Self { client, own, body, unpacker, .. } = self;
        let asked = Instant::now();
        let answer = client.get(&common.path).await?;
        let took = asked.elapsed();
        let framed;
        let messages = match answer.status {
            200 if answer.body.starts_with(FRAMED_MAGIC) => {
                framed = Framed::read(answer.body, unpacker)?;
                own.framed += 1;
                framed.messages()?
            }
            200 => {
                let popped = serde_json::from_slice::<Popped<'_>>(answer.body)
                    .with_context(|| answer.excerpt())?;
                popped.messages
            }
            204 => Vec::new(),
            status => bail!("pop: {status} {}", answer.excerpt()),
        };
        if !messages.is_empty() {
            own.pop.push(micros(took));
            own.receive(&messages, &mut common.check.lock().unwrap());
            ack_body(body, &messages, common.group.as_deref());
        }
        Ok(messages.len() as u32)
    }

    /// Acks `count` messages, and returns the size of the next batch.
    async fn ack_and_pop(&mut self, common: &Common, count: usize) -> anyhow::Result<u32> {
        let Self { client, own, body, .. } = self;
        let asked = Instant::now();
        let answer = client.post(&common.ack_and_pop_path, body).await?;
        own.ack.push(micros(asked.elapsed()));
        let (acks, messages) = wire::with_next(&answer)?;
        ensure!(wire::count(acks, b"\"success\":true") == count, "ack: {}", answer.excerpt());
        own.receive(&messages, &mut common.check.lock().unwrap());
        ack_body(body, &messages, common.group.as_deref());
        Ok(messages.len() as u32)
    }
}

impl Own {
    fn receive(&mut self, messages: &[Message<'_>], check: &mut Sequences) {
        let now = now_us();
        for message in messages {
            let data = message.data;
            check.receive(data.lane, data.seq);
            let age = now.saturating_sub(data.made_us);
            self.e2e.push(u32::try_from(age).unwrap_or(u32::MAX));
        }
    }
}
