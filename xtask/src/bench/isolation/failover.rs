//! The cases in which a cluster of three fails. Their load is `tests/apps/failover.mjs`.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use queen_testkit::cluster::Cluster;
use queen_testkit::process::Running;
use queen_testkit::proxy::{Mode, Proxy};
use queen_testkit::wait::{pause, until};
use rustix::process::Signal;
use serde_json::json;

use super::{Bench, SLACK, Waits};
use crate::shell::Scratch;

/// Between two faults. A client looks for the leader every 5 s.
const CALM: Duration = Duration::from_secs(6);
/// Longer than an attempt, so that only leaving the node helps.
const FROZEN: Duration = Duration::from_secs(12);
/// Longer than the 30 s for which a client avoids a node, with time for two searches after them.
const UNREACHABLE: Duration = Duration::from_secs(45);
/// The deadline of each call while the leader is unreachable.
const SHORT_DEADLINE_MS: u64 = 1000;

#[derive(Clone, Copy)]
pub(super) enum Fault {
    KillLeader,
    /// All connections of the clients are closed at once.
    DropConnections,
    FreezeLeader,
    /// The path from the clients to the leader drops all bytes. The cluster stays healthy.
    CutOffLeader,
}

impl Fault {
    /// The link between the clients and one node, if the fault needs one.
    fn proxy(self) -> Option<Proxy> {
        match self {
            Self::KillLeader | Self::FreezeLeader => None,
            // Its delay keeps responses in flight, where a cut loses them.
            Self::DropConnections => {
                Some(Proxy::slow(Duration::from_millis(10), Duration::ZERO, None))
            }
            Self::CutOffLeader => Some(Proxy::default()),
        }
    }
}

impl Bench<'_> {
    pub(super) fn through(&self, fault: Fault, times: u32, broker: &Path) -> Result<Waits> {
        let scratch = Scratch::new("failover")?;
        let mut cluster = Cluster::new(scratch.path(), broker)?;
        cluster.start_all()?;
        let mut proxies = Vec::new();
        let mut urls = Vec::new();
        for mut address in cluster.addresses() {
            if let Some(mut proxy) = fault.proxy() {
                address = proxy.listen(address)?;
                proxies.push(proxy);
            }
            urls.push(format!("http://{address}"));
        }
        let log = scratch.path().join("application.log");
        let (mut command, file) = (Command::new("node"), File::create(&log)?);
        let deadline_ms = matches!(fault, Fault::CutOffLeader).then_some(SHORT_DEADLINE_MS);
        let given = json!({"urls": urls, "options": self.args.options, "deadlineMs": deadline_ms});
        command.arg("failover.mjs").arg(given.to_string()).current_dir(&self.home);
        command.stdin(Stdio::piped()).stdout(file.try_clone()?).stderr(file);
        let mut application = Running::start(&mut command)?;
        until("the application's start", || {
            let output = fs::read_to_string(&log)?;
            ensure!(application.ended()?.is_none(), "the application has ended:\n{output}");
            Ok(output.lines().any(|line| line == "ready"))
        })?;
        for _ in 0..times {
            pause(CALM);
            inject(fault, &mut cluster, &proxies)?;
        }
        pause(CALM);
        drop(application.child().stdin.take());
        application.wait(SLACK)?;
        let output = fs::read_to_string(&log)?;
        let waits = output.lines().rev().find_map(Waits::parse);
        waits.with_context(|| format!("the application printed no result:\n{output}"))
    }
}

/// Returns when all members serve again.
fn inject(fault: Fault, cluster: &mut Cluster, proxies: &[Proxy]) -> Result<()> {
    let leader = cluster.leader()?;
    match fault {
        Fault::KillLeader => {
            cluster.kill(leader);
            cluster.leader()?;
            cluster.launch(leader)?;
        }
        Fault::DropConnections => proxies.iter().for_each(Proxy::cut),
        Fault::FreezeLeader => {
            cluster.signal(leader, Signal::STOP)?;
            pause(FROZEN);
            cluster.signal(leader, Signal::CONT)?;
        }
        Fault::CutOffLeader => {
            let proxy = proxies.get(leader).context("the leader has no proxy")?;
            proxy.set(Mode::Drop);
            pause(UNREACHABLE);
            ensure!(cluster.leader()? == leader, "the leader changed while it was unreachable");
            proxy.set(Mode::Pass);
        }
    }
    cluster.wait("the old leader", |it| it.health(leader).is_ok_and(|health| health.is_serving))
}
