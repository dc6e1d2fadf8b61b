//! Takes the scenarios' commands from the manual.

use std::fs;
use std::path::Path;

use anyhow::Result;

/// Writes each `sh` block to a file that is named after its heading and number: `Install 2`.
pub(crate) fn extract(docs: &Path, to: &Path) -> Result<()> {
    fs::create_dir(to)?;
    for page in ["deploy.md", "init.md", "service.md"] {
        for (name, commands) in blocks(&fs::read_to_string(docs.join(page))?) {
            fs::write(to.join(name), commands)?;
        }
    }
    Ok(())
}

fn blocks(page: &str) -> Vec<(String, &str)> {
    let mut found = Vec::new();
    for (heading, text) in page.split("\n## ").filter_map(|section| section.split_once('\n')) {
        let blocks = text.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
        found.extend(blocks.zip(1..).map(|(block, number)| (format!("{heading} {number}"), block)));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_guide_has_at_most_ten_commands_and_the_scenarios_run_every_block() {
        let guide = blocks(include_str!("../../../../docs/deploy.md"));
        assert!(guide.iter().flat_map(|(_, block)| block.lines()).count() <= 10);
        assert!(guide.iter().all(|(_, block)| !block.contains("; do")), "a loop checks nothing");
        let scripts = concat!(
            include_str!("../scripts/cluster.sh"),
            include_str!("../scripts/systemd.sh"),
            include_str!("../scripts/compose.sh"),
            include_str!("../scripts/units.sh"),
            include_str!("../scripts/restore.sh"),
            include_str!("../scripts/year.sh"),
        );
        for (name, _) in
            guide.into_iter().chain(blocks(include_str!("../../../../docs/service.md")))
        {
            assert!(scripts.contains(&format!("'{name}'")), "no scenario runs {name:?}");
        }
    }
}
