//! A small mounted volume, and the requests that the cases send to its node.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use queen_testkit::http::Client;
use queen_testkit::node::NodeOptions;
use queen_testkit::process::{capture, must};
use queen_testkit::rng::Rng;
use queen_testkit::wait::{LIMIT, pause};
use serde_json::{Value, json};

pub(super) const MIB: u64 = 1 << 20;
/// Part of the name of every partition that a case erases.
pub(super) const ERASED: &str = "erased-customer/";
/// An erasure goes one file at a time on a full volume, with a checkpoint for each.
const ERASURE_LIMIT: Duration = Duration::from_mins(5);
/// An erasure that has named the space it needs for so long has nothing else to do.
const SETTLED: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    Tmpfs,
    Ext4,
}

/// Unmounted when dropped.
pub(super) struct Volume {
    dir: PathBuf,
}

impl Volume {
    pub(super) fn mount(base: &Path, kind: Kind, bytes: u64) -> Result<Self> {
        let dir = base.join("volume");
        fs::create_dir(&dir)?;
        let mut mount = Command::new("mount");
        match kind {
            Kind::Tmpfs => mount.args(["-t", "tmpfs", "-o", &format!("size={bytes}"), "tmpfs"]),
            Kind::Ext4 => {
                let image = base.join("volume.img");
                File::create(&image)?.set_len(bytes)?;
                let options = ["-q", "-F", "-m", "0", "-b", "4096"];
                must(Command::new("mkfs.ext4").args(options).arg(&image), LIMIT)?;
                mount.args(["-o", "loop"]).arg(image)
            }
        };
        must(mount.arg(&dir), LIMIT)?;
        Ok(Self { dir })
    }

    /// Mounts a directory over another one.
    pub(super) fn bind(source: &Path, dir: &Path) -> Result<Self> {
        must(Command::new("mount").arg("--bind").arg(source).arg(dir), LIMIT)?;
        Ok(Self { dir: dir.to_owned() })
    }

    /// A node with its data on this volume, and its log outside.
    pub(super) fn node(&self, base: &Path, binary: &Path) -> Result<NodeOptions> {
        // The test kit turns the default disk limit off.
        let below = NodeOptions::below(base, binary)?.set("QUEEN_RAFT_DISK_HIGH_PCT", "85");
        Ok(NodeOptions { directory: self.data(), ..below })
    }

    /// The data directory of its node.
    pub(super) fn data(&self) -> PathBuf {
        self.dir.join("data")
    }

    /// Changes the size of a tmpfs volume.
    pub(super) fn resize(&self, bytes: u64) -> Result<()> {
        let options = ["-o", &format!("remount,size={bytes}")];
        must(Command::new("mount").args(options).arg(&self.dir), LIMIT).map(drop)
    }

    /// The bytes in use, and the size.
    pub(super) fn usage(&self) -> Result<(u64, u64)> {
        let stat = rustix::fs::statvfs(&self.dir)?;
        let used = (stat.f_blocks - stat.f_bfree) * stat.f_frsize;
        Ok((used, used + stat.f_bavail * stat.f_frsize))
    }

    pub(super) fn percent(&self) -> Result<u64> {
        let (used, size) = self.usage()?;
        Ok((used * 100).div_ceil(size))
    }

    /// Adds a file of another program, so that the volume is `percent` full.
    pub(super) fn fill_to(&self, percent: u64) -> Result<()> {
        let (used, size) = self.usage()?;
        let bytes = (size / 100 * percent).saturating_sub(used) / 4096 * 4096;
        let mut file = File::create(self.dir.join("other"))?;
        file.write_all(&vec![1; usize::try_from(bytes)?])?;
        Ok(file.sync_all()?)
    }

