//! `cargo xtask deploy`: the command line of `queen-deployment`.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use queen_deployment::{HOST_PROGRAMS, PROGRAMS, Rig, SCENARIOS};

use crate::test::Tally;
use crate::{baseline, node, shell};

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
    let mut tally = Tally { passed: 0, failed: 0 };
    for scenario in SCENARIOS.into_iter().filter(|name| name.contains(only)) {
        shell::need(&HOST_PROGRAMS)?;
        if scenario != "mishaps" {
            shell::need(&PROGRAMS)?;
        }
        let releases: &[Option<&str>] = match scenario {
            "year" => &[Some(baseline::BEFORE_LAST.commit), Some(baseline::LAST.commit)],
            "restore" => &[Some(baseline::LAST.commit)],
            _ => &[None],
        };
        for release in releases {
            if let Err(error) = rig(*release)?.run(scenario, binary, units) {
                println!("{scenario}: {error:#}");
                tally.failed += 1;
            } else {
                tally.passed += 1;
            }
        }
    }
    Ok(tally)
}

fn rig(release: Option<&str>) -> Result<Rig> {
    let released = release.map(|commit| baseline::binary_in(commit.parse()?, "dev", None));
    // Scenarios only read the images, so several runs can share them.
    let _images = shell::lock("deployment")?;
    let rig = Rig::prepare(&shell::root(), &shell::target()?.join("deployment"))?;
    Ok(match released.transpose()? {
        Some(program) => rig.with_release(&program),
        None => rig,
    })
}
