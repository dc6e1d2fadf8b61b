//! Checks the Rust dependencies of the broker and the operator with cargo-deny and `deny.toml`.

use std::time::Duration;

use anyhow::Result;

use crate::shell;

const LIMIT: Duration = Duration::from_mins(15);
const VERSION: &str = "0.19.0";

pub(crate) fn licenses_and_sources() -> Result<()> {
    check(&["licenses", "sources"])
}

/// Downloads the advisory database, so its result can change without a commit.
pub(crate) fn advisories() -> Result<()> {
    check(&["advisories"])
}

fn check(checks: &[&str]) -> Result<()> {
    let package = format!("cargo-deny={VERSION}");
    let bin = shell::from_conda(&format!("cargo-deny-{VERSION}"), &[&package], &["cargo-deny"])?;
    for manifest in ["Cargo.toml", "operator/Cargo.toml"] {
        let mut deny = shell::as_cargo(bin.join("cargo-deny"));
        deny.args(["--locked", "--manifest-path", manifest, "check", "--hide-inclusion-graph"]);
        shell::must(deny.arg("--config").arg(shell::root().join("deny.toml")).args(checks), LIMIT)?;
    }
    Ok(())
}
