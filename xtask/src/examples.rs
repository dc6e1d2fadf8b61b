//! Runs the programs in `examples/` against a real node, and checks that the guides quote them exactly.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};

use crate::node::{Node, NodeOptions};
use crate::python::Python;
use crate::shell::{self, Scratch, capture};
use crate::test::Tally;

const LIMIT: Duration = Duration::from_mins(1);
/// The module that the Node.js programs import.
const LIBRARY: &str = "queen.mjs";
const GUIDES: &[&str] = &[
    "workers",
    "retries",
    "transactions",
    "kv-locks-timers",
    "limits",
    "autoscaling",
    "filters",
    "headers",
    "recurring-timers",
];

const RETRIES: &str = "payment-1: attempt 1\npayment-1: attempt 2\npayment-1: attempt 3\npayment-2: attempt 1\n\
                       dead letter payment-1: card declined\n";

/// What a program must print.
fn expected(file: &str) -> Option<String> {
    let text = match file.split_once('.')? {
        ("worker", _) => "customer-42: order 1\ncustomer-42: order 2\ncustomer-42: order 3\n",
        ("retries", "py") => RETRIES,
        ("retries", _) => return Some(format!("{RETRIES}replayed: expired card\n")),
        ("filters", _) => "pending: 2\npayment-1: 120\npayment-3: 300\n",
        ("limits", _) => "acme: 429\nglobex: 200\nacme: 200\nacme: 200\nworkers needed: 0\n",
        ("schedule", _) => {
            "start 1: scheduled\nstart 2: rescheduled\nsales report 1\nsales report 2\nsales report 3\ncancelled\n"
        }
        ("headers", _) => {
            "event-1: payment\nevent-2: refund\nrefund of order 2, trace 0af7651916cd43dd8448eb211c80319c\n"
        }
        ("pipeline", _) => {
            "repeated transaction: rolled back\ninvoice-order-1: 10\ninvoice-order-2: 20\ninvoice-order-3: 30\nrevenue: 60\n"
        }
        ("coordination", _) => {
            "set items to 2: applied\nset items to 3: conflict\nguarded write: committed\nreminder for order 17\n"
        }
        _ => return None,
    };
    Some(text.to_owned())
}

/// Each program and each guide counts as one test. All programs share a node, so each must clean up after its twin.
pub(crate) fn run(binary: &Path, python: &Python) -> anyhow::Result<Tally> {
    shell::need(&[("node", "nodejs")])?;
    let scratch = Scratch::new("examples")?;
    let options = NodeOptions::below(scratch.path(), binary)?;
    let node = Node::start(&options)?;
    let (mut results, mut sources) = (Vec::new(), String::new());
    for path in files()? {
        sources.push_str(&unindented(&fs::read_to_string(&path)?));
        if !path.ends_with(LIBRARY) {
            results.push(run_program(&path, python, &options.url()));
        }
    }
    node.stop()?;
    results.extend(GUIDES.iter().map(|guide| check_guide(guide, &sources)));
    let mut tally = Tally::default();
    for result in results {
        tally.add(Tally::one(result.inspect_err(|error| println!("{error:#}")).is_ok()));
    }
    Ok(tally)
}

fn files() -> anyhow::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for language in ["python", "node"] {
        for entry in fs::read_dir(shell::root().join("examples").join(language))? {
            files.push(entry?.path());
        }
    }
    files.retain(|path| path.extension().is_some_and(|kind| kind == "py" || kind == "mjs"));
    files.sort();
    Ok(files)
}

fn run_program(path: &Path, python: &Python, url: &str) -> anyhow::Result<()> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let expected = expected(&name).with_context(|| format!("{name} has no expected output"))?;
    let is_python = path.extension().is_some_and(|kind| kind == "py");
    let mut command = if is_python { python.command() } else { Command::new("node") };
    let done = capture(command.arg(path).env("QUEEN_URL", url).env_remove("QUEEN_TOKEN"), LIMIT)?;
    // The Python client prints its own status lines.
    ensure!(done.status.success() && done.text.contains(&expected), "{name}:\n{}", done.text);
    Ok(())
}

fn check_guide(guide: &str, sources: &str) -> anyhow::Result<()> {
    let text = fs::read_to_string(shell::root().join(format!("docs/{guide}.md")))?;
    let blocks = ["```python\n", "```js\n"].into_iter().flat_map(|fence| text.split(fence).skip(1));
    let blocks: Vec<&str> = blocks.filter_map(|rest| rest.split("```").next()).collect();
    ensure!(!blocks.is_empty(), "docs/{guide}.md quotes no example");
    for block in blocks {
        ensure!(
            sources.contains(&unindented(block)),
            "docs/{guide}.md: not in examples/:\n{block}"
        );
    }
    Ok(())
}

fn unindented(text: &str) -> String {
    text.lines().flat_map(|line| [line.trim_start(), "\n"]).collect()
}
