//! Runs the `curl` and `queen` examples of README.md against a fresh node on another port.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Context;

use crate::node::{Node, NodeOptions};
use crate::shell::{self, Scratch, capture};
use crate::test::Tally;

/// Where a node listens when nobody says otherwise, as README.md has it.
const ADDRESS: &str = "localhost:6632";

/// What the lines have to print, in this order.
const PRINTED: [&str; 3] = [r#""status":"queued""#, r#""data":{"orderId":1}"#, r#"{"orderId":2}"#];

/// Runs them; counts what they printed.
pub(crate) fn run(binary: &Path) -> anyhow::Result<Tally> {
    run_page(binary, &shell::root().join("README.md"), true)
}

/// The same for a copy of the README. `queen work` starts its own executable, which an emulated program may be unable to do.
pub(crate) fn run_page(binary: &Path, page: &Path, can_work: bool) -> anyhow::Result<Tally> {
    shell::need(&[("curl", "curl")])?;
    let text = fs::read_to_string(page)?;
    let lines = script(&text).context("README.md has no shell block with curl lines")?;
    let scratch = Scratch::new("readme")?;
    let options = NodeOptions::below(scratch.path(), binary)?;
    let mut node = Node::launch_command(&options, options.command().arg("dev"))?;
    node.wait_serving()?;
    let mut lines = lines.replace(ADDRESS, &options.address.to_string());
    let commands = text.lines().filter_map(|line| line.strip_prefix("queen "));
    for command in commands.filter(|command| !command.starts_with("dev ")) {
        let command =
            if can_work || !command.starts_with("work ") { command } else { "pop invoices" };
        lines.extend(["\"$0\" ", command, "\n"]);
    }
    let mut sh = Command::new("sh");
    sh.args(["-euc", &lines]).arg(binary).env("QUEEN_URL", options.url());
    let done = capture(&mut sh, Duration::from_mins(2))?;
    node.stop()?;
    let (mut tally, mut rest) = (Tally::one(done.status.success()), &*done.text);
    for wanted in PRINTED {
        let after = rest.split_once(wanted).map(|(_, after)| after);
        tally.add(Tally::one(after.is_some()));
        rest = after.unwrap_or(rest);
    }
    if tally.failed > 0 {
        println!("{lines}\n---\n{}", done.text);
    }
    Ok(tally)
}

/// The shell block that talks to a node.
fn script(text: &str) -> Option<&str> {
    let blocks = text.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
    blocks.into_iter().find(|block| block.contains("curl "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_broker_that_the_readme_starts_listens_only_on_loopback() {
        let text = fs::read_to_string(shell::root().join("README.md")).unwrap();
        let start = text.lines().find(|line| line.contains("cargo run")).unwrap();
        assert!(start.ends_with(" -- dev") && !text.contains("--data-dir"), "{start}");
    }

    #[test]
    fn the_block_with_curl() {
        let text = "a\n```sh\ncargo\n```\nb\n```sh\ncurl x\n```\n```python\ncurl \n```\n";
        assert_eq!(script(text), Some("curl x\n"));
        assert_eq!(script("```sh\ncargo\n```"), None);
    }
}
