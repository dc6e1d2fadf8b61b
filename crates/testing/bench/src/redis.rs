//! The same loads on Redis streams: `XADD`, `XREADGROUP` and `XACK`, with an fsync before every response.
//!
//! All messages go to one stream, which is the fastest arrangement for Redis. It keeps no order between consumers.

pub(crate) mod wide;

use std::io::Write;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use redis_protocol::resp2::decode::decode_range;
use redis_protocol::resp2::types::RangeFrame;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use crate::measure::{Line, Window};
use crate::node::{Node, Program};
use crate::wire::{Data, Item, PAYLOAD_BYTES, Pad};

const START_LIMIT: Duration = Duration::from_secs(30);
const DRAIN_LIMIT: Duration = Duration::from_mins(2);
const GROUP: &[u8] = b"g";

/// A load: so many producers, and as many consumers if it is consumed.
#[derive(Clone)]
pub(crate) struct StreamLoad {
    pub(crate) connections: u32,
    pub(crate) batch: u32,
    pub(crate) is_consumed: bool,
    /// Replaces the producers by so many tasks that push one message per call over one pipelined connection.
    pub(crate) tasks: Option<u32>,
    pub(crate) pad: Arc<Pad>,
}

impl StreamLoad {
    /// Starts a server in `scratch`, warms it up, and measures for `time`.
    pub(crate) async fn measure(
        &self,
        (binary, scratch): (&Path, &Path),
        (warm_up, time): (Duration, Duration),
    ) -> anyhow::Result<Line> {
        let node = start(binary, scratch).await?;
        self.produce(node.port, b"warm", warm_up).await?;
        let mut admin = Connection::open(node.port).await?;
        admin.queue(&[b"XGROUP", b"CREATE", b"work", GROUP, b"0", b"MKSTREAM"]);
        admin.exchange().await?;
        let window = Window::open(&node).await?;
        let (started, total) = (Instant::now(), Arc::new(AtomicU64::new(u64::MAX)));
        let producing = async {
            let pushed = self.produce(node.port, b"work", time).await;
            total.store(*pushed.as_ref().unwrap_or(&0), Ordering::SeqCst);
            anyhow::Ok((pushed?, Instant::now()))
        };
        let (produced, consumed) = tokio::join!(producing, self.consume(node.port, &total));
        let ((pushed, pushed_at), acked_at) = (produced?, consumed?);
        let rate = |end: Instant| (pushed as f64 / (end - started).as_secs_f64()).round();
        let mut line = Line::default();
        line.number("push_msg_s", rate(pushed_at));
        if let Some(acked_at) = acked_at {
            line.number("msg_s", rate(acked_at));
        }
        window.close(&node, pushed, pushed / u64::from(self.batch), &mut line).await?;
        Ok(line)
    }

    /// Returns the number of confirmed messages.
    async fn produce(&self, port: u16, key: &'static [u8], time: Duration) -> anyhow::Result<u64> {
        let (mut producers, until) = (JoinSet::new(), Instant::now() + time);
        if let Some(tasks) = self.tasks {
            let (calls, called) = mpsc::unbounded_channel();
            for lane in 0..tasks {
                producers.spawn(push_each(calls.clone(), lane, self.pad.clone(), until));
            }
            drop(calls);
            Connection::open(port).await?.multiplex(key, called).await?;
            return producers.join_all().await.into_iter().sum();
        }
        for lane in 0..self.connections {
            let (mut connection, load) = (Connection::open(port).await?, self.clone());
            producers.spawn(async move {
                let (mut seq, mut payload) = (0, Vec::new());
                while Instant::now() < until {
                    for _ in 0..load.batch {
                        payload.clear();
                        load.pad.payload(&mut payload, Item { lane, seq });
                        connection.queue(&[b"XADD", key, b"*", b"d", &payload]);
                        seq += 1;
                    }
                    connection.exchange().await?;
                }
                anyhow::Ok(seq)
            });
        }
        producers.join_all().await.into_iter().sum()
    }

