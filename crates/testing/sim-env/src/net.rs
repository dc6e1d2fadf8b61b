//! The network between nodes: streams over pipes that delay, stall, stop and break.
//!
//! What it does to a stream is what happens to one over TCP: bytes arrive late, in order, or not at all; a cut in one
//! direction holds back what goes that way until it is healed; a node that lost its power says nothing to those who are
//! connected with it, until it is back and breaks what it does not know; one that was killed closes its streams.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use queen_raft::{Link, Listen, Network};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;
use tokio::time::{Instant, Sleep, sleep, sleep_until};
use xxhash_rust::xxh3::xxh3_64;

use crate::trace::Trace;

/// Bytes under way in one direction of a stream, at most.
const WINDOW_BYTES: usize = 256 << 10;
/// Bytes that arrive together, at most.
const CHUNK_BYTES: usize = 16 << 10;

/// One life of a node as the others see it: it ends with the node's power, or when the node is killed.
pub type Life = Arc<AtomicBool>;

/// How fast bytes travel.
#[derive(Clone, Copy, Debug)]
pub struct Delays {
    /// Most of them take up to this long, ms.
    pub usual_ms: u64,
    /// One in this many takes longer.
    pub odd_one_in: u64,
    /// Up to this long, ms.
    pub odd_ms: u64,
    /// Fixed one-way latency, added to the above, ms.
    pub latency_ms: u64,
    /// Bandwidth from one node to another, shared by their connections.
    pub bytes_per_ms: u64,
    /// Extra time that a connect takes, ms.
    pub connect_ms: u64,
}

impl Delays {
    /// A fast network without outliers.
    pub const LOCAL: Self = Self {
        usual_ms: 1,
        odd_one_in: 1000,
        odd_ms: 1,
        latency_ms: 0,
        bytes_per_ms: 125_000,
        connect_ms: 0,
    };

    /// A network within a rack, across zones or across regions: up to 200 ms round trip, from 4 Mbit/s to 1 Gbit/s.
    pub fn draw(mut below: impl FnMut(u64) -> u64) -> Self {
        let latency_ms = match below(4) {
            0 => 0,
            1 | 2 => below(25),
            _ => 25 + below(75),
        };
        Self {
            usual_ms: 1 + below(4),
            odd_one_in: 20 + below(200),
            odd_ms: 5 + below(100),
            latency_ms,
            bytes_per_ms: 500 << below(9),
            connect_ms: below(2) * below(200),
        }
    }

    /// The lowest election timeout that suits this network: four round trips, outliers included.
    pub fn election_min(self) -> Duration {
        Duration::from_millis(4 * (2 * self.latency_ms + self.odd_ms)).min(Duration::from_secs(1))
    }
}

/// The network. Clones are handles of one.
#[derive(Clone)]
pub struct Net(Arc<Mutex<Inner>>);

/// Who listens, and where links to it go.
type Listener = (u64, Life, mpsc::UnboundedSender<Box<dyn Link>>);

struct Inner {
    below: Box<dyn FnMut(u64) -> u64 + Send>,
    delays: Delays,
    trace: Trace,
    listeners: BTreeMap<String, Listener>,
    /// From whom to whom nothing passes.
    cuts: BTreeSet<(u64, u64)>,
    /// From whom to whom everything takes this much longer.
    slow: BTreeMap<(u64, u64), Duration>,
    /// The nodes that receive at a lower bandwidth, in bytes per ms.
    throttles: BTreeMap<u64, u64>,
    /// From whom to whom connects are refused.
    rejects: BTreeSet<(u64, u64)>,
    /// From whom to whom connections carry nothing, in either direction. Those that the other node opened still work.
    firewalls: BTreeSet<(u64, u64)>,
    /// For each direction: when it has transmitted all that is queued, and the bytes sent so far.
    wires: BTreeMap<(u64, u64), (Instant, u64)>,
    pipes: Vec<Weak<Pipe>>,
    numbers: u64,
    writes: u64,
}

impl Net {
    /// Nobody listens yet.
    pub fn new(
        below: impl FnMut(u64) -> u64 + Send + 'static,
        delays: Delays,
        trace: Trace,
    ) -> Self {
        Self(Arc::new(Mutex::new(Inner {
            below: Box::new(below),
            delays,
            trace,
            listeners: BTreeMap::new(),
            cuts: BTreeSet::new(),
            slow: BTreeMap::new(),
            throttles: BTreeMap::new(),
            rejects: BTreeSet::new(),
            firewalls: BTreeSet::new(),
            wires: BTreeMap::new(),
            pipes: Vec::new(),
            numbers: 0,
            writes: 0,
        })))
    }

