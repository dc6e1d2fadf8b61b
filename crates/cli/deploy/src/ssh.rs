//! Runs scripts on a host as root, through the user's own `ssh`.
//!
//! An option on the command line would override `~/.ssh/config`, so the only one is `-T`, which
//! keeps the input intact, and the time limit is enforced here.

use std::io::{BufRead, BufReader, Read, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result, bail, ensure};

/// The time for a script that only reads. It includes a login that asks for a passphrase.
pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_mins(1);

/// Separates a script's output from whatever the login prints, and proves that sudo has agreed.
const STARTED: &str = "queen-deploy: started\n";
/// Its argument is from [`for_any_shell`].
const AS_ROOT: &str = r#"text=$(printf "$0"); [ "$(id -u)" = 0 ] && exec sh -ec "$text"; exec sudo -n sh -ec "$text""#;
const SSH_FAILED: i32 = 255;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The error for a host that ssh cannot reach or log in to, or that does not finish in time.
#[derive(Debug)]
pub(crate) struct Unreachable(String);

impl std::fmt::Display for Unreachable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Unreachable {}

/// A script for `sh -e`. Its text is on a command line, so secrets belong in its input.
pub(crate) struct Script {
    text: String,
    input: Vec<u8>,
    timeout: Duration,
    is_shown: bool,
}

/// The name and the text of a file.
pub(crate) type Change = (&'static str, String);

enum Line {
    Output(String),
    Error(String),
}

impl Script {
    pub(crate) fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), input: Vec::new(), timeout: QUERY_TIMEOUT, is_shown: false }
    }

    /// A script that runs in a private copy of `folder`, which is removed afterwards.
    pub(crate) fn in_folder(folder: &Path, text: &str) -> Result<Self> {
        Self::in_changed_folder(folder, &[], text)
    }

    /// As [`Self::in_folder`], with other contents for some files.
    pub(crate) fn in_changed_folder(folder: &Path, changes: &[Change], text: &str) -> Result<Self> {
        // /tmp, /var and /run often forbid running programs.
        Ok(Self::unpacking("/usr/local", text).input(archive(folder, changes, |_| true)?))
    }

    /// As [`Self::in_folder`], but without the program, and without writing to a disk.
    pub(crate) fn in_text_files(folder: &Path, text: &str) -> Result<Self> {
        Ok(Self::unpacking("/run", text).input(archive(folder, &[], |name| name != "queen")?))
    }

    fn unpacking(parent: &str, text: &str) -> Self {
        Self::new(format!(
            "copy=$(mktemp -d {parent}/.queen-deploy.XXXXXX); trap 'rm -rf \"$copy\"' EXIT; \
             trap 'exit 1' HUP INT PIPE TERM; cd \"$copy\"; tar -xmf -; {text}"
        ))
    }

    pub(crate) fn input(self, input: Vec<u8>) -> Self {
        Self { input, ..self }
    }

    pub(crate) fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Prints the script's standard error as it comes, instead of putting it in the error.
    pub(crate) fn shown(self) -> Self {
        Self { is_shown: true, ..self }
    }

    /// Returns the standard output. The error may be [`Unreachable`].
    pub(crate) fn run(self, host: &str) -> Result<String> {
        let text = format!("echo {}; {}", STARTED.trim_end(), self.text);
        let mut ssh = Command::new("ssh");
        ssh.args(["-T", "--", host, &format!("sh -c '{AS_ROOT}' '{}'", for_any_shell(&text))]);
        self.run_with(ssh, host)
    }

    fn run_with(self, mut ssh: Command, host: &str) -> Result<String> {
        let Self { input, timeout, is_shown, .. } = self;
        ssh.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = ssh.spawn().context("cannot run ssh")?;
        let mut stdin = child.stdin.take().context("ssh has no input")?;
        // The write fails only if ssh has ended, and then its exit code gives the reason.
        thread::spawn(move || stdin.write_all(&input));
        let (sender, lines) = mpsc::channel();
        let reader = forward(child.stdout.take(), sender.clone(), Line::Output);
        forward(child.stderr.take(), sender, Line::Error);

        let started = Instant::now();
        let mut output = String::new();
        let mut errors = String::new();
        let status = loop {
            // A shared connection can keep standard error open after ssh has ended.
            let ended = child.try_wait()?.filter(|_| reader.is_finished());
            match (lines.recv_timeout(POLL_INTERVAL), ended) {
                (Ok(Line::Output(line)), _) => output += &line,
                (Ok(Line::Error(line)), _) if is_shown => crate::say(line.trim_end()),
                (Ok(Line::Error(line)), _) => errors += &line,
                (Err(_), Some(status)) => break status,
                (Err(RecvTimeoutError::Timeout), None) => {}
                (Err(RecvTimeoutError::Disconnected), None) => crate::pause(POLL_INTERVAL / 20),
            }
            if ended.is_none() && started.elapsed() > timeout {
                child.kill()?;
                child.wait()?;
                let limit = humantime::format_duration(timeout);
                bail!(Unreachable(format!("{host} has not finished within {limit}")));
            }
        };

        let reason = match errors.trim() {
            "" if is_shown => "see the lines above".to_owned(),
            "" => status.to_string(),
            text => text.strip_prefix(&format!("{host}: ")).unwrap_or(text).to_owned(),
        };
        if status.code().is_none_or(|code| code == SSH_FAILED) {
            bail!(Unreachable(format!("cannot reach {host}: {reason}")));
        }
        let Some((_, output)) = output.split_once(STARTED) else {
            ensure!(
                reason.contains("sudo"),
                "the login on {host} has not run the command ({reason}): check that `ssh {host} \
                 sh -c true` works"
            );
            bail!(
                "cannot become root on {host} ({reason}): allow sudo without a password, set \
                 `User root` in ~/.ssh/config, or see \"Without queen deploy\" in docs/service.md"
            );
        };
        ensure!(status.success(), "{host} has failed: {reason}");
        Ok(output.to_owned())
    }
}

