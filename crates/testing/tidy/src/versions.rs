//! The places that repeat the workspace's version. Tidy checks that they agree, and `cargo xtask release` changes them.

use std::ops::Range;

use anyhow::Context;

use super::Finding;
use super::files::SourceFile;

/// The end of a file's name, and the text before a version in such a file. The first is the workspace's own.
const PLACES: [(&str, &str); 12] = [
    ("Cargo.toml", "[workspace.package]\nversion = \""),
    ("", "name = \"queen-operator\"\nversion = \""),
    ("operator/Cargo.lock", "name = \"queen-rollout\"\nversion = \""),
    ("deploy/operator/example.yaml", "  version: "),
    ("deploy/operator/production.yaml", "  version: "),
    ("clients/python/pyproject.toml", "name = \"queen-client\"\nversion = \""),
    (".json", "\"name\": \"queen-client\",\n  \"version\": \""),
    ("package-lock.json", "\"name\": \"queen-client\",\n      \"version\": \""),
    (".md", "queen-client-"),
    ("", "queen:"),
    ("", "queen-operator:"),
    ("", "\"engine\": \"raft\", \"version\": \""),
];

/// The workspace's version.
pub fn current(files: &[SourceFile]) -> anyhow::Result<&str> {
    let manifest = files.iter().find(|file| file.name == "Cargo.toml");
    let version = manifest.and_then(|file| file.text.get(stated(file, PLACES[0]).next()?));
    version.context("Cargo.toml has no version directly below [workspace.package]")
}

/// Where a file states a version at one of the [`PLACES`]. Tests and the history may name any version.
fn stated<'a>(
    file: &'a SourceFile,
    (name, before): (&'a str, &'a str),
) -> impl Iterator<Item = Range<usize>> + 'a {
    let applies = file.name.ends_with(name) && !file.is("rs") && file.name != "CHANGELOG.md";
    let text = if applies { &*file.text } else { "" };
    text.match_indices(before).filter_map(move |(at, _)| {
        let start = at + before.len();
        let mut words = text.get(start..)?.split(|c: char| !c.is_ascii_digit() && c != '.');
        let version = words.next()?.trim_end_matches('.');
        (version.split('.').count() == 3).then(|| start..start + version.len())
    })
}

pub(super) fn check(files: &[SourceFile]) -> anyhow::Result<Vec<Finding>> {
    let version = current(files)?;
    let mut findings = Vec::new();
    for place in PLACES {
        if files.iter().all(|file| stated(file, place).next().is_none()) {
            let text = format!("no file has a version after {:?}", place.1);
            findings.push(Finding::new("crates/testing/tidy/src/versions.rs", 0, text));
        }
        for file in files {
            for range in stated(file, place).filter(|it| file.text.get(it.clone()) != Some(version))
            {
                let line = file.text.get(..range.end).unwrap_or_default().lines().count();
                let text = format!("the version must be the workspace's, {version}");
                findings.push(Finding::new(&file.name, line, text));
            }
        }
    }
    Ok(findings)
}

/// Sets the version at all places, and returns the files that state it.
pub fn set(mut files: Vec<SourceFile>, version: &str) -> Vec<SourceFile> {
    files.retain_mut(|file| {
        let mut ranges: Vec<_> = PLACES.iter().flat_map(|place| stated(file, *place)).collect();
        ranges.sort_by_key(|range| range.start);
        for range in ranges.iter().rev() {
            file.text.replace_range(range.clone(), version);
        }
        !ranges.is_empty()
    });
    files
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_sets_every_place_and_one_left_behind_is_found() {
        let mut files = set(crate::files::read("../../..".as_ref()).unwrap(), "98.7.6");
        assert_eq!(current(&files).unwrap(), "98.7.6");
        assert_eq!(check(&files).unwrap(), []);
        let lock = files.iter().find(|file| file.name == "operator/Cargo.lock").unwrap();
        // Dependencies that happen to have the same version keep it.
        assert_eq!(lock.text.matches("98.7.6").count(), 2);
        let libraries = files.iter().filter(|file| file.name.starts_with("clients/"));
        assert_eq!(libraries.map(|file| file.text.matches("98.7.6").count()).sum::<usize>(), 5);
        let text = "http://queen:6632\nimage: queen:0.1.0\n".to_owned();
        files.push(SourceFile { name: "deploy/new.yaml".to_owned(), text });
        let findings = check(&files).unwrap();
        let places: Vec<_> = findings.iter().map(|found| (&*found.file, found.line)).collect();
        assert_eq!(places, [("deploy/new.yaml", 2)]);
    }
}
