//! Upgrades busy services of the last release while responses are lost: the nodes one by one, and
//! then the producers and the workers.
//!
//! Every job must run, none may be stored twice, and the batches that were open must finish with
//! the right counts.
#![expect(clippy::indexing_slicing, reason = "a missing field of JSON is null, and fails a check")]

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use queen_testkit::cluster::Cluster;
use queen_testkit::http::Client;
use queen_testkit::wait::{LIMIT, until};
use serde_json::{Value, json};

use crate::broker::{numbers, ok};
use crate::driver::{Driver, Library};
use crate::relay::{Action, EVERY, Relay};

/// Before each burst, every node is made to lose its next response on these routes.
const LOSSY_ROUTES: [&str; 5] =
    ["/jobs/enqueue", "/jobs/batch", "/transaction", "/pop/queue", "/ack"];
const BURST_JOBS: usize = 16;
/// No call gives up during the test.
const DEADLINE_MS: u64 = 600_000;

/// The drivers of one library in the last release and in this one.
pub struct Versions {
    pub old: Library,
    pub new: Library,
}

/// Runs a service of each library on one cluster, whose broker changes from `old` to `new`.
pub fn run(base: &Path, old: &Path, new: &Path, libraries: &[Versions]) -> Result<()> {
    let mut cluster = Cluster::new(base, old)?;
    cluster.start_all()?;
    let nodes = cluster.addresses();
    let services = libraries.iter().map(|library| Service::start(library, base, &nodes));
    let mut services: Vec<Service<'_>> = services.collect::<Result<_>>()?;
    each(&mut services, Service::burst)?;
    each(&mut services, Service::wait_for_burst)?;
    let mut broker = leader(&mut cluster)?;
    each(&mut services, |service| service.open_batches(&mut broker))?;

    for at in cluster.all() {
        if at + 1 == nodes.len() {
            each(&mut services, |service| service.begin_late_enqueue(nodes[0]))?;
        }
        // One burst is in flight when the node stops, and another while it starts.
        each(&mut services, Service::burst)?;
        cluster.stop(at)?;
        each(&mut services, Service::burst)?;
        new.clone_into(&mut cluster.members()[at].binary);
        cluster.launch(at)?;
        cluster.node(at)?.wait_serving()?;
        each(&mut services, Service::wait_for_burst)?;
    }
    each(&mut services, Service::burst)?;
    wait_for_newest_version(&cluster)?;

    each(&mut services, Service::end_late_enqueue)?;
    each(&mut services, Service::upgrade_library)?;
    let mut broker = leader(&mut cluster)?;
    each(&mut services, |service| service.finish(&mut broker))?;
    cluster.stop_all()
}

/// Waits until every node has the highest cluster version that it knows.
pub fn wait_for_newest_version(cluster: &Cluster) -> Result<()> {
    let is_new = |at| {
        let health = cluster.options(at)?.ask("GET", "/health", &Value::Null, LIMIT)?.json();
        let newest = health.pointer("/raft/kinds").context("no highest version")?;
        anyhow::Ok(health.pointer("/raft/clusterVersion") == Some(newest))
    };
    until("the new build's cluster version on every node", || {
        cluster.all().try_fold(true, |all, at| Ok(all && is_new(at)?))
    })
}

fn leader(cluster: &mut Cluster) -> Result<Client> {
    let at = cluster.leader()?;
    Ok(Client::new(cluster.options(at)?.address, LIMIT))
}

fn each<'a>(
    services: &mut [Service<'a>],
    mut step: impl FnMut(&mut Service<'a>) -> Result<()>,
) -> Result<()> {
    services.iter_mut().try_for_each(|it| step(it).context(it.library.new.name))
}

/// A producer and a worker in one language. Its queue has the name of its library.
struct Service<'a> {
    library: &'a Versions,
    queue: &'static str,
    /// The directory for its logs and events.
    files: PathBuf,
    /// One for each node.
    relays: Vec<Relay>,
    producer: Driver,
    /// The old one first.
    workers: Vec<Driver>,
    /// The producer's commands that may have no result yet.
    asked: Vec<u64>,
    /// The jobs have the numbers from 1 to this.
    jobs: u64,
    /// How many of them add 1 to a key in their commit.
    commits: u64,
    /// The first enqueue that has an ID.
    first_enqueue: Option<Value>,
    /// The batch commands that seal what the old nodes have opened.
    unsealed: Vec<Value>,
    /// The number of each finishing job, and the total, completed and failed parts of its batch.
    batches: Vec<(Value, [u64; 3])>,
    late: Option<LateEnqueue>,
}

/// An enqueue that is stored under the old cluster version, and repeated under the new one.
struct LateEnqueue {
    producer: Driver,
    relay: Relay,
    command: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Producer,
    Worker,
}