    /// A file that contains `text`, if there is one. No node may be running.
    pub(super) fn find(&self, text: &str) -> Result<Option<String>> {
        let mut grep = Command::new("grep");
        let done = capture(grep.args(["-rlF", text]).arg(&self.dir), LIMIT)?;
        ensure!(done.status.code().is_some_and(|code| code < 2), "grep failed: {}", done.text);
        Ok(done.status.success().then_some(done.text))
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        if let Err(error) = must(Command::new("umount").arg("--lazy").arg(&self.dir), LIMIT) {
            println!("cannot unmount {}: {error:#}", self.dir.display());
        }
    }
}

/// Text that compresses badly.
pub(super) fn noise(rng: &mut Rng, len: usize) -> String {
    const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    (0..len).filter_map(|_| LETTERS.get(rng.index(64)).copied().map(char::from)).collect()
}

/// How an erasure has ended.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Erased {
    Done,
    /// It has named the space that it needs.
    Needs(String),
}

/// A connection to a node.
pub(super) struct Session(Client);

impl Session {
    pub(super) fn new(node: &NodeOptions) -> Self {
        Self(Client::new(node.address, LIMIT))
    }

    /// The body of a response with one of these statuses, and the status.
    fn call(&mut self, request: (&str, &str), body: &Value, good: &[u16]) -> Result<(u16, Value)> {
        let (method, path) = request;
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let answer = self.0.call(method, &format!("/api/v1/{path}"), body.as_bytes())?;
        let status = answer.status;
        ensure!(good.contains(&status), "{method} {path}: {status} {}", answer.text());
        Ok((status, answer.json()))
    }

    pub(super) fn must(&mut self, method: &str, path: &str, body: &Value) -> Result<Value> {
        Ok(self.call((method, path), body, &[200, 202, 204])?.1)
    }

    /// Pushes a message to each partition. Returns false for 507.
    pub(super) fn push(
        &mut self,
        queue: &str,
        messages: impl Iterator<Item = (String, String)>,
    ) -> Result<bool> {
        let item = |(name, text)| json!({"queue": queue, "partition": name, "payload": text});
        let body = json!({"items": messages.map(item).collect::<Vec<_>>()});
        Ok(self.call(("POST", "push"), &body, &[201, 507])?.0 == 201)
    }

    /// Pops a batch and acknowledges it, and returns the number of successful acks.
    pub(super) fn consume(&mut self, queue: &str, group: &str, batch: u32) -> Result<usize> {
        let path =
            format!("pop/queue/{queue}?consumerGroup={group}&subscriptionMode=all&batch={batch}");
        let popped = self.must("GET", &path, &Value::Null)?;
        let Some(messages) = popped.get("messages").and_then(Value::as_array) else { return Ok(0) };
        let ack = |message: &Value| {
            let [id, partition, lease] =
                ["transactionId", "partitionId", "leaseId"].map(|name| message.get(name));
            json!({"transactionId": id, "partitionId": partition, "leaseId": lease})
        };
        let acks: Vec<Value> = messages.iter().map(ack).collect();
        if acks.is_empty() {
            return Ok(0);
        }
        let body = json!({"consumerGroup": group, "acknowledgments": acks});
        let results = self.must("POST", "ack/batch", &body)?;
        let mut done = 0;
        for (at, message) in messages.iter().enumerate() {
            let is_done = results.pointer(&format!("/{at}/success")) == Some(&Value::Bool(true));
            // An erasure can remove its partitions between the pop and the ack.
            let partition = message.get("partition").and_then(Value::as_str).unwrap_or_default();
            ensure!(is_done || partition.contains(ERASED), "an ack failed: {results}");
            done += usize::from(is_done);
        }
        Ok(done)
    }

    /// The number of messages that a queue has.
    pub(super) fn count(&mut self, queue: &str) -> Result<u64> {
        let body = json!({"queue": queue, "all": true, "dryRun": true});
        let counts = self.must("POST", "erasures", &body)?;
        counts.get("messages").and_then(Value::as_u64).with_context(|| format!("got {counts}"))
    }