    /// The network as one life of a node sees it.
    pub fn of(&self, node: u64, life: Life) -> NodeNet {
        NodeNet { net: self.clone(), node, life }
    }

    /// Lets nothing pass from one node to the other.
    pub fn cut(&self, from: u64, to: u64) {
        self.0.lock().cuts.insert((from, to));
    }

    /// Resets all connections between two nodes and refuses new ones in one direction, as a firewall or a proxy can. To
    /// `from`, the other node looks like a process that has ended.
    pub fn reject(&self, from: u64, to: u64) {
        let inner = &mut *self.0.lock();
        inner.rejects.insert((from, to));
        for pipe in inner.pipes.iter().filter_map(Weak::upgrade) {
            if [(from, to), (to, from)].contains(&(pipe.from.0, pipe.to.0)) {
                pipe.state.lock().break_off();
            }
        }
    }

    /// Silently drops the packets of every connection that `from` opens to `to`, as a firewall rule for one port does.
    pub fn firewall(&self, from: u64, to: u64) {
        self.0.lock().firewalls.insert((from, to));
    }

    /// Connections opened so far.
    pub fn connections(&self) -> u64 {
        self.0.lock().numbers
    }

    /// Writes to all connections so far. A small message takes one.
    pub fn writes(&self) -> u64 {
        self.0.lock().writes
    }

    /// Bytes sent from one node to the other so far.
    pub fn sent_bytes(&self, from: u64, to: u64) -> u64 {
        self.0.lock().wires.get(&(from, to)).map_or(0, |(_, bytes)| *bytes)
    }

    /// Makes everything from one node to the other take longer.
    pub fn slow(&self, from: u64, to: u64, by: Duration) {
        self.0.lock().slow.insert((from, to), by);
    }

    /// Limits the bandwidth from each other node to this one, or lifts the limit.
    pub fn throttle(&self, to: u64, bytes_per_ms: Option<u64>) {
        let inner = &mut *self.0.lock();
        let usual = inner.delays.bytes_per_ms;
        inner.throttles.insert(to, bytes_per_ms.map_or(usual, |limit| limit.min(usual).max(1)));
    }

    /// Takes all cuts and slowness away, or those of one direction; what was held back comes a little later.
    pub fn heal(&self, which: impl Fn(u64, u64) -> bool) {
        let inner = &mut *self.0.lock();
        inner.slow.retain(|(from, to), _| !which(*from, *to));
        inner.rejects.retain(|(from, to)| !which(*from, *to));
        let healed: Vec<(u64, u64)> =
            inner.cuts.iter().copied().filter(|(from, to)| which(*from, *to)).collect();
        for way in &healed {
            inner.cuts.remove(way);
        }
        let opened: Vec<_> =
            inner.firewalls.extract_if(.., |(from, to)| which(*from, *to)).collect();
        for pipe in inner.pipes.iter().filter_map(Weak::upgrade) {
            if healed.contains(&(pipe.from.0, pipe.to.0)) || opened.contains(&pipe.dialed) {
                // Whoever sends again waits longer each time.
                let again = Duration::from_millis((inner.below)(200));
                pipe.state.lock().open(Instant::now() + again);
            }
        }
    }

    /// Whether bytes pass from one node to the other.
    pub fn passes(&self, from: u64, to: u64) -> bool {
        !self.0.lock().cuts.contains(&(from, to))
    }

    /// Whether the connections that `dialed.0` opens to `dialed.1` are dropped.
    fn is_firewalled(&self, dialed: (u64, u64)) -> bool {
        self.0.lock().firewalls.contains(&dialed)
    }

    /// A node is back: streams of its earlier lives break.
    pub fn reset(&self, node: u64) {
        let inner = &mut *self.0.lock();
        inner.pipes.retain(|pipe| pipe.strong_count() > 0);
        for pipe in inner.pipes.iter().filter_map(Weak::upgrade) {
            let is_past = |(of, life): &(u64, Life)| *of == node && !life.load(Ordering::SeqCst);
            if is_past(&pipe.from) || is_past(&pipe.to) {
                pipe.state.lock().break_off();
            }
        }
    }

