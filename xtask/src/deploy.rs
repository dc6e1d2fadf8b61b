//! `cargo xtask deploy`: the command line of `queen-deployment`.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use queen_deployment::{PROGRAMS, Rig, SCENARIOS};

use crate::test::Tally;
use crate::{baseline, node, shell};

/// The scenario `year` tests what the files of 0.5.0 cannot do before their upgrade.
const YEAR_RELEASE: &str = "cf84d292";

/// Run the deployment guide on systemd and Compose hosts, and test the units and the proxies
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Run only this scenario
    #[arg(long, value_parser = SCENARIOS)]
    only: Option<String>,
    /// Test this broker binary instead of building one
    #[arg(long, value_name = "PATH", value_parser = shell::existing_path)]
    binary: Option<PathBuf>,
    /// Give the scenario `units` this directory instead of deploy/
    #[arg(long, value_name = "DIR", value_parser = shell::existing_path)]
    units: Option<PathBuf>,
}

pub(crate) fn deploy(args: Args) -> Result<()> {
    let binary = args.binary.map_or_else(|| node::tested("queen"), Ok)?;
    let tally = run(&binary, &args.only.unwrap_or_default(), args.units.as_deref())?;
    ensure!(tally.failed == 0, "{} of the scenarios failed", tally.failed);
    Ok(())
}

pub(crate) fn run(binary: &Path, only: &str, units: Option<&Path>) -> Result<Tally> {
    ensure!(rustix::process::geteuid().is_root(), "the containers need root");
    shell::need(&PROGRAMS)?;
    let released = baseline::binary_in(YEAR_RELEASE.parse()?, "dev", None)?;
    let images = shell::lock("deployment")?;
    let rig =
        Rig::prepare(&shell::root(), &shell::target()?.join("deployment"))?.with_release(&released);
    // Scenarios only read the images, so several runs can share them.
    drop(images);
    let mut tally = Tally { passed: 0, failed: 0 };
    for scenario in SCENARIOS.into_iter().filter(|name| name.contains(only)) {
        if let Err(error) = rig.run(scenario, binary, units) {
            println!("{scenario}: {error:#}");
            tally.failed += 1;
        } else {
            tally.passed += 1;
        }
    }
    Ok(tally)
}