    /// Consumes `total` messages, and returns the time of the last ack.
    async fn consume(&self, port: u16, total: &Arc<AtomicU64>) -> anyhow::Result<Option<Instant>> {
        let (mut consumers, acked) = (JoinSet::new(), Arc::new(AtomicU64::new(0)));
        let until = Instant::now() + DRAIN_LIMIT;
        for number in (0..self.connections).filter(|_| self.is_consumed) {
            let mut connection = Connection::open(port).await?;
            let (total, acked) = (total.clone(), acked.clone());
            let (name, count) = (number.to_string(), self.batch.to_string());
            consumers.spawn(async move {
                let mut last = None;
                while acked.load(Ordering::SeqCst) < total.load(Ordering::SeqCst) {
                    ensure!(Instant::now() < until, "Redis did not deliver every message");
                    let messages = connection.read_and_ack(&name, &count).await?;
                    acked.fetch_add(messages, Ordering::SeqCst);
                    last = (messages > 0).then(Instant::now).or(last);
                }
                Ok(last)
            });
        }
        let mut ends = consumers.join_all().await.into_iter();
        ends.try_fold(None, |latest, end| Ok(end?.max(latest)))
    }
}

/// A payload, and where to report that it is stored.
type Call = (Vec<u8>, oneshot::Sender<()>);

async fn push_each(
    calls: mpsc::UnboundedSender<Call>,
    lane: u32,
    pad: Arc<Pad>,
    until: Instant,
) -> anyhow::Result<u64> {
    let mut seq = 0;
    while Instant::now() < until {
        let (mut payload, (reply, stored)) =
            (Vec::with_capacity(PAYLOAD_BYTES), oneshot::channel());
        pad.payload(&mut payload, Item { lane, seq });
        calls.send((payload, reply))?;
        stored.await?;
        seq += 1;
    }
    Ok(seq)
}

async fn start(binary: &Path, scratch: &Path) -> anyhow::Result<Node> {
    let mut node = Node::launch(&Program::Redis { binary }, scratch)?;
    let until = Instant::now() + START_LIMIT;
    loop {
        node.check_running()?;
        let ping = async {
            let mut connection = Connection::open(node.port).await?;
            connection.queue(&[b"PING"]);
            connection.exchange().await
        };
        match ping.await {
            Ok(_) => return Ok(node),
            Err(error) if Instant::now() > until => bail!("Redis does not respond: {error}"),
            Err(_) => tokio::time::sleep(Duration::from_millis(5)).await,
        }
    }
}

/// A connection with one pipeline of commands in flight. It is as thin as the HTTP client, because the driver shares the CPUs.
struct Connection {
    stream: TcpStream,
    out: Vec<u8>,
    queued: usize,
    input: Vec<u8>,
}

impl Connection {
    async fn open(port: u16) -> anyhow::Result<Self> {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
        stream.set_nodelay(true)?;
        Ok(Self { stream, out: Vec::new(), queued: 0, input: Vec::new() })
    }

    fn queue(&mut self, words: &[&[u8]]) {
        encode(&mut self.out, words);
        self.queued += 1;
    }

    /// Sends the queued commands and returns the last reply, whose ranges refer to `self.input` if it is the only one.
    async fn exchange(&mut self) -> anyhow::Result<RangeFrame> {
        self.stream.write_all(&self.out).await?;
        self.out.clear();
        self.input.clear();
        let (mut parsed, mut last) = (0, RangeFrame::Null);
        while self.queued > 0 {
            let rest = &self.input[parsed..];
            let Some((frame, len)) = decode_range(rest)? else {
                self.input.reserve(64 << 10);
                ensure!(self.stream.read_buf(&mut self.input).await? > 0, "Redis disconnected");
                continue;
            };
            if let RangeFrame::Error((from, to)) = frame {
                bail!("Redis: {}", String::from_utf8_lossy(&rest[from..to]));
            }
            (parsed, last, self.queued) = (parsed + len, frame, self.queued - 1);
        }
        Ok(last)
    }