    fn delay(&self, from: u64, to: u64) -> Duration {
        self.0.lock().delay(from, to)
    }
}

impl Inner {
    /// Queues bytes on the wire from one node to another; when the last of them has left. Like a router with fair queueing,
    /// it lets a single packet pass a bulk transfer of another connection.
    fn transmit(&mut self, way: (u64, u64), bytes: u64) -> Instant {
        let now = Instant::now();
        let bytes_per_ms = self.throttles.get(&way.1).unwrap_or(&self.delays.bytes_per_ms);
        let takes = Duration::from_micros(bytes * 1000 / bytes_per_ms);
        let (free_at, sent) = self.wires.entry(way).or_insert((now, 0));
        *free_at = now.max(*free_at) + takes;
        *sent += bytes;
        self.writes += 1;
        if bytes <= 1500 { now + takes } else { *free_at }
    }

    fn delay(&mut self, from: u64, to: u64) -> Duration {
        let Delays { usual_ms, odd_one_in, odd_ms, latency_ms, .. } = self.delays;
        let mut ms = 1 + latency_ms + (self.below)(usual_ms);
        if (self.below)(odd_one_in) == 0 {
            ms += (self.below)(odd_ms);
        }
        let slow = self.slow.get(&(from, to)).copied().unwrap_or_default();
        Duration::from_millis(ms) + slow
    }
}

/// The network as one life of a node sees it.
pub struct NodeNet {
    net: Net,
    node: u64,
    life: Life,
}

impl Network for NodeNet {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Link>>> {
        Box::pin(async move {
            let target = address_node(address)?;
            let there_and_back =
                self.net.delay(self.node, target) + self.net.delay(target, self.node);
            let connect = Duration::from_millis(self.net.0.lock().delays.connect_ms);
            sleep(there_and_back + connect).await;
            let passes = self.net.passes(self.node, target) && self.net.passes(target, self.node);
            if !passes || self.net.is_firewalled((self.node, target)) {
                std::future::pending::<()>().await;
            }
            let inner = &mut *self.net.0.lock();
            let is_rejected = inner.rejects.contains(&(self.node, target));
            let found = inner.listeners.get(address).filter(|_| !is_rejected).cloned();
            let Some((node, life, to)) = found.filter(|(_, life, _)| life.load(Ordering::SeqCst))
            else {
                return Err(io::ErrorKind::ConnectionRefused.into());
            };
            inner.numbers += 1;
            let number = inner.numbers;
            inner.trace.note(format_args!("net {}>{node} #{number} connects", self.node));
            let mut pipe = |from: (u64, Life), to: (u64, Life)| {
                let pipe = Arc::new(Pipe {
                    net: self.net.clone(),
                    number,
                    dialed: (self.node, node),
                    from,
                    to,
                    state: Mutex::default(),
                });
                inner.pipes.push(Arc::downgrade(&pipe));
                pipe
            };
            let (here, there) = ((self.node, self.life.clone()), (node, life));
            let (out, back) = (pipe(here.clone(), there.clone()), pipe(there, here));
            let far = SimLink { reads: out.clone(), writes: back.clone(), due: None };
            let near: Box<dyn Link> = Box::new(SimLink { reads: back, writes: out, due: None });
            to.send(Box::new(far)).map_err(|_| io::ErrorKind::ConnectionRefused)?;
            Ok(near)
        })
    }

