//! The cases in which a cluster of three fails. Their load is `tests/apps/failover.mjs`.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use queen_testkit::cluster::Cluster;
use queen_testkit::process::Running;
use queen_testkit::proxy::Proxy;
use queen_testkit::wait::{pause, until};
use rustix::process::Signal;
use serde_json::json;

use super::{Bench, SLACK, Waits};
use crate::shell::Scratch;

/// Between two faults. A client looks for the leader every 5 s.
const CALM: Duration = Duration::from_secs(6);
/// Longer than an attempt, so that only leaving the node helps.
const FROZEN: Duration = Duration::from_secs(12);

#[derive(Clone, Copy)]
pub(super) enum Fault {
    KillLeader,
    /// All connections of the clients are closed at once.
    DropConnections,
    FreezeLeader,
}

impl Bench<'_> {
    pub(super) fn through(&self, fault: Fault, times: u32, broker: &Path) -> Result<Waits> {
        let scratch = Scratch::new("failover")?;
        let mut cluster = Cluster::new(scratch.path(), broker)?;
        cluster.start_all()?;
        // Its delay keeps responses in flight, where a cut loses them.
        let mut proxy = Proxy::slow(Duration::from_millis(10), Duration::ZERO, None);
        let mut urls = Vec::new();
        for mut address in cluster.addresses() {
            if matches!(fault, Fault::DropConnections) {
                address = proxy.listen(address)?;
            }
            urls.push(format!("http://{address}"));
        }
        let log = scratch.path().join("application.log");
        let (mut command, file) = (Command::new("node"), File::create(&log)?);
        let given = json!({"urls": urls, "options": self.args.options});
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
            inject(fault, &mut cluster, &proxy)?;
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
fn inject(fault: Fault, cluster: &mut Cluster, proxy: &Proxy) -> Result<()> {
    let leader = cluster.leader()?;
    match fault {
        Fault::KillLeader => {
            cluster.kill(leader);
            cluster.leader()?;
            cluster.launch(leader)?;
        }
        Fault::DropConnections => proxy.cut(),
        Fault::FreezeLeader => {
            cluster.signal(leader, Signal::STOP)?;
            pause(FROZEN);
            cluster.signal(leader, Signal::CONT)?;
        }
    }
    cluster.wait("the old leader", |it| it.health(leader).is_ok_and(|health| health.is_serving))
}
