//! A job's headers and the partition names that the broker chooses are spelled only by their types.
//!
//! Comments and test code may name them.

use super::Finding;
use super::files::SourceFile;

const HEADERS_FILE: &str = "crates/base/record/src/job.rs";
const PARTITIONS_FILE: &str = "crates/base/model/src/partition_name.rs";
/// The library depends on no crate of the broker, so it has its own copy of a few names.
const LIBRARY_FILE: &str = "crates/client/src/names.rs";

/// The start of a string literal that has a reserved name.
const RESERVED: &str = "\"queen-";
/// These crates send and receive no HTTP, so any header in them is one of a message.
const WITHOUT_HTTP: [&str; 6] = [
    "crates/api/",
    "crates/base/",
    "crates/node/",
    "crates/planner/",
    "crates/qlog/",
    "crates/store/",
];
/// The HTTP headers that have the name of a job's header, with their files.
const HTTP_NAMESAKES: [(&str, &str); 1] = [("crates/cli/work/src/post.rs", "\"queen-group\"")];

/// Names outside the files of their types.
pub(super) fn check(files: &[SourceFile]) -> Vec<Finding> {
    let source = files.iter().find(|file| file.name == HEADERS_FILE);
    let known: Vec<&str> = source
        .into_iter()
        .flat_map(|file| code_lines(&file.text))
        .flat_map(|(_, code)| reserved_literals(code))
        .collect();
    if known.is_empty() {
        let text = "has no header names: tell tidy's job_names.rs where they are now";
        return vec![Finding::new(HEADERS_FILE, 0, text)];
    }
    let mut findings = Vec::new();
    for file in files.iter().filter(|file| is_product(file) && file.name != LIBRARY_FILE) {
        for (number, code) in code_lines(&file.text) {
            if file.name != HEADERS_FILE && names_header(&file.name, code, &known) {
                let text = format!("names a header of jobs: use JobHeaders in {HEADERS_FILE}");
                findings.push(Finding::new(&file.name, number, text));
            }
            if file.name != PARTITIONS_FILE && code.contains("spread-") {
                let text =
                    format!("names a partition of jobs: use PartitionName in {PARTITIONS_FILE}");
                findings.push(Finding::new(&file.name, number, text));
            }
        }
    }
    findings
}

fn is_product(file: &SourceFile) -> bool {
    let name = &file.name;
    let is_tool = name.starts_with("crates/testing/") || name.starts_with("xtask/");
    let is_test =
        name.contains("/tests/") || name.ends_with("/tests.rs") || name.ends_with("_tests.rs");
    file.is("rs") && !is_tool && !is_test
}

fn names_header(file: &str, code: &str, known: &[&str]) -> bool {
    let is_about_headers = code.contains("header") || code.contains("block");
    let may_have_http = !WITHOUT_HTTP.iter().any(|directory| file.starts_with(directory));
    let is_of_job = |literal: &str| {
        let is_known = known.contains(&literal) && !HTTP_NAMESAKES.contains(&(file, literal));
        is_known || is_about_headers && !may_have_http
    };
    reserved_literals(code).any(is_of_job) || is_about_headers && code.contains("(\"kind\"")
}

/// The string literals of a line that are a reserved name, with their quotes.
fn reserved_literals(code: &str) -> impl Iterator<Item = &str> {
    code.match_indices(RESERVED).filter_map(|(start, _)| {
        let rest = code.get(start + RESERVED.len()..)?;
        let len = rest.find('"').filter(|len| *len > 0)?;
        code.get(start..=start + RESERVED.len() + len)
    })
}

/// The numbered lines outside test modules, without their comments.
fn code_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut previous = "";
    let mut is_in_tests = false;
    (1..).zip(text.lines()).filter_map(move |(number, line)| {
        // rustfmt puts the braces of a top-level module on lines that are not indented.
        is_in_tests |= previous == "#[cfg(test)]" && line.ends_with('{');
        previous = line;
        if is_in_tests {
            is_in_tests = line != "}";
            return None;
        }
        Some((number, without_comment(line)))
    })
}

fn without_comment(line: &str) -> &str {
    let mut before_slashes = line.match_indices("//").filter_map(|(at, _)| line.get(..at));
    // An odd number of quotes means that the slashes are in a string.
    before_slashes.find(|code| code.matches('"').count() % 2 == 0).unwrap_or(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: &str = "crates/node/views/src/a.rs";
    const HTTP: &str = "crates/http/http/src/a.rs";

    /// The lines of a file that are refused.
    fn refused(name: &str, text: &str) -> Vec<usize> {
        let file = |name: &str, text: &str| SourceFile { name: name.into(), text: text.into() };
        let headers = file(HEADERS_FILE, r#"const GROUP: &str = "queen-group";"#);
        let findings = check(&[headers, file(name, text)]);
        assert!(findings.iter().all(|finding| finding.file == name));
        findings.iter().map(|finding| finding.line).collect()
    }

    #[test]
    fn a_name_outside_its_type_is_refused() {
        for (name, code) in [
            (HTTP, r#"const OWN: &str = "queen-group";"#),
            (HTTP, r#"frame.headers.get("kind")"#),
            (NODE, r#"frame.headers.get("queen-new")"#),
            (NODE, r#"format!("{key}//spread-{number}")"#),
            (NODE, r#"name.ends_with("spread-") // A comment."#),
            (PARTITIONS_FILE, r#"let name = "queen-group";"#),
        ] {
            assert_eq!(refused(name, code), [1], "{code}");
        }
    }

    #[test]
    fn types_comments_tests_and_other_names_are_accepted() {
        let both = r#"("queen-group", "spread-1")"#;
        for (name, code) in [
            (PARTITIONS_FILE, r#"const SPREAD: &str = "spread-";"#),
            (LIBRARY_FILE, both),
            ("crates/bin/tests/it/a.rs", both),
            ("crates/node/views/src/a/tests.rs", both),
            ("crates/testing/sim/src/a.rs", both),
            ("docs/a.md", both),
            (NODE, r#"/// The header "queen-group" of a job in `spread-N`."#),
            (NODE, r#"let text = "a"; // Not in spread-1."#),
            (NODE, r#"thread.name("queen-backup")"#),
            (HTTP, r#"call.headers.get("queen-poll-id")"#),
            ("crates/cli/work/src/post.rs", r#"("queen-group", &self.group),"#),
        ] {
            assert_eq!(refused(name, code), [0; 0], "{name}: {code}");
        }
    }

    #[test]
    fn only_the_body_of_a_test_module_is_exempt() {
        let inline = "#[cfg(test)]\nmod tests {\n    \"spread-1\"\n}\n\"spread-2\"\n";
        assert_eq!(refused(NODE, inline), [5]);
        assert_eq!(refused(NODE, "#[cfg(test)]\nmod tests;\n\"spread-1\"\n"), [3]);
    }

    #[test]
    fn the_rule_fails_if_the_headers_have_moved() {
        assert_eq!(check(&[]).len(), 1);
    }
}