    fn listen(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listen>>> {
        Box::pin(async move {
            let (sender, waiting) = mpsc::unbounded_channel();
            let listener = (self.node, self.life.clone(), sender);
            self.net.0.lock().listeners.insert(address.to_string(), listener);
            let waiting: Box<dyn Listen> = Box::new(Waiting(waiting));
            Ok(waiting)
        })
    }
}

/// Where a node listens.
pub fn address_of(node: u64) -> SocketAddr {
    let port = u16::try_from(node).unwrap_or(u16::MAX);
    SocketAddr::from(([10, 0, 0, 1], port))
}

fn address_node(address: &str) -> io::Result<u64> {
    let parsed: SocketAddr = address.parse().map_err(io::Error::other)?;
    Ok(parsed.port().into())
}

struct Waiting(mpsc::UnboundedReceiver<Box<dyn Link>>);

impl Listen for Waiting {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Box<dyn Link>>> {
        Box::pin(async move {
            match self.0.recv().await {
                Some(link) => Ok(link),
                None => std::future::pending().await,
            }
        })
    }
}

/// One direction of a stream.
struct Pipe {
    net: Net,
    number: u64,
    /// The node that opened the connection, and the one that accepted it.
    dialed: (u64, u64),
    from: (u64, Life),
    to: (u64, Life),
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Bytes under way, and when they are there.
    chunks: VecDeque<(Instant, Vec<u8>)>,
    bytes: usize,
    /// When the last of them is there.
    last_at: Option<Instant>,
    /// Nothing arrives before that.
    not_before: Option<Instant>,
    /// Whether the writer has ended.
    is_closed: bool,
    is_broken: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl State {
    fn wake(&mut self) {
        for waker in [self.reader.take(), self.writer.take()].into_iter().flatten() {
            waker.wake();
        }
    }

    fn break_off(&mut self) {
        self.is_broken = true;
        self.wake();
    }

    fn open(&mut self, at: Instant) {
        self.not_before = Some(at);
        self.wake();
    }
}

/// One end of a stream.
struct SimLink {
    reads: Arc<Pipe>,
    writes: Arc<Pipe>,
    /// Wakes the reader when bytes are there.
    due: Option<Pin<Box<Sleep>>>,
}

impl AsyncRead for SimLink {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let pipe = self.reads.clone();
        let passes =
            pipe.net.passes(pipe.from.0, pipe.to.0) && !pipe.net.is_firewalled(pipe.dialed);
        let mut state = pipe.state.lock();
        if state.is_broken {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        let head = state.chunks.front().map(|(at, _)| *at);
        if head.is_none() && state.is_closed {
            return Poll::Ready(Ok(()));
        }
        state.reader = Some(cx.waker().clone());
        let Some(at) = head.filter(|_| passes) else { return Poll::Pending };
        let at = state.not_before.map_or(at, |least| least.max(at));
        if at > Instant::now() {
            let mut due = Box::pin(sleep_until(at));
            let is_due = due.as_mut().poll(cx).is_ready();
            self.due = Some(due);
            if !is_due {
                return Poll::Pending;
            }
        }
        if let Some((_, chunk)) = state.chunks.front_mut() {
            let count = buf.remaining().min(chunk.len());
            let rest = chunk.split_off(count);
            buf.put_slice(chunk);
            *chunk = rest;
            state.bytes -= count;
            if state.chunks.front().is_some_and(|(_, rest)| rest.is_empty()) {
                state.chunks.pop_front();
            }
        }
        if let Some(writer) = state.writer.take() {
            writer.wake();
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for SimLink {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let pipe = &self.writes;
        if !pipe.from.1.load(Ordering::SeqCst) {
            // Without power nothing leaves; the task ends in a moment.
            return Poll::Pending;
        }
        let delay = pipe.net.delay(pipe.from.0, pipe.to.0);
        let mut state = pipe.state.lock();
        if state.is_broken {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        if state.bytes >= WINDOW_BYTES {
            state.writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let count = bytes.len().min(CHUNK_BYTES);
        let bytes = bytes.get(..count).unwrap_or_default();
        let at = pipe.net.0.lock().transmit((pipe.from.0, pipe.to.0), count as u64) + delay;
        let at = state.last_at.map_or(at, |last| last.max(at));
        state.last_at = Some(at);
        state.bytes += count;
        state.chunks.push_back((at, bytes.to_vec()));
        if let Some(reader) = state.reader.take() {
            reader.wake();
        }
        drop(state);
        let trace = pipe.net.0.lock().trace.clone();
        trace.note(format_args!(
            "net {}>{} #{} {count} bytes {:016x} in {} ms",
            pipe.from.0,
            pipe.to.0,
            pipe.number,
            xxh3_64(bytes),
            delay.as_millis()
        ));
        Poll::Ready(Ok(count))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.writes.state.lock();
        state.is_closed = true;
        state.wake();
        Poll::Ready(Ok(()))
    }
}

impl Drop for SimLink {
    fn drop(&mut self) {
        if !self.writes.from.1.load(Ordering::SeqCst) {
            // Nobody is left to say that the stream ends.
            return;
        }
        for pipe in [&self.writes, &self.reads] {
            let mut state = pipe.state.lock();
            state.is_closed = true;
            state.is_broken |= Arc::ptr_eq(pipe, &self.reads);
            state.wake();
        }
    }
}
