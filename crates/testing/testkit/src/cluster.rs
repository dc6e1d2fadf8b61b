//! Broker processes that form one cluster. Members are numbered from 0, and member `n` has the node ID `n + 1`.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::node::{Health, Node, NodeOptions};
use crate::tls::KeyPair;
use crate::wait::{LIMIT, poll};

/// The usual size of a cluster.
pub const MEMBERS: usize = 3;
/// The exit code of a node that must restart to load a snapshot.
pub const RESTART_CODE: i32 = 75;
/// A membership change may wait for the log to be copied.
const CHANGE_LIMIT: Duration = Duration::from_secs(20);

/// The members of a cluster, running or not. Their ports stay reserved until it is dropped.
pub struct Cluster {
    nodes: Vec<Option<Node>>,
    options: Vec<NodeOptions>,
    raft: Vec<SocketAddr>,
    /// How often [`Cluster::tend`] has restarted a member.
    pub snapshot_restarts: u64,
}

impl Cluster {
    /// Three members that are not running yet, with their files in `base`.
    pub fn new(base: &Path, binary: &Path) -> Result<Self> {
        Self::of_size(base, binary, MEMBERS)
    }

    pub fn of_size(base: &Path, binary: &Path, size: usize) -> Result<Self> {
        Self::of(base, 0..size, |_, home| {
            let options = NodeOptions::below(home, binary)?;
            Ok((options.ports.as_ref().context("no ports")?.raft(), options))
        })
    }

    /// One member on each IP address, with the default ports.
    pub fn on(base: &Path, binary: &Path, ips: &[Ipv4Addr]) -> Result<Self> {
        Self::of(base, ips.iter(), |&ip, home| {
            Ok(((ip, 7400).into(), NodeOptions::at((ip, 6632).into(), home, binary)))
        })
    }

    fn of<T>(
        base: &Path,
        members: impl Iterator<Item = T>,
        place: impl Fn(T, &Path) -> Result<(SocketAddr, NodeOptions)>,
    ) -> Result<Self> {
        let (nodes, options, raft) = Default::default();
        let mut cluster = Self { nodes, options, raft, snapshot_restarts: 0 };
        for (id, member) in (1..).zip(members) {
            let home = base.join(format!("node{id}"));
            std::fs::create_dir_all(&home)?;
            let (raft, options) = place(member, &home)?;
            cluster.options.push(options.with(&[
                ("QUEEN_RAFT_REPLICATOR", "openraft"),
                ("QUEEN_RAFT_NODE_ID", &format!("{id}")),
                ("QUEEN_RAFT_LISTEN", &raft.to_string()),
                ("QUEEN_RAFT_TOKEN", "one of three"),
            ]));
            cluster.raft.push(raft);
            cluster.nodes.push(None);
        }
        cluster.advertise(|_, address| Ok(address))?;
        Ok(cluster)
    }

    /// Makes the others reach each port of a member at the address that `through` returns, such as that of a proxy.
    pub fn advertise(
        &mut self,
        mut through: impl FnMut(usize, SocketAddr) -> Result<SocketAddr>,
    ) -> Result<()> {
        let mut peers = Vec::new();
        for (at, (raft, options)) in self.raft.iter().zip(&self.options).enumerate() {
            peers.push(format!(
                "{}={}/{}",
                at + 1,
                through(at, *raft)?,
                through(at, options.address)?
            ));
        }
        self.set("QUEEN_RAFT_PEERS", &peers.join(","));
        Ok(())
    }

    /// Gives every member a setting from its next start on.
    pub fn set(&mut self, name: &str, value: &str) {
        for options in &mut self.options {
            options.settings.push((name.into(), value.into()));
        }
    }

    pub fn set_all(&mut self, settings: &[(&str, &str)]) {
        for (name, value) in settings {
            self.set(name, value);
        }
    }

    /// Makes this cluster read the log of the nodes at `source` while it is a standby. Both clusters use the same token.
    pub fn link_to(&mut self, source: &[SocketAddr], is_standby: bool) {
        let source: Vec<_> = source.iter().map(SocketAddr::to_string).collect();
        self.set_all(&[
            ("QUEEN_LINK_SOURCE", &source.join(",")),
            ("QUEEN_LINK_TOKEN", "the link's token"),
            ("QUEEN_LINK_SOURCE_TOKEN", "the link's token"),
            ("QUEEN_LINK_HOLD_DISK_PCT", "100"),
            ("QUEEN_LINK_STANDBY", &is_standby.to_string()),
        ]);
    }