impl Role {
    fn start(self, library: &Library, queue: &str, via: &[Relay], files: &Path) -> Result<Driver> {
        let options = json!({
            "urls": via.iter().map(Relay::url).collect::<Vec<_>>(), "queue": queue,
            "deadlineMs": DEADLINE_MS, "concurrency": if self == Self::Worker { 8 } else { 0 },
            "leaseSeconds": 10, "kinds": ["mail.send", "mail.done"],
        });
        Driver::start(library, &options, files)
    }
}

fn succeeded(result: &Value, is_duplicate: bool) -> Result<()> {
    let is_expected = result["event"] == "done" && result["duplicate"] == is_duplicate;
    ensure!(is_expected, "unexpected result: {result}");
    Ok(())
}

impl<'a> Service<'a> {
    fn start(library: &'a Versions, base: &Path, nodes: &[SocketAddr]) -> Result<Self> {
        let (queue, files) = (library.new.name, base.join(library.new.name));
        fs::create_dir(&files)?;
        let relays: Vec<_> = nodes.iter().copied().map(Relay::start).collect::<Result<_>>()?;
        let producer = Role::Producer.start(&library.old, queue, &relays, &files.join("old"))?;
        let worker = Role::Worker.start(&library.old, queue, &relays, &files.join("old-worker"))?;
        Ok(Self {
            library,
            queue,
            files,
            relays,
            producer,
            workers: vec![worker],
            asked: Vec::new(),
            jobs: 0,
            commits: 0,
            first_enqueue: None,
            unsealed: Vec::new(),
            batches: Vec::new(),
            late: None,
        })
    }

    /// The payload of a new job.
    fn payload(&mut self) -> Value {
        self.jobs += 1;
        json!({"n": self.jobs})
    }

    fn parts(&mut self, count: usize) -> Vec<Value> {
        let part = |data: Value| json!({"id": format!("part-{}", data["n"]), "data": data});
        (0..count).map(|_| part(self.payload())).collect()
    }

    /// Enqueues jobs of every form, and does not wait for the results.
    fn burst(&mut self) -> Result<()> {
        for relay in &self.relays {
            for route in LOSSY_ROUTES {
                relay.on(route, 1..=1, Action::Drop);
            }
        }
        for at in 0..BURST_JOBS {
            let mut command = json!({"op": "enqueue", "kind": "mail.send", "data": self.payload()});
            if at % 2 == 0 {
                command["id"] = format!("job-{}", self.jobs).into();
            }
            if at % 3 != 2 {
                command["key"] = "acme".into();
            }
            match at % 5 {
                1 => command["delayMs"] = 500.into(),
                2 => command["priority"] = "high".into(),
                3 => command["inTransaction"] = true.into(),
                _ => {}
            }
            if at % 4 < 2 {
                command["data"]["writes"] = json!([{"op": "incr", "key": self.queue, "delta": 1}]);
                self.commits += 1;
            }
            self.first_enqueue.get_or_insert_with(|| command.clone());
            self.asked.push(self.producer.ask(command)?);
        }
        Ok(())
    }

    fn wait_for_burst(&mut self) -> Result<()> {
        self.asked.drain(..).try_for_each(|n| succeeded(&self.producer.answer(n)?, false))
    }

    /// The command for a new batch, which must finish with these counts.
    fn batch(&mut self, parts: &[Value], counts: [u64; 3]) -> Value {
        let data = self.payload();
        self.batches.push((data["n"].clone(), counts));
        json!({"op": "batch", "id": format!("batch-{}", self.jobs), "data": data, "parts": parts})
    }

    /// Opens batches that cannot finish before all nodes are upgraded.
    fn open_batches(&mut self, broker: &mut Client) -> Result<()> {
        // The parts of this one wait for the new worker.
        ok(broker, "pause", Some(json!({"queue": self.queue, "key": "paused"})))?;
        let mut parts = self.parts(3);
        parts[1]["data"]["do"] = "dead".into();
        let mut paused = self.batch(&parts, [3, 2, 1]);
        paused["key"] = "paused".into();
        succeeded(&self.producer.call(paused)?, false)?;

        // A part of this one runs throughout, and then adds an old part and a new one.
        let mut parts = self.parts(3);
        parts[0]["data"]["addParts"] = json!(parts[1..]);
        parts[0]["data"]["waitFor"] = json!(self.files.join("upgraded"));
        let growing = self.batch(&parts[..2], [3, 3, 0]);
        succeeded(&self.producer.call(growing)?, false)?;

        // Each library will repeat one of these, whose first producer has ended after two parts.
        for _ in 0..2 {
            let parts = self.parts(4);
            let mut command = self.batch(&parts, [4, 4, 0]);
            command["key"] = "acme".into();
            let job = |kind: &str, it: &Value| {
                json!({"queue": self.queue, "kind": kind, "key": "acme", "consumerGroup": "workers",
                    "transactionId": it["id"], "payload": it["data"]})
            };
            let mut body = job("mail.done", &command);
            let stored: Vec<_> = parts[..2].iter().map(|it| job("mail.send", it)).collect();
            body["batch"] = json!({"parts": stored, "seal": false});
            ok(broker, "jobs/batch", Some(body))?;
            self.unsealed.push(command);
        }
        Ok(())
    }

