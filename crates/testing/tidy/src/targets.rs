//! Checks that follow each Cargo target's `mod` declarations: no test or example is left out, and no crate is too large.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Context;
use serde_json::Value;

use super::files::SourceFile;
use super::{Finding, array};

/// The limit for a crate: all lines of its libraries and programs, including comments and blank lines, except for
/// `#[cfg(test)]` modules, whether they are inline or in files of their own.
const CRATE_LINES_MAX: usize = 14_000;

/// A file of a target.
struct Module<'a> {
    file: &'a SourceFile,
    /// Whether it is compiled only for tests.
    is_test: bool,
}

pub(super) fn check(metadata: &Value, files: &[SourceFile]) -> anyhow::Result<Vec<Finding>> {
    let relative = |value: &Value, key: &str| {
        let root = metadata.get("workspace_root")?.as_str()?;
        Some(Path::new(value.get(key)?.as_str()?).strip_prefix(root).ok()?.to_str()?.to_owned())
    };
    let mut findings = Vec::new();
    for package in array(metadata, "packages")? {
        let manifest =
            relative(package, "manifest_path").context("a package without a manifest")?;
        let mut lines = BTreeMap::new();
        for target in array(package, "targets")? {
            let root = relative(target, "src_path").context("a target without a source file")?;
            let is_off = |key: &str| target.get(key) == Some(&Value::Bool(false));
            for Module { file, is_test } in modules(files, &root, &mut findings) {
                if let Some(line) = first_test(&file.text).filter(|_| is_off("test")) {
                    let text = format!(
                        "this test never runs: its target in {manifest} has `test = false`"
                    );
                    findings.push(Finding::new(&file.name, line, text));
                }
                if let Some(line) =
                    first_example(&file.text).filter(|_| is_test || is_off("doctest"))
                {
                    let text = "this example never runs: put it in a library without `doctest = false`, or mark it as `text`";
                    findings.push(Finding::new(&file.name, line, text));
                }
                if !is_test && file.name.starts_with(&manifest.replace("Cargo.toml", "src/")) {
                    lines.insert(&file.name, lines_without_tests(&file.text));
                }
            }
        }
        let lines: usize = lines.values().sum();
        if lines > CRATE_LINES_MAX {
            let text = format!(
                "{lines} lines without tests, more than {CRATE_LINES_MAX}: split the crate"
            );
            findings.push(Finding::new(&manifest, 0, text));
        }
    }
    Ok(findings)
}

/// The files of the target whose root is `root`. A module without a file is a finding, because it would not be checked.
fn modules<'a>(
    files: &'a [SourceFile],
    root: &str,
    findings: &mut Vec<Finding>,
) -> Vec<Module<'a>> {
    let find = |name: &str| files.iter().find(|file| file.name == name);
    let mut open = Vec::from_iter(find(root).map(|file| Module { file, is_test: false }));
    let mut found = Vec::new();
    while let Some(parent) = open.pop() {
        let name = &parent.file.name;
        let directory = match name.rsplit_once('/') {
            Some((directory, last)) if name == root || last == "mod.rs" => directory,
            _ => name.trim_end_matches(".rs"),
        };
        for (number, declaration, is_test) in declarations(&parent.file.text) {
            let Some(child) = declaration.strip_suffix(';') else { continue };
            // With `#[path]`, it is a file of another crate, and is checked there.
            if parent.file.text.contains(&format!("/{child}.rs\"]\n")) {
                continue;
            }
            let file = find(&format!("{directory}/{child}.rs"));
            match file.or_else(|| find(&format!("{directory}/{child}/mod.rs"))) {
                Some(file) => open.push(Module { file, is_test: is_test || parent.is_test }),
                None => findings.push(Finding::new(
                    name,
                    number,
                    format!("module {child} is not in {directory}/"),
                )),
            }
        }
        found.push(parent);
    }
    found
}

