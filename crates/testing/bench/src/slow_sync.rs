//! `--sync-delay-ms`: a library that every server preloads, and that delays its syncs.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use anyhow::{Context, ensure};

use crate::node::{self, Scratch};

static LIBRARY: OnceLock<PathBuf> = OnceLock::new();

/// Compiles the library into a new directory, which must be kept while servers start.
pub(crate) fn enable(base: &Path, delay_ms: f64) -> anyhow::Result<Scratch> {
    let scratch = node::scratch(base)?;
    let dir = scratch.path().canonicalize()?;
    let (source, library) = (dir.join("slow_sync.c"), dir.join("slow_sync.so"));
    std::fs::write(&source, include_str!("slow_sync.c"))?;
    let mut cc = Command::new("cc");
    cc.args(["-shared", "-fPIC", &format!("-DDELAY_NS={:.0}", delay_ms * 1e6), "-o"]);
    let status = cc.arg(&library).arg(&source).status().context("cannot run cc")?;
    ensure!(status.success(), "cannot compile {}", source.display());
    LIBRARY.get_or_init(|| library);
    Ok(scratch)
}

pub(crate) fn preload(command: &mut Command) {
    command.envs(LIBRARY.get().map(|library| ("LD_PRELOAD", library)));
}
