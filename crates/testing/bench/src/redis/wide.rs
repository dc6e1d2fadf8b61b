//! The load of `lanes` on Redis, with a stream for each partition.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use anyhow::ensure;
use tokio::task::JoinSet;

use super::{Connection, GROUP, encode, entry_ids, start};
use crate::measure::{Line, Window};
use crate::scenarios::lanes::{CONNECTIONS, PHASES, WIDE};
use crate::wire::{Item, Pad};

#[derive(Clone, Copy)]
enum Step {
    Push(u64),
    CreateGroups,
    Drain,
}

/// Pushes to each of `count` streams twice, and drains them. Creating the consumer groups is not timed.
pub(crate) async fn measure(
    (binary, scratch): (&Path, &Path),
    count: u32,
    pad: &Arc<Pad>,
) -> anyhow::Result<Line> {
    let (node, mut line) = (start(binary, scratch).await?, Line::default());
    for (phase, step) in PHASES.into_iter().zip([Step::Push(0), Step::Push(1), Step::Drain]) {
        let mut messages = u64::from(count);
        if matches!(step, Step::Drain) {
            run(node.port, count, Step::CreateGroups, pad).await?;
            messages *= 2;
        }
        let window = Window::open(&node).await?;
        let (started, mut part) = (Instant::now(), Line::default());
        run(node.port, count, step, pad).await?;
        part.number("msg_s", (messages as f64 / started.elapsed().as_secs_f64()).round());
        window.close(&node, messages, messages / u64::from(WIDE), &mut part).await?;
        line.adopt(phase, part);
    }
    Ok(line)
}

async fn run(port: u16, count: u32, step: Step, pad: &Arc<Pad>) -> anyhow::Result<()> {
    let mut tasks = JoinSet::new();
    for number in 0..CONNECTIONS {
        let (mut connection, pad) = (Connection::open(port).await?, pad.clone());
        let (first, end) = (count * number / CONNECTIONS, count * (number + 1) / CONNECTIONS);
        // Each stream has two messages to drain.
        let width = if matches!(step, Step::Drain) { WIDE / 2 } else { WIDE };
        tasks.spawn(async move {
            for from in (first..end).step_by(width as usize) {
                connection.step(step, from..end.min(from + width), &pad).await?;
            }
            anyhow::Ok(())
        });
    }
    tasks.join_all().await.into_iter().collect()
}

impl Connection {
    async fn step(&mut self, step: Step, lanes: Range<u32>, pad: &Pad) -> anyhow::Result<()> {
        let keys: Vec<String> = lanes.clone().map(|lane| format!("l{lane}")).collect();
        let keys = keys.iter().map(String::as_bytes);
        match step {
            Step::Push(seq) => {
                let mut payload = Vec::new();
                for (key, lane) in keys.zip(lanes) {
                    payload.clear();
                    pad.payload(&mut payload, Item { lane, seq });
                    self.queue(&[b"XADD", key, b"*", b"d", &payload]);
                }
            }
            Step::CreateGroups => {
                keys.for_each(|key| self.queue(&[b"XGROUP", b"CREATE", key, GROUP, b"0"]));
            }
            Step::Drain => {
                let head = [b"XREADGROUP", &b"GROUP"[..], GROUP, b"c", b"COUNT", b"2", b"STREAMS"];
                let ids = lanes.map(|_| b">".as_slice());
                self.queue(&head.into_iter().chain(keys.clone()).chain(ids).collect::<Vec<_>>());
                let reply = self.exchange().await?;
                for (stream, key) in keys.enumerate() {
                    let ids = entry_ids(&reply, stream, &self.input)?;
                    ensure!(ids.len() == 2, "Redis delivered {} of 2 messages", ids.len());
                    encode(&mut self.out, &[b"XACK", key, GROUP, ids[0], ids[1]]);
                    self.queued += 1;
                }
            }
        }
        self.exchange().await.map(drop)
    }
}