/// Each top-level `mod`: its line number, the text after the keyword, and whether it has `#[cfg(test)]`.
fn declarations(text: &str) -> impl Iterator<Item = (usize, &str, bool)> {
    let mut is_test = false;
    (1..).zip(text.lines()).filter_map(move |(number, line)| {
        if line.starts_with("#[") {
            is_test |= line == "#[cfg(test)]";
            return None;
        }
        let is_test = std::mem::take(&mut is_test);
        let (visibility, rest) = line.split_once("mod ")?;
        let is_declaration = ["", "pub ", "pub(crate) ", "pub(super) "].contains(&visibility);
        is_declaration.then_some((number, rest, is_test))
    })
}

fn lines_without_tests(text: &str) -> usize {
    let inline = declarations(text).filter(|(_, rest, is_test)| *is_test && rest.ends_with('{'));
    // With the attribute, the `mod` line and the closing brace.
    let length =
        |number: usize| 3 + text.lines().skip(number).take_while(|line| *line != "}").count();
    text.lines().count().saturating_sub(inline.map(|(number, ..)| length(number)).sum())
}

fn first_test(text: &str) -> Option<usize> {
    let is_test = |line: &str| {
        ["#[test]", "#[tokio::test"].iter().any(|it| line.trim_start().starts_with(it))
    };
    text.lines().position(is_test).map(|index| index + 1)
}

/// The first fenced block of a documentation comment that rustdoc would take for Rust.
fn first_example(text: &str) -> Option<usize> {
    let fences = (1..).zip(text.lines()).filter_map(|(number, line)| {
        let line = line.trim_start();
        let comment = line.strip_prefix("///").or_else(|| line.strip_prefix("//!"))?;
        Some((number, comment.trim().strip_prefix("```")?))
    });
    let rust = ["rust", "no_run", "ignore", "compile_fail", "should", "edition"];
    let is_rust = |info: &str| info.is_empty() || rust.iter().any(|word| info.starts_with(word));
    // Every second fence closes a block.
    fences.step_by(2).find(|(_, info)| is_rust(info)).map(|(number, _)| number)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn places(runs_tests: bool, sources: &[(&str, &str)]) -> Vec<String> {
        let target =
            json!({"src_path": "/w/x/src/lib.rs", "test": runs_tests, "doctest": runs_tests});
        let package = json!({"manifest_path": "/w/x/Cargo.toml", "targets": [target]});
        let file = |(name, text): &(&str, &str)| SourceFile {
            name: format!("x/src/{name}"),
            text: (*text).into(),
        };
        let files: Vec<_> = sources.iter().map(file).collect();
        let findings = check(&json!({"workspace_root": "/w", "packages": [package]}), &files);
        findings.unwrap().iter().map(|found| format!("{}:{}", found.file, found.line)).collect()
    }

    #[test]
    fn tests_and_examples_that_would_not_run_are_found() {
        let sources = [
            ("lib.rs", "//! ```text\n//! ```\npub mod a;\n"),
            ("a.rs", "/// ```\n/// ```\n#[cfg(test)]\nmod tests;\n"),
            ("a/tests.rs", "\n#[tokio::test]\n"),
        ];
        assert_eq!(places(false, &sources), ["x/src/a.rs:1", "x/src/a/tests.rs:2"]);
        assert!(places(true, &sources).is_empty());
        assert_eq!(places(true, &sources[..2]), ["x/src/a.rs:4"]);
    }

    #[test]
    fn only_lines_outside_test_modules_count_towards_the_limit() {
        let root = "mod a;\n#[cfg(test)]\nmod b;\n#[cfg(test)]\nmod tests {\n    fn f() {\n    }\n}\nfn g() {}\n";
        let with = |lines: usize| {
            let text = "\n".repeat(lines);
            places(true, &[("lib.rs", root), ("a.rs", &text), ("b.rs", &text)])
        };
        assert!(with(CRATE_LINES_MAX - 4).is_empty());
        assert_eq!(with(CRATE_LINES_MAX - 3), ["x/Cargo.toml:0"]);
    }
}
