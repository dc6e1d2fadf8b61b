//! The packages of the client libraries. Go has no package file: it installs from git or an archive.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::{LIMIT, VERSION, wheels, write_checksums};
use crate::libraries::typescript;
use crate::shell;

/// Writes the packages and their checksums into `out`, and returns the files.
pub(super) fn pack(out: &Path) -> Result<Vec<PathBuf>> {
    let mut made = vec![wheels::pack_library(out)?];
    let (_, npm_package) = typescript::built()?;
    for package in [npm_package, rust_package()?] {
        let copy = out.join(package.file_name().context("a package has no name")?);
        fs::copy(package, &copy)?;
        made.push(copy);
    }
    made.push(write_checksums(out, &format!("queen-client-{VERSION}"), &made)?);
    Ok(made)
}

fn rust_package() -> Result<PathBuf> {
    let mut cargo = shell::cargo();
    // Like the other packages, it is made from the working tree. The tests compile the library.
    cargo.args(["package", "--locked", "--allow-dirty", "--no-verify", "-p", "queen-client"]);
    shell::must(&mut cargo, LIMIT)?;
    Ok(shell::target()?.join(format!("package/queen-client-{VERSION}.crate")))
}
