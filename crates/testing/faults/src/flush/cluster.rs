//! The cases of a cluster: votes and snapshots.

use anyhow::{Context, ensure};
use queen_device::Device;
use queen_testkit::cluster::{Cluster, MEMBERS, RESTART_CODE};
use queen_testkit::wait::until;

use super::Rig;
use super::load::{Pushes, QUIET};

const ELECTIONS: u64 = 3;

/// Three members with a device each.
struct Members {
    // Declared first, so that the nodes end before the devices are unmounted.
    cluster: Cluster,
    devices: Vec<Device>,
}

impl Members {
    fn start(rig: &Rig<'_>, settings: &[(&str, &str)]) -> anyhow::Result<Self> {
        let cluster = Cluster::new(rig.base, rig.binary)?;
        let mut members = Self { cluster, devices: Vec::new() };
        members.cluster.set_all(settings);
        for at in 0..MEMBERS {
            let device = Device::new(&rig.base.join(format!("node{}", at + 1)), rig.kind)?;
            members.cluster.move_data(at, device.root().join("data"));
            members.devices.push(device);
        }
        members.cluster.start_all()?;
        Ok(members)
    }

    fn power_cycle(&mut self, victims: &[usize]) -> anyhow::Result<()> {
        for at in victims {
            self.devices.get_mut(*at).context("no such member")?.cut_power(0, 0)?;
        }
        for at in victims {
            self.cluster.kill(*at);
            self.devices.get_mut(*at).context("no such member")?.restore_power()?;
        }
        Ok(())
    }

    /// Makes a member lead, so that it serves from its own files, and verifies the messages and all states.
    fn finish(mut self, rig: &Rig<'_>, at: usize, pushes: &mut Pushes) -> anyhow::Result<usize> {
        self.cluster.start_all()?;
        self.cluster.transfer_leader(at)?;
        self.cluster.wait_equal()?;
        let messages = pushes.check(self.cluster.options(at)?.address)?;
        self.cluster.check_digests()?;
        self.cluster.stop_all()?;
        (0..MEMBERS).try_for_each(|at| rig.doctor(&self.cluster.options(at)?.directory))?;
        Ok(messages)
    }
}

/// Two members elect a leader and lose power at once. Both must remember their vote.
pub(super) fn votes(rig: &Rig<'_>) -> anyhow::Result<String> {
    let (mut members, mut pushes) = (Members::start(rig, &QUIET)?, Pushes::default());
    for _ in 0..ELECTIONS {
        members.cluster.start_all()?;
        let old = members.cluster.leader()?;
        pushes.push(members.cluster.options(old)?.address, 8)?;
        members.power_cycle(&[old])?;
        let new = members.cluster.leader()?;
        let term = members.cluster.health(new)?.term;
        let voters = [(old + 1) % MEMBERS, (old + 2) % MEMBERS];
        members.power_cycle(&voters)?;
        for at in voters {
            let stored = members.cluster.options(at)?.raft_state("/vote/term")?.as_u64();
            ensure!(
                stored >= Some(term),
                "node {} voted in term {term}, but has {stored:?}",
                at + 1
            );
        }
    }
    let messages = members.finish(rig, 0, &mut pushes)?;
    Ok(format!("{} votes and {messages} messages survived", 2 * ELECTIONS))
}

/// A member loses power when it has received a snapshot, and again when it has loaded it.
pub(super) fn snapshots(rig: &Rig<'_>) -> anyhow::Result<String> {
    let settings = [
        ("QUEEN_RAFT_SEGMENT_BYTES", "65536"),
        ("QUEEN_RAFT_DURABLE_EVERY_MS", "100"),
        ("QUEEN_RAFT_LOG_KEEP", "8"),
        ("QUEEN_RAFT_PURGE_HOLD_S", "1"),
    ];
    let (mut members, mut pushes) = (Members::start(rig, &settings)?, Pushes::default());
    let leader = members.cluster.leader()?;
    let (address, behind) = (members.cluster.options(leader)?.address, (leader + 1) % MEMBERS);
    pushes.push(address, 8)?;
    members.cluster.stop(behind)?;
    let missed = members.cluster.health(leader)?.commit + 10;
    until("the leader to purge its log", || {
        pushes.push(address, 8)?;
        Ok(members.cluster.options(leader)?.purged()? >= missed)
    })?;
    members.cluster.launch(behind)?;
    let status = members.cluster.node(behind)?.wait_end()?.code();
    ensure!(status == Some(RESTART_CODE), "the member ended with {status:?}");
    members.power_cycle(&[behind])?;

    // The others are down, so that no second snapshot can replace a damaged one.
    let others = [leader, (leader + 2) % MEMBERS];
    members.power_cycle(&others)?;
    members.cluster.launch(behind)?;
    members.cluster.node(behind)?.wait("the loaded snapshot", |node| {
        node.log().split_once("snapshot: loaded")?.1.contains("node opened").then_some(())
    })?;
    members.power_cycle(&[behind])?;
    let purged = members.cluster.options(behind)?.purged()?;
    ensure!(purged >= missed, "the member is back at entry {purged}");
    rig.doctor(&members.cluster.options(behind)?.directory)?;
    Ok(format!("{} messages survived", members.finish(rig, behind, &mut pushes)?))
}
