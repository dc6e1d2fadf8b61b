//! Runs the Python tests that need Postgres, those of the outbox example and of Django, against a server that has only a private socket.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use queen_testkit::wait::until;
use rustix::process::Signal;

use crate::libraries::python;
use crate::shell::{self, Running, Scratch};
use crate::test::Tally;

const LIMIT: Duration = Duration::from_mins(2);
const PROGRAMS: [&str; 4] = ["initdb", "postgres", "pg_isready", "pg_dump"];
/// Where Debian installs it. That directory is not on the path of an ordinary user.
const PGBOUNCER: &str = "/usr/sbin/pgbouncer";
/// In `clients/python`.
const FILES: [&str; 2] = ["tests/outbox.py", "tests/frameworks.py"];
/// The user and group `nobody`. Postgres refuses to run as root.
const NOBODY: u32 = 65_534;

/// Starts the server, runs `FILES`, and stops the server.
pub(crate) fn run(binary: &Path) -> Result<Tally> {
    let environment = python::environment("outbox-requirements.txt", "outbox-venv")?;
    shell::need(&[(PGBOUNCER, "pgbouncer")])?;
    let (programs, scratch) = (programs()?, Scratch::new("outbox")?);
    let (home, data) = (scratch.path(), scratch.path().join("data"));
    let is_root = fs::metadata(home)?.uid() == 0;
    if is_root {
        chown(home, Some(NOBODY), Some(NOBODY))?;
    }
    let program = |name: &str| {
        let mut command = Command::new(programs.join(name));
        command.current_dir(home).env_clear();
        if is_root {
            command.uid(NOBODY).gid(NOBODY);
        }
        command
    };

    let mut initdb = program("initdb");
    initdb.args(["--no-sync", "--auth=trust", "--username=postgres", "--encoding=UTF8"]);
    shell::must(initdb.arg(&data), LIMIT)?;
    let mut postgres = program("postgres");
    postgres.args(["-c", "listen_addresses=", "-c", "unix_socket_permissions=0700"]);
    let log = home.join("postgres.log");
    let mut server = Running::logged(postgres.arg("-D").arg(&data).arg("-k").arg(home), &log)?;
    let url = format!("host='{}' port=5432 user=postgres dbname=postgres", home.display());
    let is_ready =
        || Ok(shell::capture(program("pg_isready").args(["-d", &url]), LIMIT)?.status.success());
    until("PostgreSQL to start", is_ready)
        .with_context(|| fs::read_to_string(&log).unwrap_or_default())?;

    let mut pytest = environment.command();
    pytest.env("DATABASE_URL", &url).env("PGBOUNCER_BIN", PGBOUNCER);
    pytest.env("PG_DUMP_BIN", programs.join("pg_dump"));
    let tally = python::pytest(&mut pytest, &FILES, binary);
    server.signal(Signal::INT)?;
    server.wait(LIMIT)?;
    tally
}

/// The directory of Debian's server if one is installed, and otherwise of conda-forge's.
fn programs() -> Result<PathBuf> {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let installed = versions.map(|version| version.path().join("bin"));
    match installed.filter(|bin| PROGRAMS.iter().all(|name| bin.join(name).is_file())).max() {
        Some(bin) => Ok(bin),
        None => shell::from_conda("postgresql", &["postgresql"], &PROGRAMS),
    }
}