    /// Makes every port TLS-only, with one CA for the HTTP ports and another for mutual TLS. The files go in `dir`.
    pub fn require_tls(&mut self, dir: &Path) -> Result<()> {
        let public = KeyPair::authority(dir, "public-ca")?;
        let private = KeyPair::authority(dir, "cluster-ca")?;
        for (id, options) in (1..).zip(&mut self.options) {
            let http = public.issue(dir, &format!("http{id}"), options.address.ip())?;
            let raft = private.issue(dir, &format!("raft{id}"), options.address.ip())?;
            for (name, path) in [
                ("QUEEN_TLS_CERT_FILE", &http.certificate),
                ("QUEEN_TLS_KEY_FILE", &http.key),
                ("QUEEN_RAFT_TLS_CERT_FILE", &raft.certificate),
                ("QUEEN_RAFT_TLS_KEY_FILE", &raft.key),
                ("QUEEN_RAFT_TLS_CA_FILE", &private.certificate),
            ] {
                options.settings.push((name.to_owned(), path.display().to_string()));
            }
            options.ca = Some(public.certificate.clone());
        }
        Ok(())
    }

    /// The options of a member's next start.
    pub fn options(&self, at: usize) -> Result<&NodeOptions> {
        self.options.get(at).context("no such member")
    }

    pub fn members(&mut self) -> &mut [NodeOptions] {
        &mut self.options
    }

    /// Gives a member another data directory from its next start on.
    pub fn move_data(&mut self, at: usize, directory: PathBuf) {
        if let Some(options) = self.options.get_mut(at) {
            options.directory = directory;
        }
    }

