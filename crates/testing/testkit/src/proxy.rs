//! A loopback TCP proxy that adds delay, limits bandwidth, counts bytes and breaks connections.
//!
//! Each direction of a connection has a reader thread, which stamps every chunk with its delivery time, and a writer thread,
//! which waits for that time. Chunks are therefore in flight together, as on a real link. Threads are used because tokio's
//! timers round up to a millisecond, which would double a round trip of 2 ms.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::{Duration, Instant};

use crate::relay::lock;
use crate::server::{ANY_PORT, Listener};
use crate::wait::pause_until;

/// Connections share the bandwidth in turns of this size: 1.3 ms at 100 Mbit/s.
const CHUNK_BYTES: usize = 16 << 10;
/// Chunks in flight in one direction of a connection, at most 16 MiB. Beyond that the sender blocks.
const CHUNKS_MAX: usize = 1024;
/// How far ahead a reader reserves the link, so that a late wake-up does not leave it idle.
const READ_AHEAD: Duration = Duration::from_millis(5);

#[derive(Clone, Debug, Default)]
pub enum Mode {
    #[default]
    Pass,
    /// Closes a connection as soon as it carries data.
    Close,
    /// Discards all data, like a firewall that drops packets.
    Drop,
    /// Discards the responses on a connection once a request contained this text.
    DropResponsesTo(String),
}

/// The proxy in front of one node. Dropping it closes its ports; open connections last until either side closes them.
#[derive(Default)]
pub struct Proxy {
    shared: Arc<Shared>,
    listeners: Vec<Listener>,
}

#[derive(Default)]
struct Shared {
    round_trip: Duration,
    connect: Duration,
    mbit_s: Option<f64>,
    inbound: Direction,
    outbound: Direction,
    mode: Mutex<Mode>,
    clients: Mutex<Vec<Weak<TcpStream>>>,
}

/// One direction of the link, shared by all connections.
#[derive(Default)]
struct Direction {
    busy_until: Mutex<Option<Instant>>,
    bytes: AtomicU64,
}

/// Bytes in flight. The end of the stream is delayed as an empty chunk.
struct Chunk {
    due: Instant,
    bytes: Vec<u8>,
}

impl Proxy {
    /// A new connection waits for `connect`. The bandwidth applies to each direction.
    pub fn slow(round_trip: Duration, connect: Duration, mbit_s: Option<f64>) -> Self {
        let shared = Shared { round_trip, connect, mbit_s, ..Shared::default() };
        Self { shared: Arc::new(shared), listeners: Vec::new() }
    }

    /// Opens a port that leads to `target`, and returns its address.
    pub fn listen(&mut self, target: SocketAddr) -> io::Result<SocketAddr> {
        self.listen_at(ANY_PORT, target)
    }

    pub fn listen_at(&mut self, address: SocketAddr, target: SocketAddr) -> io::Result<SocketAddr> {
        let shared = self.shared.clone();
        let listener = Listener::start(address, move |it| shared.relay(&Arc::new(it), target))?;
        let address = listener.address;
        self.listeners.push(listener);
        Ok(address)
    }

    pub fn set(&self, mode: Mode) {
        *lock(&self.shared.mode) = mode;
    }

    /// Closes the connections that are open now, as a restart of the node would.
    pub fn cut(&self) {
        for client in lock(&self.shared.clients).drain(..).filter_map(|it| it.upgrade()) {
            drop(client.shutdown(Shutdown::Both));
        }
    }

    /// Bytes sent to the node so far, including those of closed connections.
    pub fn inbound_bytes(&self) -> u64 {
        self.shared.inbound.bytes.load(Ordering::Relaxed)
    }
}

impl Shared {
    fn relay(&self, client: &Arc<TcpStream>, target: SocketAddr) -> io::Result<()> {
        lock(&self.clients).push(Arc::downgrade(client));
        pause_until(Instant::now() + self.connect);
        let server = &TcpStream::connect(target)?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let is_mute = &AtomicBool::new(false);
        thread::scope(|scope| {
            for (from, to, is_request) in [(&**client, server, true), (server, client, false)] {
                let (sender, receiver) = sync_channel(CHUNKS_MAX);
                scope.spawn(move || self.read(from, is_request, is_mute, &sender));
                scope.spawn(move || {
                    if deliver(receiver, to).is_err() {
                        // Wakes the reader. This fails only if its socket is closed already.
                        drop(from.shutdown(Shutdown::Read));
                    }
                });
            }
        });
        Ok(())
    }