fn forward(
    pipe: Option<impl Read + Send + 'static>,
    sender: Sender<Line>,
    kind: fn(String) -> Line,
) -> thread::JoinHandle<()> {
    thread::spawn(move || {
        let lines = pipe.into_iter().flat_map(|pipe| BufReader::new(pipe).split(b'\n'));
        for line in lines.map_while(Result::ok) {
            if sender.send(kind(format!("{}\n", String::from_utf8_lossy(&line)))).is_err() {
                break;
            }
        }
    })
}

/// The files of `folder` as a tar archive, for root alone.
fn archive(folder: &Path, changes: &[Change], is_wanted: fn(&str) -> bool) -> Result<Vec<u8>> {
    let unreadable = |path: &Path| format!("cannot read {}", path.display());
    let mut archive = tar::Builder::new(Vec::new());
    for entry in fs::read_dir(folder).with_context(|| unreadable(folder))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        // install.sh ignores hidden files too.
        if name.starts_with('.') || !is_wanted(&name) {
            continue;
        }
        let content = match changes.iter().find(|(changed, _)| *changed == name) {
            Some((_, text)) => text.clone().into_bytes(),
            None => fs::read(entry.path()).with_context(|| unreadable(&entry.path()))?,
        };
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(if name == "queen" { 0o700 } else { 0o600 });
        header.set_uid(0);
        header.set_gid(0);
        archive.append_data(&mut header, &name, &*content)?;
    }
    Ok(archive.into_inner()?)
}

/// A format for `printf` that every login shell leaves unchanged between single quotes. There, csh
/// refuses a line break and expands `!`, and fish interprets a backslash before another or a quote.
fn for_any_shell(text: &str) -> String {
    let escape = |byte: u8| match byte {
        b' '..=b'~' if !br"'\!%".contains(&byte) => char::from(byte).to_string(),
        _ => format!("\\{byte:03o}"),
    };
    text.bytes().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(line: &str) -> Command {
        let mut shell = Command::new("sh");
        shell.args(["-c", line]);
        shell
    }

    #[test]
    fn the_output_starts_after_the_text_of_the_login() {
        let word = "it's $HOME `x`";
        let quoted = queen_shell::for_script(word);
        let ssh = shell(&format!("printf Welcome; echo {STARTED}cat; echo {quoted}"));
        let output = Script::new("").input(b"input\n".to_vec()).run_with(ssh, "a").unwrap();
        assert_eq!(output, format!("input\n{word}\n"));
    }

    #[test]
    fn a_script_has_nothing_that_a_login_shell_would_change() {
        let text = "echo 'it'\\''s' 100%s !$ \\n ü\n\t1";
        let format = for_any_shell(text);
        assert!(!format.contains(['\'', '!', '\n']) && !format.contains(r"\\"), "{format}");
        assert_eq!(shell(&format!("printf '{format}'")).output().unwrap().stdout, text.as_bytes());
    }

    #[test]
    fn a_host_that_is_down_or_hangs_is_unreachable() {
        for line in ["exit 255", "exec sleep 60"] {
            let script = Script::new("").timeout(Duration::from_millis(100));
            assert!(script.run_with(shell(line), "a").unwrap_err().is::<Unreachable>());
        }
    }

    #[test]
    fn a_sudo_that_wants_a_password_gets_a_remedy() {
        let ssh = shell("echo sudo: a password is required >&2; exit 1");
        let error = Script::new("").run_with(ssh, "a").unwrap_err();
        assert!(!error.is::<Unreachable>());
        assert!(error.to_string().contains("allow sudo without a password"), "{error}");
        let ssh = shell("echo This account is currently not available. >&2; exit 1");
        assert!(!Script::new("").run_with(ssh, "a").unwrap_err().to_string().contains("sudo"));
    }
}
