//! The example of an operation in `CONTRIBUTING.md` is code that the workspace compiles.

use super::Finding;
use super::files::SourceFile;

const PAGE: &str = "CONTRIBUTING.md";
const HEADING: &str = "## Adding an operation";

pub(super) fn check(files: &[SourceFile]) -> Vec<Finding> {
    let page = files.iter().find(|file| file.name == PAGE).map_or("", |file| &file.text);
    let section = page.split_once(HEADING).and_then(|(_, rest)| rest.split("\n## ").next());
    let Some(section) = section else { return vec![Finding::new(PAGE, 0, "lacks its example")] };
    let blocks = section.split("```rust").skip(1).filter_map(|rest| rest.split("```").next());
    let is_in_source = |block: &str| {
        let (first, block) = (block.trim().lines().next().unwrap_or_default(), words(block));
        let mut sources = files.iter().filter(|file| file.name.starts_with("crates/"));
        sources.any(|file| file.text.contains(first) && words(&file.text).contains(&block))
    };
    let stale = blocks.filter(|block| !is_in_source(block));
    stale.map(|block| Finding::new(PAGE, 0, format!("not in the source: {block}"))).collect()
}

fn words(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}