    /// `is_mute` says whether the responses of this connection are discarded.
    fn read(
        &self,
        mut from: &TcpStream,
        is_request: bool,
        is_mute: &AtomicBool,
        chunks: &SyncSender<Chunk>,
    ) {
        let direction = if is_request { &self.inbound } else { &self.outbound };
        let mut has_gap = false;
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            let count = match from.read(&mut buffer) {
                Ok(count) => count,
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                // A reset reaches the other side as a close.
                Err(_) => 0,
            };
            let bytes = buffer.split_at(count).0;
            match &*lock(&self.mode) {
                Mode::Close => return drop(from.shutdown(Shutdown::Both)),
                Mode::Drop => has_gap = true,
                Mode::DropResponsesTo(text) if is_request => {
                    let is_match = bytes.windows(text.len()).any(|it| it == text.as_bytes());
                    is_mute.fetch_or(is_match, Ordering::SeqCst);
                }
                Mode::Pass | Mode::DropResponsesTo(_) => {}
            }
            if count > 0 && (has_gap || !is_request && is_mute.load(Ordering::SeqCst)) {
                continue;
            }
            let sent = direction.reserve(self.mbit_s, count, Instant::now());
            let chunk = Chunk { due: sent + self.round_trip / 2, bytes: bytes.to_vec() };
            if chunks.send(chunk).is_err() || count == 0 {
                return;
            }
            pause_until(sent.checked_sub(READ_AHEAD).unwrap_or(sent));
        }
    }
}

impl Direction {
    /// Reserves the link for `bytes` and returns the time at which the last of them leaves.
    #[expect(clippy::cast_precision_loss, reason = "a chunk is small")]
    fn reserve(&self, mbit_s: Option<f64>, bytes: usize, now: Instant) -> Instant {
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        let Some(mbit_s) = mbit_s else { return now };
        let mut busy_until = lock(&self.busy_until);
        let start = now.max(busy_until.unwrap_or(now));
        *busy_until.insert(start + Duration::from_secs_f64(bytes as f64 * 8e-6 / mbit_s))
    }
}

fn deliver(chunks: Receiver<Chunk>, mut to: &TcpStream) -> io::Result<()> {
    for chunk in chunks {
        pause_until(chunk.due);
        to.write_all(&chunk.bytes)?;
    }
    to.shutdown(Shutdown::Write)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_arrive_in_order_and_never_early() {
        let server = std::net::TcpListener::bind(ANY_PORT).unwrap();
        let [round_trip, connect] = [20, 30].map(Duration::from_millis);
        let mut proxy = Proxy::slow(round_trip, connect, Some(80.0));
        let address = proxy.listen(server.local_addr().unwrap()).unwrap();
        let echo = thread::spawn(move || {
            let (mut stream, mut request) = (server.accept().unwrap().0, Vec::new());
            stream.read_to_end(&mut request).unwrap();
            stream.write_all(&request).unwrap();
        });
        let request: Vec<u8> = (0..251).cycle().take(200_000).collect();
        let (started, mut response) = (Instant::now(), Vec::new());
        let mut client = TcpStream::connect(address).unwrap();
        client.write_all(&request).unwrap();
        client.shutdown(Shutdown::Write).unwrap();
        client.read_to_end(&mut response).unwrap();
        // The connect, the round trip, and 20 ms of transmission in each direction.
        assert!(started.elapsed() >= Duration::from_millis(30 + 20 + 2 * 20));
        assert!(response == request);
        assert_eq!(proxy.inbound_bytes(), 200_000);
        echo.join().unwrap();
    }

    #[test]
    fn chunks_queue_for_the_link_and_idle_time_is_not_saved_up() {
        let direction = Direction::default();
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        assert_eq!(direction.reserve(Some(8.0), 1000, at(0)), at(1));
        assert_eq!(direction.reserve(Some(8.0), 2000, at(0)), at(3));
        assert_eq!(direction.reserve(Some(8.0), 1000, at(50)), at(51));
    }
}
