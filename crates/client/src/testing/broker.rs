//! A real node for a test.

use std::ffi::OsStr;
use std::io::{self, BufRead, BufReader, PipeReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;
use std::{env, fs, thread};

use crate::clock::Moment;
use crate::new_id;

const START_TIME_MAX: Duration = Duration::from_mins(1);
const HOST: &str = "127.0.0.1";

/// A node on a free loopback port, with an empty temporary directory. Dropping it ends the node and deletes its data.
#[derive(Debug)]
pub struct Broker {
    url: String,
    node: Child,
    _directory: Directory,
}

impl Broker {
    /// Starts the program in `QUEEN_BIN`, or else `queen` in the path. It blocks until the node serves requests.
    pub fn start() -> io::Result<Self> {
        let named = env::var_os("QUEEN_BIN").filter(|program| !program.is_empty());
        Self::start_with(named.unwrap_or_else(|| "queen".into()), &[])
    }

    /// Starts this program, with `settings` as environment variables.
    pub fn start_with(program: impl AsRef<OsStr>, settings: &[(&str, &str)]) -> io::Result<Self> {
        let (program, directory) = (Path::new(&program), Directory::create()?);
        let (log, output) = io::pipe()?;
        // The node runs in its own directory, where a relative path would mean something else.
        let is_path = program.components().count() > 1;
        let node =
            Command::new(if is_path { std::path::absolute(program)? } else { program.into() })
                .current_dir(&directory.0)
                // The application's own variables, such as PORT, must not configure the node.
                .env_clear()
                .envs(env::var_os("PATH").map(|path| ("PATH", path)))
                .envs([
                    ("PORT", "0"),
                    ("QUEEN_BIND_ADDR", HOST),
                    ("QUEEN_RAFT_DISK_HIGH_PCT", "100"),
                ])
                .env("QUEEN_RAFT_DIR", directory.0.join("data"))
                .envs(settings.iter().copied())
                .stdin(Stdio::null())
                .stdout(output.try_clone()?)
                .stderr(output)
                .spawn()
                .map_err(|error| {
                    let advice = "install it, or set QUEEN_BIN to its path";
                    let program = program.display();
                    io::Error::new(
                        error.kind(),
                        format!("cannot start {program}: {error}; {advice}"),
                    )
                })?;
        let mut broker = Self { url: String::new(), node, _directory: directory };
        broker.url = wait_for_url(log)?;
        Ok(broker)
    }

    /// The node's URL, such as `http://127.0.0.1:40123`.
    pub fn url(&self) -> &str {
        &self.url
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        if let Err(error) = self.node.kill().and_then(|()| self.node.wait()) {
            tracing::warn!(pid = self.node.id(), "cannot end the broker: {error}");
        }
    }
}

fn wait_for_url(log: PipeReader) -> io::Result<String> {
    let (sender, lines) = mpsc::channel();
    // It reads to the end, also after the receiver is gone, so that the node never blocks on a full pipe.
    thread::Builder::new().spawn(move || {
        for line in BufReader::new(log).split(b'\n').map_while(Result::ok) {
            drop(sender.send(String::from_utf8_lossy(&line).into_owned()));
        }
    })?;
    let (deadline, mut seen) = (Moment::now().plus(START_TIME_MAX), Vec::new());
    while !deadline.has_passed()
        && let Ok(line) = lines.recv_timeout(deadline.remaining())
    {
        if let Some(port) = serving_port(&line) {
            return Ok(format!("http://{HOST}:{port}"));
        }
        seen.push(line);
    }
    Err(io::Error::other(format!("the broker did not start:\n{}", seen.join("\n"))))
}

/// Reads the log line that announces the HTTP listener, as text or as JSON.
fn serving_port(line: &str) -> Option<u16> {
    let is_separator = |letter: char| !letter.is_ascii_alphanumeric();
    let fields = line.split_once("serving")?.1.trim_start_matches(is_separator);
    let address = fields.strip_prefix("address")?.trim_start_matches(is_separator);
    address.strip_prefix(HOST)?.strip_prefix(':')?.split(is_separator).next()?.parse().ok()
}

/// A temporary directory, which is deleted when it is dropped.
#[derive(Debug)]
struct Directory(PathBuf);

impl Directory {
    fn create() -> io::Result<Self> {
        let path = std::path::absolute(env::temp_dir().join(format!("queen-{}", new_id())))?;
        fs::create_dir(&path).map(|()| Self(path))
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.0) {
            tracing::warn!("cannot delete {}: {error}", self.0.display());
        }
    }
}
