//! The `HELP` lines of the Prometheus page. They come from the manual, which is the only place
//! that describes a metric. `cargo xtask tidy` checks that the manual has every metric.

use std::collections::BTreeMap;
use std::sync::LazyLock;

const MANUAL: &str = include_str!("../../../../../docs/metrics.md");

static DESCRIPTIONS: LazyLock<BTreeMap<&str, String>> =
    LazyLock::new(|| MANUAL.lines().filter_map(table_row).collect());

/// Returns `page` with a `HELP` line before the `TYPE` line of each metric in the manual.
pub(super) fn with_descriptions(page: &str) -> String {
    let mut described = String::with_capacity(page.len());
    for line in page.split_inclusive('\n') {
        let name = line.strip_prefix("# TYPE ").and_then(|rest| rest.split(' ').next());
        if let Some((name, text)) = name.and_then(|name| DESCRIPTIONS.get_key_value(name)) {
            described.extend(["# HELP ", name, " ", text, "\n"]);
        }
        described.push_str(line);
    }
    described
}

/// The name and the description in a row with the columns metric, type, labels and description.
fn table_row(line: &str) -> Option<(&str, String)> {
    let cells: Vec<_> = line.split('|').map(str::trim).collect();
    let ["", name, _, _, description, ""] = cells[..] else { return None };
    Some((name.strip_prefix('`')?.strip_suffix('`')?, plain(description)))
}

/// Removes emphasis, code marks and the targets of links.
fn plain(markdown: &str) -> String {
    let mut pieces = markdown.split("](");
    let first = pieces.next().into_iter();
    let after_links = pieces.map(|piece| piece.split_once(')').map_or(piece, |(_, rest)| rest));
    first
        .chain(after_links)
        .collect::<String>()
        .replace("*Leader.*", "Only on the leader.")
        .replace(['`', '['], "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_metric_gets_the_description_of_the_manual() {
        let page = "# TYPE queen_dlq_depth_by_queue gauge\n# TYPE other gauge\nother 1\n";
        let help =
            "# HELP queen_dlq_depth_by_queue Dead letters in the queue. Only on the leader.\n";
        assert_eq!(with_descriptions(page), format!("{help}{page}"));
        assert_eq!(plain("A [b](c.md#d) (`e`), [f](g)."), "A b (e), f.");
    }

    #[test]
    fn every_description_is_a_valid_help_text() {
        let is_metric = |line: &&str| {
            ["| gauge |", "| counter |", "| summary |", "| histogram |"]
                .iter()
                .any(|kind| line.contains(kind))
        };
        assert_eq!(DESCRIPTIONS.len(), MANUAL.lines().filter(is_metric).count());
        for (name, text) in &*DESCRIPTIONS {
            assert!(
                !name.contains(' ') && !text.is_empty() && !text.contains('\\'),
                "{name}: {text}"
            );
        }
    }
}
