//! What the page is made of is embedded, whole, and refers to nothing else.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use super::*;

/// The only address that may stand in the page: it names drawings, and nothing is read from it.
const DRAWINGS: &str = "http://www.w3.org/2000/svg";

/// Ways from a text to markup or code.
const MARKUP: [&str; 8] = [
    "innerHTML",
    "outerHTML",
    "insertAdjacentHTML",
    "document.write",
    "setHTMLUnsafe",
    "srcdoc",
    "eval(",
    "Function(",
];

fn names_below(directory: &Path, before: &str, names: &mut BTreeSet<String>) {
    for entry in fs::read_dir(directory).unwrap() {
        let entry = entry.unwrap();
        let name = format!("{before}{}", entry.file_name().to_str().unwrap());
        if entry.file_type().unwrap().is_dir() {
            names_below(&entry.path(), &format!("{name}/"), names);
        } else {
            names.insert(name);
        }
    }
}

fn texts() -> impl Iterator<Item = (&'static str, &'static str)> {
    let texts = EMBEDDED.iter().map(|(name, bytes)| (*name, std::str::from_utf8(bytes)));
    texts.filter_map(|(name, text)| Some((name, text.ok()?)))
}

#[test]
fn a3_every_file_of_the_page_is_embedded() {
    let mut there = BTreeSet::new();
    names_below(&Path::new(env!("CARGO_MANIFEST_DIR")).join("page"), "", &mut there);
    let embedded: BTreeSet<String> = EMBEDDED.iter().map(|(name, _)| (*name).to_owned()).collect();
    assert_eq!(embedded, there);
    assert_eq!(embedded.len(), EMBEDDED.len(), "a name stands there twice");
}

#[test]
fn a3_what_is_referred_to_is_there() {
    let mut found = 0;
    for (name, text) in texts() {
        let directory = name.rsplit_once('/').map_or("", |(directory, _)| directory);
        for quoted in text.lines().flat_map(|line| line.split('"').skip(1).step_by(2)) {
            let path = if let Some(same) = quoted.strip_prefix("./") {
                let slash = if directory.is_empty() { "" } else { "/" };
                format!("/assets/{directory}{slash}{same}")
            } else if let Some(above) = quoted.strip_prefix("../") {
                format!("/assets/{above}")
            } else if quoted.starts_with("assets/") {
                format!("/{quoted}")
            } else {
                continue;
            };
            assert!(file(&path).is_some(), "{name} refers to {quoted}");
            found += 1;
        }
    }
    assert!(found > EMBEDDED.len(), "only {found} references were looked at");
}

#[test]
fn a1_no_other_host_is_named() {
    // The licence of the letters names where they are from.
    for (name, text) in texts().filter(|(name, _)| *name != "fonts/OFL.txt") {
        let rest = text.replace(DRAWINGS, "");
        assert!(!rest.contains("http:") && !rest.contains("https:"), "{name}");
        assert!(!rest.contains("url(//") && !rest.contains("\"//"), "{name}");
    }
}

#[test]
fn a2_no_text_becomes_markup() {
    for (name, text) in texts() {
        for word in MARKUP {
            assert!(!text.contains(word), "{name} has {word}");
        }
    }
}

#[test]
fn paths_lead_to_files_and_nowhere_else() {
    let page = file("/").unwrap();
    assert_eq!(page.content_type, "text/html; charset=utf-8");
    assert!(page.bytes.starts_with(b"<!doctype html>"));
    let script = file("/assets/app.js").unwrap();
    assert_eq!(script.content_type, "text/javascript; charset=utf-8");
    assert_ne!(page.etag, script.etag);
    assert!(page.etag.starts_with('"') && page.etag.ends_with('"'));
    for path in
        ["", "/index.html", "/assets/", "/assets/index.html", "/assets/../lib.rs", "//", "/x"]
    {
        assert_eq!(file(path), None, "{path}");
    }
}
