//! `queen store same-history`: tells `queen backup --keep` which backups it may delete.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use queen_groups::layout;
use queen_io::RealDisk;
use queen_state::Lineage;
use queen_store::{Checkpoint, ImageStore};
use queen_terminal::failure::Failure;
use queen_terminal::output::Output;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// A backup directory.
    backup: PathBuf,
    /// The names of other backups beside it.
    names: Vec<String>,
}

pub(super) fn run(args: &Args) -> Result<ExitCode, Failure> {
    let own = lineage(&args.backup)?;
    let mut output = Output::new();
    for name in &args.names {
        match lineage(&args.backup.with_file_name(name)) {
            Ok(other) if own.continues(&other) => output.line(name)?,
            Ok(_) => {}
            Err(Failure::Said(reason)) => {
                queen_cli::note(&format!("the history of {name} cannot be read: {reason}"));
            }
            Err(failure) => return Err(failure),
        }
    }
    output.flush()?;
    Ok(ExitCode::SUCCESS)
}

/// A backup's checkpoints cover all of its entries, so its logs are not read.
fn lineage(backup: &Path) -> Result<Lineage, Failure> {
    let mut lineage = Lineage::default();
    for group in 0..crate::groups::count(backup)? {
        let path = layout::group_dir(backup, group).join("store").join("data.mdb");
        ImageStore::of_file(Arc::new(RealDisk), &path)
            .load(&mut |table, key, row| lineage.add(table, key, row).map_err(|it| it.to_string()))
            .map_err(|error| Failure::said(error.to_string()))?;
    }
    Ok(lineage)
}
