//! Finds dependencies that no source file of their crate names.

use super::Finding;
use super::files::SourceFile;

pub(super) fn check(files: &[SourceFile]) -> Vec<Finding> {
    let manifests =
        || files.iter().filter_map(|file| Some((file, file.name.strip_suffix("Cargo.toml")?)));
    let mut findings = Vec::new();
    for (manifest, directory) in manifests() {
        for (line, name) in dependencies(manifest) {
            let is_used = if directory.is_empty() {
                let mut members = manifests()
                    .filter(|(_, directory)| !["", "fuzz/", "operator/"].contains(directory));
                members.any(|(member, _)| dependencies(member).any(|(_, other)| other == name))
            } else {
                let mut sources =
                    files.iter().filter(|file| file.is("rs") && file.name.starts_with(directory));
                sources.any(|file| names(&file.text, &name.replace('-', "_")))
            };
            // `queen-unify` only selects features.
            if !is_used && name != "queen-unify" && directory != "crates/testing/unify/" {
                let text = format!("unused dependency {name}");
                findings.push(Finding::new(&manifest.name, line, text));
            }
        }
    }
    findings
}

/// The line and name of each dependency.
fn dependencies(manifest: &SourceFile) -> impl Iterator<Item = (usize, &str)> {
    let mut is_inside = false;
    (1..).zip(manifest.text.lines()).filter_map(move |(number, line)| {
        if line.starts_with('[') {
            is_inside = line.ends_with("dependencies]");
        }
        let name = line.split(['.', ' ', '=']).next()?;
        (is_inside && name.starts_with(char::is_alphabetic)).then_some((number, name))
    })
}

/// Whether code outside of comments starts a path with the crate, or imports it.
fn names(source: &str, name: &str) -> bool {
    source.lines().filter(|line| !line.trim_start().starts_with("//")).any(|line| {
        line.match_indices(name).any(|(at, _)| {
            let (before, rest) = line.split_at(at);
            let after = rest.trim_start_matches(name);
            let is_first = !before
                .trim_end_matches("::")
                .ends_with(|letter: char| letter.is_alphanumeric() || letter == '_');
            is_first
                && (after.starts_with("::")
                    || before.ends_with("use ") && after.starts_with([';', ' ']))
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unused_dependencies_of_members_and_of_the_workspace_are_found() {
        let files = [
            (
                "Cargo.toml",
                "[workspace.dependencies]\na-b = 1\nstale = 1\n[profile.dev]\ndebug = 1",
            ),
            (
                "x/Cargo.toml",
                "[dependencies]\na-b.workspace = true\ntime = 1\n[dev-dependencies]\nc = 1\nd = 1",
            ),
            ("x/src/lib.rs", "use a_b::T;\nuse std::time::Instant;\n// c::f()\npub use d as e;"),
            ("y/src/lib.rs", "c::f()"),
        ];
        let found =
            check(&files.map(|(name, text)| SourceFile { name: name.into(), text: text.into() }));
        let found: Vec<_> = found.iter().map(|finding| (&*finding.file, finding.line)).collect();
        assert_eq!(found, [("Cargo.toml", 3), ("x/Cargo.toml", 3), ("x/Cargo.toml", 5)]);
    }
}
