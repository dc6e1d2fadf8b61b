//! Runs the deployment guide on real systemd, podman and proxies, for `cargo xtask deploy`.
//!
//! A scenario is what an operator types, so it is a shell script in `scripts/`. It is the first
//! process of its own namespaces: its end removes every process, mount and interface that it made.
#![forbid(unsafe_code)]
#![expect(clippy::missing_errors_doc, reason = "an error fails the test and describes itself")]

mod cgroup;
mod guide;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Result, ensure};
use queen_testkit::process::{Running, must, tail};
use queen_testkit::scratch::Scratch;

use crate::cgroup::Cgroup;

/// The names of the scenarios.
pub const SCENARIOS: [&str; 8] =
    ["units", "installer", "systemd", "compose", "proxies", "restore", "year", "mishaps"];

/// The programs that every scenario needs, each with its Debian package.
pub const HOST_PROGRAMS: [(&str, &str); 4] = [
    ("mmdebstrap", "mmdebstrap"),
    ("systemd-nspawn", "systemd-container"),
    ("ip", "iproute2"),
    ("faketime", "faketime"),
];

/// The further programs of the scenarios other than `mishaps`.
pub const PROGRAMS: [(&str, &str); 7] = [
    ("nginx", "nginx-light"),
    ("haproxy", "haproxy"),
    ("prometheus", "prometheus"),
    ("openssl", "openssl"),
    ("curl", "curl"),
    ("jq", "jq"),
    ("xz", "xz-utils"),
];

const SCRIPTS: &str = "crates/testing/deployment/scripts";
const LIMIT: Duration = Duration::from_mins(30);

/// A checkout, and the images that its scenarios start from.
#[derive(Debug)]
pub struct Rig {
    repository: PathBuf,
    images: PathBuf,
    released: Option<PathBuf>,
}

impl Rig {
    /// Builds the images in `images`, unless the same script has built them before.
    pub fn prepare(repository: &Path, images: &Path) -> Result<Self> {
        let script = repository.join(SCRIPTS).join("images.sh");
        let stamp = images.join("built-by");
        if fs::read(&stamp).ok() != Some(fs::read(&script)?) {
            if images.exists() {
                fs::remove_dir_all(images)?;
            }
            fs::create_dir_all(images)?;
            must(Command::new("bash").arg(&script).arg(images), LIMIT)?;
            fs::copy(script, stamp)?;
        }
        Ok(Self { repository: repository.into(), images: images.into(), released: None })
    }

    /// Names the program of a release, which the scenarios `year` and `restore` need.
    #[must_use]
    pub fn with_release(self, program: &Path) -> Self {
        Self { released: Some(program.into()), ..self }
    }

    /// Runs one scenario, which prints a line for each step. `units` stands in for `deploy/`.
    pub fn run(&self, scenario: &str, binary: &Path, units: Option<&Path>) -> Result<()> {
        Scratch::keep_on_error("deploy", |home| {
            guide::extract(&self.repository.join("docs"), &home.join("guide"))?;
            let log = home.join("log");
            let cgroup = Cgroup::create()?;
            let mut command = cgroup.command("unshare");
            command
                .args(["--net", "--mount", "--pid", "--cgroup", "--ipc", "--uts"])
                .args(["--fork", "--kill-child", "--mount-proc", "bash"])
                .arg(self.repository.join(SCRIPTS).join("rig.sh"))
                .arg(scenario)
                .current_dir(home)
                .env_clear()
                .env("PATH", std::env::var_os("PATH").unwrap_or_default())
                .env("REPOSITORY", &self.repository)
                .env("IMAGES", &self.images)
                .env("BINARY", binary)
                .envs(self.released.iter().map(|program| ("RELEASED", program)))
                .env("UNITS", units.unwrap_or(&self.repository.join("deploy")))
                .stdin(Stdio::null())
                .stderr(File::create(&log)?);
            let status = Running::start(&mut command).and_then(|mut script| script.wait(LIMIT));
            cgroup.remove()?;
            ensure!(status?.success(), "\n{}", tail(&String::from_utf8_lossy(&fs::read(log)?), 60));
            Ok(())
        })
    }
}