    /// Puts keys with values of `len` bytes, in random order, and returns their names.
    pub(super) fn put_keys(
        &mut self,
        rng: &mut Rng,
        count: u64,
        len: usize,
    ) -> Result<Vec<String>> {
        let keys: Vec<String> = (0..count).map(|_| format!("{:016x}", rng.next())).collect();
        for keys in keys.chunks(100) {
            let put = |key| json!({"op": "put", "ns": "n", "key": key, "value": noise(rng, len), "forever": true});
            self.must("POST", "kv", &keys.iter().map(put).collect())?;
        }
        Ok(keys)
    }

    pub(super) fn delete_keys(&mut self, keys: &[String]) -> Result<()> {
        for keys in keys.chunks(100) {
            let delete = |key| json!({"op": "delete", "ns": "n", "key": key});
            self.must("POST", "kv", &keys.iter().map(delete).collect())?;
        }
        Ok(())
    }

    /// Begins to erase the partitions with a prefix, and returns the erasure's ID.
    pub(super) fn begin_erasure(&mut self, queue: &str, prefix: &str) -> Result<String> {
        let body = json!({"queue": queue, "partitionPrefix": prefix});
        let begun = self.must("POST", "erasures", &body)?;
        Ok(begun.get("id").and_then(Value::as_str).context("no erasure ID")?.to_owned())
    }

    /// Waits until an erasure is done, or names the space that it needs.
    pub(super) fn await_erasure(&mut self, id: &str) -> Result<Erased> {
        let started = Instant::now();
        let mut needs_since = None;
        loop {
            let status = self.must("GET", &format!("erasures/{id}"), &Value::Null)?;
            if status.get("status").is_some_and(|status| status == "done") {
                return Ok(Erased::Done);
            }
            let reason = status.pointer("/waitingFor/0/reason").and_then(Value::as_str);
            match reason.filter(|it| it.starts_with("has no room") && it.ends_with(" MiB")) {
                Some(reason)
                    if needs_since.get_or_insert_with(Instant::now).elapsed() > SETTLED =>
                {
                    return Ok(Erased::Needs(reason.to_owned()));
                }
                Some(_) => {}
                None => needs_since = None,
            }
            if started.elapsed() > ERASURE_LIMIT {
                bail!("the erasure neither ends nor names the space that it needs: {status}");
            }
            pause(Duration::from_millis(100));
        }
    }
}

/// What the load has seen.
#[derive(Default)]
pub(super) struct Seen {
    pub(super) pushes: u64,
    pub(super) refused: u64,
    pub(super) acks: usize,
    pub(super) highest_percent: u64,
}

/// Runs `work` while another thread pushes to the queue `load`, and pops and acks from `consumed`.
/// Any failure but a push's 507 is an error, and so is an unhealthy node.
pub(super) fn under_load<T>(
    (volume, node): (&Volume, &NodeOptions),
    consumed: &str,
    work: impl FnOnce() -> Result<T>,
) -> Result<(T, Seen)> {
    let (stop, stopped) = std::sync::mpsc::channel::<()>();
    let load = move || -> Result<Seen> {
        let mut session = Session::new(node);
        let mut seen = Seen::default();
        let timeout = Err(std::sync::mpsc::RecvTimeoutError::Timeout);
        while stopped.recv_timeout(Duration::from_millis(100)) == timeout {
            let message = (format!("p{}", seen.pushes % 8), "load".to_owned());
            seen.pushes += 1;
            seen.refused += u64::from(!session.push("load", std::iter::once(message))?);
            seen.acks += session.consume(consumed, "load", 2)?;
            seen.highest_percent = seen.highest_percent.max(volume.percent()?);
            ensure!(node.health()?.is_serving, "the node has stopped serving");
        }
        Ok(seen)
    };
    std::thread::scope(|scope| {
        let load = scope.spawn(load);
        let done = work();
        drop(stop);
        let Ok(seen) = load.join() else { bail!("the load panicked") };
        let seen = seen?;
        Ok((done?, seen))
    })
}
