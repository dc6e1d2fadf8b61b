//! Draws the applications table of `docs/benchmarks.md`, so that each figure has one source.

use std::fmt::Write;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail};

const WIDTH: f64 = 760.0;
/// Where the bars start, and the length of the longest.
const LEFT: f64 = 330.0;
const BAR_MAX: f64 = 290.0;
const TOP: f64 = 84.0;
const ROW_HEIGHT: f64 = 28.0;

struct Row {
    label: String,
    peer: String,
    ratio: f64,
}

/// The chart as SVG, for the repository at `root`.
pub fn draw(root: &Path) -> Result<String> {
    let rows = rows(&fs::read_to_string(root.join("docs/benchmarks.md"))?)?;
    let unit = BAR_MAX / rows.iter().map(|row| row.ratio).fold(1.0, f64::max);
    let parity = LEFT + unit;
    let mut bars = String::new();
    let mut top = TOP;
    for Row { label, peer, ratio } in rows {
        let color = if ratio < 1.0 { "#b36b00" } else { "#0b6158" };
        let length = ratio * unit;
        let caption = (LEFT + length).max(parity) + 8.0;
        writeln!(
            bars,
            r#"<g transform="translate(0 {top})"><text x="{}" y="14" text-anchor="end">{label}</text><rect x="{LEFT}" width="{length:.1}" height="18" fill="{color}"/><text x="{caption:.1}" y="14">{ratio} × {peer}</text></g>"#,
            LEFT - 10.0
        )?;
        top += ROW_HEIGHT;
    }
    Ok(format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" viewBox="0 0 {WIDTH} {height}" font-family="sans-serif" font-size="14" fill="#17211f">
<rect width="100%" height="100%" fill="#fafaf7"/>
<text x="20" y="30" font-size="17" font-weight="bold">Queen's jobs per second, relative to the best peer on Redis</text>
<text x="20" y="52">Both sync every write. A row's number is the count of concurrent calls and handlers.</text>
{bars}<path d="M{parity:.1} {line_top}V{top}" stroke="#17211f" stroke-dasharray="3 3"/>
<text x="{parity:.1}" y="{legend}" text-anchor="middle">equal</text>
</svg>
"##,
        height = top + 28.0,
        line_top = TOP - 8.0,
        legend = top + 16.0,
    ))
}

/// The rows that have a peer.
fn rows(page: &str) -> Result<Vec<Row>> {
    let (_, table) = page.split_once("| application |").context("no table of applications")?;
    let mut rows = Vec::new();
    for line in table.lines().skip(2).take_while(|line| line.starts_with('|')) {
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        let [_, label, _, _, peer, _, ratio, ..] = *cells else { bail!("a short row: {line}") };
        if !peer.is_empty() {
            let label = label.split_once("](").map_or(label, |(text, _)| text).replace('[', "");
            let ratio = ratio.parse().with_context(|| format!("no ratio in {line}"))?;
            rows.push(Row { label, peer: peer.to_owned(), ratio });
        }
    }
    Ok(rows)
}