    /// The HTTP addresses.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.options.iter().map(|options| options.address).collect()
    }

    pub fn raft_addresses(&self) -> &[SocketAddr] {
        &self.raft
    }

    pub fn all(&self) -> std::ops::Range<usize> {
        0..self.nodes.len()
    }

    /// The members that were started and not stopped or killed.
    pub fn running(&self) -> impl Iterator<Item = usize> {
        self.all().filter(|at| self.get(*at).is_some())
    }

    /// Starts every member that is not running, without waiting.
    pub fn launch_all(&mut self) -> Result<()> {
        self.all().try_for_each(|at| self.launch(at))
    }

    /// The same, and waits until all serve and have applied the same entries.
    pub fn start_all(&mut self) -> Result<()> {
        self.launch_all()?;
        self.wait_equal()
    }

    /// Starts a member unless it is running, without waiting.
    pub fn launch(&mut self, at: usize) -> Result<()> {
        self.launch_with(at, &[])
    }

    /// The same with more settings for this start only.
    pub fn launch_with(&mut self, at: usize, more: &[(&str, &str)]) -> Result<()> {
        let options = self.options(at)?.clone().with(more);
        if let Some(place @ None) = self.nodes.get_mut(at) {
            *place = Some(Node::launch(&options)?);
        }
        Ok(())
    }

    pub fn get(&self, at: usize) -> Option<&Node> {
        self.nodes.get(at)?.as_ref()
    }

    pub fn node(&mut self, at: usize) -> Result<&mut Node> {
        self.nodes.get_mut(at).and_then(Option::as_mut).context("the member is not running")
    }

    /// Hands the process of a running member to the caller.
    pub fn take(&mut self, at: usize) -> Option<Node> {
        self.nodes.get_mut(at)?.take()
    }

    /// Ends a member as a crash would.
    pub fn kill(&mut self, at: usize) {
        drop(self.take(at));
    }

    pub fn kill_all(&mut self) {
        self.all().for_each(|at| self.kill(at));
    }

    /// Stops a member, and requires exit code 0.
    pub fn stop(&mut self, at: usize) -> Result<()> {
        self.take(at).map_or(Ok(()), Node::stop).with_context(|| format!("node {}", at + 1))
    }

    /// Stops all members, the leader last so that there is no election.
    pub fn stop_all(&mut self) -> Result<()> {
        let leader = self.leader_now();
        self.all().filter(|at| Some(*at) != leader).chain(leader).try_for_each(|at| self.stop(at))
    }

    pub fn signal(&self, at: usize, signal: Signal) -> Result<()> {
        self.get(at).context("the member is not running")?.signal(signal)
    }

    /// Restarts the members that have exited to load a snapshot, as a supervisor would. Fails if one ended for another reason.
    pub fn tend(&mut self) -> Result<()> {
        for at in self.all() {
            let Ok(node) = self.node(at) else { continue };
            if node.ended()?.and_then(|status| status.code()) == Some(RESTART_CODE) {
                self.kill(at);
                self.launch(at)?;
                self.snapshot_restarts += 1;
            } else if let Some(status) = node.ended()?.filter(|it| it.code() != Some(RESTART_CODE))
            {
                bail!("node {} ended with {status}\n{}", at + 1, node.options().log_tail());
            }
        }
        Ok(())
    }

    pub fn health(&self, at: usize) -> Result<Health> {
        self.options(at)?.health()
    }

    /// The member that serves as the leader now; of two, the one with the higher term.
    pub fn leader_now(&self) -> Option<usize> {
        let term = |at| Some((self.health(at).ok().filter(Health::leads)?.term, at));
        self.running().filter_map(term).max().map(|(_, at)| at)
    }

    /// Waits for a leader.
    pub fn leader(&mut self) -> Result<usize> {
        self.wait_for("a leader", LIMIT, Self::leader_now)
    }

    /// Whether every member serves and all have applied the same entries.
    pub fn is_equal(&self) -> bool {
        let healths: Result<Vec<_>> = self.all().map(|at| self.health(at)).collect();
        healths.is_ok_and(|healths| Health::are_equal(&healths))
    }

    pub fn wait_equal(&mut self) -> Result<()> {
        self.wait("the same entries on every member", Self::is_equal)
    }

    /// Waits until a condition holds, and [tends](Cluster::tend) the members meanwhile.
    pub fn wait(&mut self, what: &str, mut holds: impl FnMut(&Self) -> bool) -> Result<()> {
        self.wait_for(what, LIMIT, |cluster| holds(cluster).then_some(()))
    }

    /// The same until `look` returns a value.
    pub fn wait_for<T>(
        &mut self,
        what: &str,
        limit: Duration,
        mut look: impl FnMut(&Self) -> Option<T>,
    ) -> Result<T> {
        let found = poll(limit, || look(self).map(Ok).or_else(|| self.tend().err().map(Err)));
        found.with_context(|| format!("timed out waiting for {what}\n{}", self.log_tails()))?
    }

    pub fn log_tails(&self) -> String {
        let tail =
            |(id, options): (u32, &NodeOptions)| format!("--- node {id}\n{}", options.log_tail());
        (1..).zip(&self.options).map(tail).collect::<Vec<_>>().join("\n")
    }

    /// Requires that all members compute the same digest of their state.
    pub fn check_digests(&mut self) -> Result<()> {
        let (leader, path) = (self.leader()?, "/api/v1/system/raft/digest");
        let compared = self.options(leader)?.ask("POST", path, &Value::Null, LIMIT)?.json();
        ensure!(compared.get("ok") == Some(&json!(true)), "the digests do not agree: {compared}");
        Ok(())
    }

    /// Makes a member the leader of every Raft group.
    pub fn transfer_leader(&mut self, at: usize) -> Result<()> {
        self.change(at, "POST", "transfer-leader", &json!({"id": at + 1}))
    }

    /// Removes a member through another.
    pub fn remove(&mut self, through: usize, at: usize) -> Result<()> {
        self.change(through, "DELETE", &format!("membership/members/{}", at + 1), &Value::Null)
    }

    /// Adds a member as a learner.
    pub fn add(&mut self, through: usize, at: usize) -> Result<()> {
        let (raft, http) =
            (self.raft.get(at).map(SocketAddr::to_string), self.options(at)?.address);
        let body = json!({"id": at + 1, "raft": raft, "http": http.to_string()});
        self.change(through, "POST", "membership/learners", &body)
    }

    /// Makes a learner a voter.
    pub fn promote(&mut self, through: usize, at: usize) -> Result<()> {
        self.change(through, "POST", "membership/promote", &json!({"ids": [at + 1]}))
    }

    /// Repeats an idempotent request until it succeeds.
    fn change(&mut self, through: usize, method: &str, path: &str, body: &Value) -> Result<()> {
        let (options, path) =
            (self.options(through)?.clone(), format!("/api/v1/system/raft/{path}"));
        let is_done =
            || options.ask(method, &path, body, CHANGE_LIMIT).is_ok_and(|it| it.status == 200);
        self.wait(&format!("{method} {path}"), |_| is_done())
    }
}