    fn begin_late_enqueue(&mut self, node: SocketAddr) -> Result<()> {
        let relay = Relay::start(node)?;
        // The broker carries out every attempt, so the first success stores the job.
        relay.after("/jobs/enqueue", EVERY, Action::Respond(503, json!({"error": "no leader"})));
        let (relays, files) = (std::slice::from_ref(&relay), self.files.join("late"));
        let mut producer = Role::Producer.start(&self.library.old, self.queue, relays, &files)?;
        let data = self.payload();
        let command = producer
            .ask(json!({"op": "enqueue", "kind": "mail.send", "key": "acme", "data": data}))?;
        self.workers[0].event("start", self.jobs)?;
        self.late = Some(LateEnqueue { producer, relay, command });
        Ok(())
    }

    fn end_late_enqueue(&mut self) -> Result<()> {
        let LateEnqueue { mut producer, relay, command } = self.late.take().context("not begun")?;
        relay.clear_script();
        succeeded(&producer.answer(command)?, false)?;
        producer.stop()
    }

    /// Makes the current producer store a burst, repeat an old job, and seal an old batch.
    fn produce(&mut self) -> Result<()> {
        self.burst()?;
        let repeated = self.first_enqueue.clone().context("no job was enqueued")?;
        succeeded(&self.producer.call(repeated)?, true)?;
        let batch = self.unsealed.pop().context("no batch is left")?;
        succeeded(&self.producer.call(batch)?, false)?;
        self.wait_for_burst()
    }

    /// Replaces the producer and then the worker. Each old one first works with the new nodes.
    fn upgrade_library(&mut self) -> Result<()> {
        let (library, queue) = (&self.library.new, self.queue);
        fs::write(self.files.join("upgraded"), "")?;
        self.produce()?;
        self.producer.stop()?;
        self.producer =
            Role::Producer.start(library, queue, &self.relays, &self.files.join("new"))?;
        self.produce()?;
        self.workers[0].find("a job of a line", |it| {
            it["event"] == "end" && it["partition"] == "acme/spread-normal-mail.send"
        })?;

        let files = self.files.join("new-worker");
        self.workers.push(Role::Worker.start(library, queue, &self.relays, &files)?);
        self.burst()?;
        self.wait_for_burst()?;
        self.workers[0].stop()?;
        self.burst()?;
        self.wait_for_burst()
    }

    /// The events of one name that the workers have written.
    fn events(&mut self, name: &str) -> Result<Vec<Value>> {
        self.workers.iter_mut().try_for_each(Driver::read)?;
        Ok(self.workers.iter().flat_map(|worker| worker.of(name)).cloned().collect())
    }

    fn finish(&mut self, broker: &mut Client) -> Result<()> {
        let (queue, jobs) = (self.queue, self.jobs);
        ok(broker, "resume", Some(json!({"queue": queue, "key": "paused"})))?;
        let mut missing: BTreeSet<u64> = (1..=jobs).collect();
        let ran = until("a run of every job", || {
            for end in self.events("end")?.iter().filter(|it| it["cancelled"] == false) {
                missing.remove(&end["n"].as_u64().context("a job has no number")?);
            }
            Ok(missing.is_empty())
        });
        ran.with_context(|| format!("these jobs have not run: {missing:?}"))?;
        let depth = format!("resources/queues/{queue}/depth?group=workers");
        until("the end of the backlog", || Ok(ok(broker, &depth, None)?["pending"] == 0))?;
        self.producer.stop()?;
        self.workers[1].stop()?;

        let page = ok(broker, &format!("messages?queue={queue}&limit=1000"), None)?;
        let mut stored = numbers(&page, "/messages", "/data/n");
        stored.sort_unstable();
        ensure!(
            stored.iter().copied().eq(1..=jobs),
            "of {jobs} jobs, these are stored: {stored:?}"
        );
        let get = json!([{"op": "get", "ns": "scenarios", "key": queue}]);
        let commits = ok(broker, "kv", Some(get))?["results"][0]["value"].take();
        ensure!(commits == self.commits, "{} jobs have committed {commits} times", self.commits);

        let starts = self.events("start")?;
        for (n, [total, completed, failed]) in &self.batches {
            let start = starts.iter().find(|it| it["n"] == *n).context("no finishing job")?;
            let found = ["reason", "total", "completed", "failed"].map(|it| &start["finished"][it]);
            let expected = json!(["done", total, completed, failed]);
            ensure!(json!(found) == expected, "{start} does not have the counts {expected}");
        }
        Ok(())
    }
}
