//! `cargo xtask operator`: tests the Kubernetes operator against a real control plane, with `queen` processes as pods.

mod control_plane;
mod kubelet;
mod listeners;
mod load;
mod rig;
mod stages;
mod static_manifest;
mod trouble;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, ensure};
use queen_testkit::ports::Ports;

use self::control_plane::{Api, ControlPlane};
use self::kubelet::Kubelet;
use self::rig::{Rig, Shared};
use crate::node;
use crate::shell::{self, Scratch};
use crate::test::{self, Tally};

const BUILD_LIMIT: Duration = Duration::from_hours(1);

/// A `cargo` for the operator's workspace.
pub(crate) fn cargo() -> anyhow::Result<Command> {
    let mut command = shell::cargo();
    command.current_dir(shell::root().join("operator"));
    command.env("CARGO_TARGET_DIR", shell::target()?.join("operator"));
    Ok(command)
}

/// Test the Kubernetes operator under load against a real control plane, with processes as pods
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Raft groups
    #[arg(long, default_value_t = 1)]
    groups: u16,
    /// Test this broker binary instead of building one
    #[arg(long, value_name = "PATH", value_parser = crate::shell::existing_path)]
    binary: Option<PathBuf>,
}

/// The command.
pub(crate) fn operator(args: Args) -> anyhow::Result<()> {
    let mut tally = unit_tests()?;
    ensure!(tally.failed == 0, "the operator's unit tests failed");
    tally.add(run(&args.binary.map_or_else(|| node::tested("queen"), Ok)?, args.groups)?);
    println!("{} passed, 0 failed", tally.passed);
    Ok(())
}

/// Runs the operator's unit tests.
pub(crate) fn unit_tests() -> anyhow::Result<Tally> {
    test::libtest(cargo()?.args(["test", "--locked", "--quiet"]))
}

/// Runs the tests of its alert rules, and every stage.
pub(crate) fn run(binary: &Path, groups: u16) -> anyhow::Result<Tally> {
    shell::must(cargo()?.args(["build", "--locked", "--quiet"]), BUILD_LIMIT)?;
    shell::need(&[("promtool", "prometheus")])?;
    let rules = shell::root().join("deploy/operator/operator.rules.test.yml");
    shell::must(Command::new("promtool").args(["test", "rules"]).arg(rules), BUILD_LIMIT)?;
    Scratch::keep_on_error("operator", |base| on_control_plane(binary, base, groups))?;
    Ok(Tally { passed: stages::STAGES.len() as u64 + 1, failed: 0 })
}

fn on_control_plane(binary: &Path, base: &Path, groups: u16) -> anyhow::Result<()> {
    let mut plane = ControlPlane::start(base)?;
    plane.kubectl("apply --warnings-as-errors -f deploy/operator/install.yaml")?;
    plane.kubectl("wait --for=condition=Established crd/queenclusters.queenmq.com")?;
    plane.kubectl("create namespace queen")?;
    plane.kubectl("label namespace queen pod-security.kubernetes.io/enforce=restricted")?;
    plane.start_controllers()?;
    let (shared, ports) = (Shared::default(), Ports::reserve()?);
    let port = ports.http().port();
    let program = shell::target()?.join("operator/debug/queen-operator");
    let mut rig = Rig::start(&plane, &shared, &program, base, (&ports, groups))?;
    let mut kubelet = Kubelet::new(Api::new(plane.proxy), base, binary);
    let stop = || shared.stop.store(true, Ordering::Relaxed);
    let play_kubelet = || {
        while !shared.stop.load(Ordering::Relaxed) {
            kubelet.sync().inspect_err(|_| stop())?;
            shell::pause(Duration::from_millis(150));
        }
        Ok(())
    };
    thread::scope(|scope| {
        let pusher = scope.spawn(|| load::push(port, &shared.confirmed, &shared.stop));
        let threads = [scope.spawn(play_kubelet), pusher];
        let result = stages::STAGES.iter().try_for_each(|(name, stage)| {
            let started = Instant::now();
            stage(&mut rig).context(*name)?;
            println!("  {name:<30} ok {:>9}", shell::seconds(started));
            anyhow::Ok(())
        });
        stop();
        for thread in threads {
            thread.join().map_err(|_| anyhow!("a thread panicked"))??;
        }
        result
    })?;
    let confirmed = shared.confirmed.load(Ordering::Relaxed);
    println!("  {confirmed} messages confirmed; the operator was killed {} times", rig.kills);
    Ok(())
}
