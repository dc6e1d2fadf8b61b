//! A loopback TCP proxy that adds delay, limits bandwidth and counts bytes.
//!
//! Each direction of a connection has a reader thread, which stamps every chunk with its delivery time, and a writer thread,
//! which waits for that time. Chunks are therefore in flight together, as on a real link. Threads are used because tokio's
//! timers round up to a millisecond, which would double a round trip of 2 ms.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::measure::Line;

/// Connections share the bandwidth in turns of this size: 1.3 ms at 100 Mbit/s.
const CHUNK_BYTES: usize = 16 << 10;
/// Chunks in flight in one direction of a connection, at most 16 MiB. Beyond that the sender blocks.
const CHUNKS_MAX: usize = 1024;
/// How far ahead a reader reserves the link, so that a late wake-up does not leave it idle.
const READ_AHEAD: Duration = Duration::from_millis(5);

/// The properties of a link.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Link {
    pub(crate) round_trip: Duration,
    /// In each direction; `None` is unlimited.
    pub(crate) mbit_s: Option<f64>,
    /// Time before a new connection carries data; `None` is one round trip, like a TCP handshake.
    pub(crate) connect: Option<Duration>,
}

impl Link {
    pub(crate) fn with_round_trip_ms(millis: u64) -> Self {
        Self { round_trip: Duration::from_millis(millis), ..Self::default() }
    }

    pub(crate) fn round_trip_ms(&self) -> f64 {
        self.round_trip.as_micros() as f64 / 1e3
    }

    /// Adds the properties to a line of results.
    pub(crate) fn report(&self, line: &mut Line) {
        line.number("rtt_ms", self.round_trip_ms());
        line.number("connect_ms", self.connect_delay().as_secs_f64() * 1e3);
        line.add("bandwidth_mbit", self.mbit_s);
    }

    fn connect_delay(&self) -> Duration {
        self.connect.unwrap_or(self.round_trip)
    }
}

/// The proxy in front of one node. Dropping it closes its ports; open connections last until either side closes them.
pub(crate) struct Proxy {
    shared: Arc<Shared>,
    listeners: Vec<(u16, JoinHandle<()>)>,
}

struct Shared {
    link: Link,
    inbound: Direction,
    outbound: Direction,
    is_closed: AtomicBool,
}

/// One direction of the link, shared by all connections.
struct Direction {
    busy_until: Mutex<Instant>,
    bytes: AtomicU64,
}

/// Bytes in flight. An empty chunk is the end of the stream.
struct Chunk {
    due: Instant,
    bytes: Vec<u8>,
}

impl Proxy {
    pub(crate) fn new(link: Link) -> Self {
        let (inbound, outbound) = (Direction::new(), Direction::new());
        let shared = Shared { link, inbound, outbound, is_closed: AtomicBool::new(false) };
        Self { shared: Arc::new(shared), listeners: Vec::new() }
    }

    /// Opens a loopback port that leads to the loopback port `target`, and returns its number.
    pub(crate) fn listen(&mut self, target: u16) -> io::Result<u16> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let (port, shared) = (listener.local_addr()?.port(), self.shared.clone());
        let accepting = thread::spawn(move || {
            for client in listener.incoming() {
                if shared.is_closed.load(Ordering::SeqCst) {
                    return;
                }
                let shared = shared.clone();
                // The client learns of any failure from its closed connection.
                thread::spawn(move || shared.relay(&client?, target));
            }
        });
        self.listeners.push((port, accepting));
        Ok(port)
    }

    /// Bytes sent to the node so far, including those of closed connections.
    pub(crate) fn inbound_bytes(&self) -> u64 {
        self.shared.inbound.bytes.load(Ordering::Relaxed)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.is_closed.store(true, Ordering::SeqCst);
        for (port, accepting) in self.listeners.drain(..) {
            // A connection wakes the thread. If it is refused, the thread has already ended.
            if TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok() {
                accepting.join().unwrap();
            }
        }
    }
}

impl Shared {
    fn relay(&self, client: &TcpStream, target: u16) -> io::Result<()> {
        wait_until(Instant::now() + self.link.connect_delay());
        let server = &TcpStream::connect((Ipv4Addr::LOCALHOST, target))?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        thread::scope(|scope| {
            for (from, to, direction) in
                [(client, server, &self.inbound), (server, client, &self.outbound)]
            {
                let (sender, receiver) = sync_channel(CHUNKS_MAX);
                scope.spawn(move || direction.read(&self.link, from, &sender));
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
}

impl Direction {
    fn new() -> Self {
        Self { busy_until: Mutex::new(Instant::now()), bytes: AtomicU64::new(0) }
    }

    fn read(&self, link: &Link, mut from: &TcpStream, chunks: &SyncSender<Chunk>) {
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            let count = match from.read(&mut buffer) {
                Ok(count) => count,
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                // A reset reaches the other side as a close.
                Err(_) => 0,
            };
            let sent = self.reserve(link, count, Instant::now());
            let chunk = Chunk { due: sent + link.round_trip / 2, bytes: buffer[..count].to_vec() };
            if chunks.send(chunk).is_err() || count == 0 {
                return;
            }
            wait_until(sent.checked_sub(READ_AHEAD).unwrap_or(sent));
        }
    }

    /// Reserves the link for `bytes` and returns the time at which the last of them leaves.
    fn reserve(&self, link: &Link, bytes: usize, now: Instant) -> Instant {
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        let Some(mbit_s) = link.mbit_s else { return now };
        let mut busy_until = self.busy_until.lock().unwrap();
        *busy_until = now.max(*busy_until) + Duration::from_secs_f64(bytes as f64 * 8e-6 / mbit_s);
        *busy_until
    }
}

fn deliver(chunks: Receiver<Chunk>, mut to: &TcpStream) -> io::Result<()> {
    for chunk in chunks {
        wait_until(chunk.due);
        to.write_all(&chunk.bytes)?;
    }
    to.shutdown(Shutdown::Write)
}

fn wait_until(due: Instant) {
    while let Some(left) = due.checked_duration_since(Instant::now()) {
        thread::park_timeout(left);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_arrive_in_order_and_never_early() {
        let server = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let connect = Some(Duration::from_millis(30));
        let link = Link { mbit_s: Some(80.0), connect, ..Link::with_round_trip_ms(20) };
        let mut proxy = Proxy::new(link);
        let port = proxy.listen(server.local_addr().unwrap().port()).unwrap();
        let echo = thread::spawn(move || {
            let (mut stream, mut request) = (server.accept().unwrap().0, Vec::new());
            stream.read_to_end(&mut request).unwrap();
            stream.write_all(&request).unwrap();
        });
        let request: Vec<u8> = (0..251).cycle().take(200_000).collect();
        let (started, mut response) = (Instant::now(), Vec::new());
        let mut client = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).unwrap();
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
        let (link, direction) = (Link { mbit_s: Some(8.0), ..Link::default() }, Direction::new());
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        assert_eq!(direction.reserve(&link, 1000, at(0)), at(1));
        assert_eq!(direction.reserve(&link, 2000, at(0)), at(3));
        assert_eq!(direction.reserve(&link, 1000, at(50)), at(51));
    }
}
