//! Installs the package in projects outside the checkout, and uses it through esbuild, Jest and tsc with their defaults.
//! On Bun, it must say that it is not supported.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};

use super::{LIMIT, built, copy_files, copy_package, npm, source};
use crate::node::{Node, NodeOptions};
use crate::shell::{self, Scratch, must};
use crate::test::Tally;

const MANIFEST: &str = r#"{"devDependencies": {
  "@types/node": "20.19.43", "esbuild": "0.28.2", "jest": "30.5.2", "typescript": "5.9.3"
}}"#;
const BARE: &str = r#"export * from "queen-client"; export * from "queen-client/testing";"#;

/// Tests an installation of the archive, and one of a directory that has never been built.
pub(crate) fn tools(binary: &Path) -> Result<Tally> {
    let (_, archive) = built()?;
    let bun = shell::from_conda("bun", &["bun"], &["bun"])?.join("bun");
    let scratch = Scratch::new("typescript-tools")?;
    ensure!(
        !scratch.path().starts_with(shell::root()),
        "the projects must be outside the checkout"
    );
    let clean = scratch.path().join("clean");
    copy_package(&clean)?;
    let options = NodeOptions::below(scratch.path(), binary)?;
    let node = Node::start(&options)?;
    let mut tally = Tally::default();
    for (name, package) in [("archive", archive), ("path", clean)] {
        let project = scratch.path().join(name);
        copy_files(&source().join("tests/tools"), &project)?;
        fs::write(project.join("package.json"), MANIFEST)?;
        must(npm(&project, &["install"]).arg(package), LIMIT)?;
        let run = |tool: &str, arguments: &[&str]| {
            let mut command = Command::new(project.join("node_modules/.bin").join(tool));
            must(command.args(arguments).current_dir(&project).env("QUEEN_BIN", binary), LIMIT)
        };

        // The declarations must not depend on those of Node.js.
        fs::write(project.join("bare.ts"), BARE)?;
        run("tsc", &["--module", "commonjs", "--typeRoots", "none", "--noEmit", "bare.ts"])?;

        let mut programs = vec![project.join("app.js")];
        run("tsc", &["--module", "commonjs", "app.ts"])?;
        for (format, file) in [("--format=cjs", "bundle.cjs"), ("--format=esm", "bundle.mjs")] {
            // No package can be found from there.
            let bundle = scratch.path().join(file);
            let outfile = format!("--outfile={}", bundle.display());
            run("esbuild", &["app.ts", "--bundle", "--platform=node", format, &outfile])?;
            programs.push(bundle);
        }
        for program in programs {
            let mut command = Command::new("node");
            let output = must(command.arg(&program).env("QUEEN_URL", options.url()), LIMIT)?;
            ensure!(output == "result: 40\n", "{name}, {}:\n{output}", program.display());
            tally.add(Tally::one(true));
        }

        let mut on_bun = Command::new(&bun);
        on_bun.arg(project.join("app.js")).env("QUEEN_URL", options.url());
        let output = shell::capture(&mut on_bun, LIMIT)?.text;
        ensure!(output.contains("InvalidError: Bun is not supported"), "{name}, Bun:\n{output}");
        tally.add(Tally::one(true));

        let output = run("jest", &[])?;
        ensure!(output.contains("1 passed, 1 total"), "{name}, Jest:\n{output}");
        ensure!(!output.contains("did not exit"), "{name}, Jest:\n{output}");
        tally.add(Tally::one(true));
    }
    node.stop()?;
    Ok(tally)
}