    /// Sends the calls that wait as one pipeline, until all callers have ended.
    async fn multiplex(
        &mut self,
        key: &[u8],
        mut called: mpsc::UnboundedReceiver<Call>,
    ) -> anyhow::Result<()> {
        let mut calls = Vec::new();
        while called.recv_many(&mut calls, usize::MAX).await > 0 {
            for (payload, _) in &calls {
                self.queue(&[b"XADD", key, b"*", b"d", payload]);
            }
            self.exchange().await?;
            for (_, reply) in calls.drain(..) {
                ensure!(reply.send(()).is_ok(), "a task has ended");
            }
        }
        Ok(())
    }

    /// Reads a batch, parses its payloads as the broker's consumers do, and acks it. Returns its size.
    async fn read_and_ack(&mut self, consumer: &str, count: &str) -> anyhow::Result<u64> {
        let (consumer, count) = (consumer.as_bytes(), count.as_bytes());
        #[rustfmt::skip]
        self.queue(&[
            b"XREADGROUP", b"GROUP", GROUP, consumer, b"COUNT", count, b"BLOCK", b"200", b"STREAMS", b"work", b">",
        ]);
        let reply = self.exchange().await?;
        let ids = entry_ids(&reply, 0, &self.input)?;
        let messages = ids.len();
        if messages > 0 {
            encode(&mut self.out, &[&[b"XACK".as_slice(), b"work", GROUP], &*ids].concat());
            self.queued += 1;
            let acked = self.exchange().await?;
            let is_all = matches!(acked, RangeFrame::Integer(count) if count as usize == messages);
            ensure!(is_all, "Redis acked {acked:?} of {messages} messages");
        }
        Ok(messages as u64)
    }
}

fn encode(out: &mut Vec<u8>, words: &[&[u8]]) {
    write!(out, "*{}\r\n", words.len()).unwrap();
    for word in words {
        write!(out, "${}\r\n", word.len()).unwrap();
        out.extend_from_slice(word);
        out.extend_from_slice(b"\r\n");
    }
}

/// The IDs of one stream in a reply to `XREADGROUP`: `[[key, [[id, [field, payload]], ...]]]`, or null after a timeout.
fn entry_ids<'a>(
    reply: &RangeFrame,
    stream: usize,
    input: &'a [u8],
) -> anyhow::Result<Vec<&'a [u8]>> {
    fn items(frame: Option<&RangeFrame>) -> &[RangeFrame] {
        if let Some(RangeFrame::Array(items)) = frame { items } else { &[] }
    }
    let text = |frame: Option<&RangeFrame>| match frame {
        Some(RangeFrame::BulkString((from, to))) => Some(&input[*from..*to]),
        _ => None,
    };
    let entries = items(items(items(Some(reply)).get(stream)).get(1));
    let id_of = |entry| {
        let entry = items(Some(entry));
        serde_json::from_slice::<Data>(text(items(entry.get(1)).get(1)).context("no payload")?)?;
        text(entry.first()).context("no entry ID")
    };
    entries.iter().map(id_of).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ids_of_a_reply_are_read() {
        let mut input = b"*1\r\n*2\r\n$4\r\nwork\r\n*1\r\n*2\r\n$3\r\n5-0\r\n".to_vec();
        encode(&mut input, &[b"d", br#"{"l":1,"s":2,"t":3}"#]);
        for (input, ids) in [(&*input, vec![b"5-0".as_slice()]), (b"*-1\r\n", Vec::new())] {
            let (reply, _) = decode_range(input).unwrap().unwrap();
            assert_eq!(entry_ids(&reply, 0, input).unwrap(), ids);
        }
    }
}
