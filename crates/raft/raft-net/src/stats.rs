//! Round-trip times and traffic counters per peer.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use parking_lot::Mutex;
use queen_cluster_types::{PeerStats, Traffic};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

use crate::link::Link;

/// Round-trip samples kept per peer. Their minimum estimates the network delay without queueing.
const SAMPLES_MAX: usize = 16;
/// Older samples are ignored, so a peer that is down has no round-trip time.
const SAMPLE_AGE_MAX: Duration = Duration::from_secs(5);

/// The purpose of a connection. The numbers are sent to peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Channel {
    /// Heartbeats, votes, read barriers, pings and digests.
    Control = 0,
    /// Appends.
    Replication = 1,
    /// Requests that a follower passes to the leader.
    Forward = 2,
    /// Snapshot transfers.
    Snapshot = 3,
}

impl Channel {
    const NAMES: [&str; 4] = ["control", "replication", "forward", "snapshot"];

    /// Unknown channels of later versions count as control traffic.
    pub fn from_code(code: u8) -> Self {
        let known = [Self::Replication, Self::Forward, Self::Snapshot];
        known.into_iter().find(|channel| *channel as u8 == code).unwrap_or(Self::Control)
    }
}

/// The measurements of all peers.
#[derive(Default)]
pub struct NetworkStats {
    peers: Mutex<BTreeMap<u64, Arc<PeerCounters>>>,
}

#[derive(Default)]
struct PeerCounters {
    sent: [AtomicU64; 4],
    received: [AtomicU64; 4],
    round_trips: Mutex<VecDeque<(Instant, Duration)>>,
    /// When the peer last reported that entries are arriving.
    replicated_at: Mutex<Option<Instant>>,
}

impl NetworkStats {
    /// Wraps a link so that its bytes are counted for `node`.
    pub fn meter(&self, node: u64, link: Box<dyn Link>) -> (Box<dyn Link>, Arc<Meter>) {
        let channel = AtomicU8::new(Channel::Control as u8);
        let meter = Arc::new(Meter { peer: self.counters(node), channel });
        (Box::new(MeteredLink { link, meter: meter.clone() }), meter)
    }

    /// Adds a round-trip sample.
    pub fn record_round_trip(&self, node: u64, took: Duration) {
        let peer = self.counters(node);
        let mut samples = peer.round_trips.lock();
        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back((Instant::now(), took));
    }

    /// The shortest recent round trip to `node`.
    pub fn round_trip(&self, node: u64) -> Option<Duration> {
        let (peer, now) = (self.counters(node), Instant::now());
        let samples = peer.round_trips.lock();
        samples.iter().filter(|(at, _)| now - *at < SAMPLE_AGE_MAX).map(|(_, took)| *took).min()
    }

    /// When the last round trip to `node` completed.
    pub fn responded_at(&self, node: u64) -> Option<Instant> {
        self.counters(node).round_trips.lock().back().map(|(at, _)| *at)
    }

    /// When `node` last reported that entries are arriving.
    pub fn replicated_at(&self, node: u64) -> Option<Instant> {
        *self.counters(node).replicated_at.lock()
    }

    /// The measurements of one peer.
    pub fn of(&self, node: u64) -> PeerStats {
        let peer = self.counters(node);
        let channels = Channel::NAMES.into_iter().zip(peer.sent.iter().zip(&peer.received));
        let traffic = channels.map(|(channel, (sent, received))| Traffic {
            channel,
            sent_bytes: sent.load(Ordering::Relaxed),
            received_bytes: received.load(Ordering::Relaxed),
        });
        PeerStats { node, round_trip: self.round_trip(node), traffic: traffic.collect() }
    }

    /// The traffic of all peers, including former members, so that the sums never decrease.
    pub fn total(&self) -> Vec<Traffic> {
        let mut total =
            Channel::NAMES.map(|channel| Traffic { channel, sent_bytes: 0, received_bytes: 0 });
        for peer in self.peers.lock().values() {
            for (sum, (sent, received)) in
                total.iter_mut().zip(peer.sent.iter().zip(&peer.received))
            {
                sum.sent_bytes += sent.load(Ordering::Relaxed);
                sum.received_bytes += received.load(Ordering::Relaxed);
            }
        }
        total.into()
    }

    fn counters(&self, node: u64) -> Arc<PeerCounters> {
        self.peers.lock().entry(node).or_default().clone()
    }
}

/// Attributes the bytes of one connection to a peer and a channel.
pub struct Meter {
    peer: Arc<PeerCounters>,
    channel: AtomicU8,
}

impl Meter {
    /// Counts further bytes for `channel`.
    pub fn set_channel(&self, channel: Channel) {
        self.channel.store(channel as u8, Ordering::Relaxed);
    }

    /// Records that the peer is receiving what this connection sends.
    pub(crate) fn record_progress(&self) {
        if self.channel.load(Ordering::Relaxed) == Channel::Replication as u8 {
            *self.peer.replicated_at.lock() = Some(Instant::now());
        }
    }

    fn add(&self, counters: &[AtomicU64], bytes: usize) {
        if let Some(counter) = counters.get(usize::from(self.channel.load(Ordering::Relaxed))) {
            counter.fetch_add(bytes as u64, Ordering::Relaxed);
        }
    }
}

struct MeteredLink {
    link: Box<dyn Link>,
    meter: Arc<Meter>,
}

impl AsyncRead for MeteredLink {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.link).poll_read(cx, buf))?;
        self.meter.add(&self.meter.peer.received, buf.filled().len() - before);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for MeteredLink {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.link).poll_write(cx, bytes))?;
        self.meter.add(&self.meter.peer.sent, written);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.link).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.link).poll_shutdown(cx)
    }
}
