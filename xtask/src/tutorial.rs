//! Types the `console` blocks of a guide into a shell, and waits for their output.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::path::{self, Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use queen_testkit::ports::Ports;
use queen_testkit::wait::{LIMIT, retry};

use crate::dashboard::Browser;
use crate::node::NodeOptions;
use crate::shell::{self, Running, Scratch};
use crate::test::Tally;
use crate::{docs, libraries};

const SCREENSHOT: &str = "tutorial-key.png";
/// The shell prints this and the exit code after each command.
const MARKER: &str = "exit code ";
/// A block that starts so only reads. It is repeated, because a job prints before its commit.
const READS: [&str; 2] = ["$ queen kv get ", "$ queen job "];
/// The port of the webhook receiver, which is replaced by a free one.
const RECEIVER_PORT: &str = "8642";
/// A rate limit makes the block with this text last at least `RATE_WAIT_S`.
const RATE_LIMITED: &str = "order-6: 200";
const RATE_WAIT_S: u64 = 4;
/// The background processes end with the shell, also after a failure.
const PRELUDE: &str =
    r#"trap 'kill -9 $(jobs -p)' EXIT; shopt -s expand_aliases; alias queen='"$1"' python='"$2"'"#;

/// Runs `docs/NAME.md` in a copy of `examples/NAME`. Each block counts as one test.
/// With a browser, this also takes the page's screenshot.
pub(crate) fn run(name: &str, binary: &Path, browser: Option<&Browser>) -> Result<Tally> {
    let page = fs::read_to_string(shell::root().join(format!("docs/{name}.md")))?;
    let scratch = Scratch::new(name)?;
    let ports = Ports::reserve()?;
    let files = queen_tidy::files::read(&shell::root().join("examples").join(name))?;
    for file in files.iter().filter(|file| file.is("py") || file.is("toml")) {
        let text = file.text.replace(RECEIVER_PORT, &ports.http().port().to_string());
        fs::write(scratch.path().join(&file.name), text)?;
    }
    let mut terminal = Terminal::open(scratch.path(), binary)?;
    let mut tally = Tally::default();
    for section in page.split("```console\n").skip(1) {
        let (block, prose) = section.split_once("```").context("a block does not end")?;
        let start = terminal.output(0)?.len();
        let entered = Instant::now();
        terminal.enter(block)?;
        retry(|| {
            let output = terminal.output(start)?;
            let is_complete = shows(&output, block);
            if !is_complete && READS.iter().any(|read| block.starts_with(read)) {
                terminal.enter(block)?;
            }
            ensure!(
                is_complete,
                "the page has:\n{block}the shell has:\n{}",
                shell::tail(&output, 20)
            );
            Ok(())
        })?;
        if block.contains(RATE_LIMITED) {
            ensure!(entered.elapsed().as_secs() >= RATE_WAIT_S, "no delay in:\n{block}");
        }
        if prose.contains(SCREENSHOT) {
            terminal.wait_for_hold()?;
            if let Some(browser) = browser {
                browser.picture("stuck-key", &terminal.node, &docs::image(SCREENSHOT))?;
            }
        }
        tally.passed += 1;
    }
    Ok(tally)
}

struct Terminal {
    shell: Running,
    transcript: PathBuf,
    node: NodeOptions,
}

impl Terminal {
    fn open(directory: &Path, binary: &Path) -> Result<Self> {
        let node = NodeOptions::below(directory, binary)?.set("QUEEN_SERVER_ID", "queen-1");
        let python = libraries::python::with_library()?;
        let transcript = directory.join("transcript");
        let file = File::options().create(true).append(true).open(&transcript)?;
        let mut bash = Command::new("bash");
        bash.arg("-s").arg(path::absolute(binary)?).arg(python.get_program());
        bash.env_clear().env("QUEEN_URL", node.url()).current_dir(directory);
        for command in [&node.command(), &python] {
            bash.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
        }
        bash.stdin(Stdio::piped()).stdout(file.try_clone()?).stderr(file);
        let mut terminal = Self { shell: Running::start(&mut bash)?, transcript, node };
        terminal.execute(PRELUDE)?;
        Ok(terminal)
    }

    /// Runs the commands of a block. A person is slower than a kill, so this waits.
    fn enter(&mut self, block: &str) -> Result<()> {
        for command in block.lines().filter_map(|line| line.strip_prefix("$ ")) {
            self.execute(command)?;
            if command.contains("kill -9 ") {
                self.execute("wait")?;
            }
        }
        Ok(())
    }

    fn wait_for_hold(&mut self) -> Result<()> {
        retry(|| self.execute("queen keys | grep '^!.* initech .* held .*card declined'"))
    }

    fn execute(&mut self, command: &str) -> Result<()> {
        let start = self.output(0)?.len();
        let input = self.shell.child().stdin.as_mut().context("the shell has no input")?;
        writeln!(input, "{command}\necho \"{MARKER}$?\"")?;
        let output = retry(|| {
            let output = self.output(start)?;
            ensure!(output.contains(MARKER), "`{command}` does not end:\n{output}");
            Ok(output)
        })?;
        ensure!(output.contains(&format!("{MARKER}0\n")), "`{command}` failed:\n{output}");
        Ok(())
    }

    fn output(&self, start: usize) -> Result<String> {
        Ok(fs::read_to_string(&self.transcript)?.split_off(start))
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // At the end of its input the shell runs its trap. A kill would leave the broker running.
        drop(self.shell.child().stdin.take());
        if let Err(error) = self.shell.wait(LIMIT) {
            println!("the tutorial's shell: {error:#}");
        }
    }
}

/// Whether the output has the block's lines. Times and the order between customers may differ.
fn shows(output: &str, block: &str) -> bool {
    let mut unread = BTreeMap::new();
    block.lines().filter(|line| !line.starts_with("$ ")).map(without_time).all(|wanted| {
        let customer = wanted.split(' ').next();
        let lines = unread.entry(customer).or_insert_with(|| output.lines());
        lines.any(|line| fits(without_time(line), wanted))
    })
}

/// An ellipsis in `wanted` stands for any text.
fn fits(line: &str, wanted: &str) -> bool {
    let Some((start, rest)) = wanted.split_once('…') else { return line == wanted };
    let Some(line) = line.strip_prefix(start) else { return false };
    (0..=line.len()).filter_map(|at| line.get(at..)).any(|end| fits(end, rest))
}

fn without_time(line: &str) -> &str {
    let is_time = |word: &str| word.split(':').map(str::len).eq([2; 3]);
    line.split_once(' ').filter(|(word, _)| is_time(word)).map_or(line, |(_, rest)| rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_customer_needs_all_its_lines_in_order() {
        let block = "$ run\n10:00:00 a 1\n10:00:00 b 1\n10:00:01 a 2\n";
        assert!(shows("11:11:11 b 1\nother\n11:11:11 a 1\n11:11:12 a 2\n", block));
        assert!(!shows("a 2\na 1\nb 1\n", block));
        assert!(!shows("a 1\na 2\n", block));
    }
}
