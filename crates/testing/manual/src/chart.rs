//! Draws tables of `docs/benchmarks.md`, so that each figure has one source.

use std::fmt::Write;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail};

const PAGE: &str = "docs/benchmarks.md";
const WIDTH: f64 = 760.0;
/// Where the bars start, and the length of the longest.
const LEFT: f64 = 330.0;
const BAR_MAX: f64 = 290.0;
const TOP: f64 = 84.0;
const ROW_HEIGHT: f64 = 28.0;
/// A run ends after 35 s, so no wait is longer.
const PIXELS_PER_SECOND: f64 = 12.0;

struct Row {
    label: String,
    peer: String,
    ratio: f64,
}

/// The chart of throughput as SVG, for the repository at `root`.
pub fn draw(root: &Path) -> Result<String> {
    let rows = rows(&fs::read_to_string(root.join(PAGE))?)?;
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
    let (line_top, legend) = (TOP - 8.0, top + 16.0);
    writeln!(
        bars,
        r##"<path d="M{parity:.1} {line_top}V{top}" stroke="#17211f" stroke-dasharray="3 3"/>
<text x="{parity:.1}" y="{legend}" text-anchor="middle">equal</text>"##
    )?;
    Ok(frame(
        "Queen's jobs per second, relative to the best peer on Redis",
        "Both sync every write. A row's number is the count of concurrent calls and handlers.",
        &bars,
        top + 28.0,
    ))
}

/// The chart of waits as SVG, with a pair of bars for each case.
pub fn draw_isolation(root: &Path) -> Result<String> {
    let page = fs::read_to_string(root.join(PAGE))?;
    let mut bars = String::new();
    let mut top = TOP;
    for cells in table(&page, "| case | slots |")? {
        let [case, _, _, _, median, p99, peer, peer_median, peer_p99, unstarted] = *cells else {
            bail!("a wrong number of cells: {cells:?}")
        };
        let (_, label) = case.split_once(": ").context("a case has no description")?;
        writeln!(bars, r#"<text x="20" y="{top}" font-weight="bold">{label}</text>"#)?;
        top += 8.0;
        for (system, color, median, p99, unstarted) in [
            ("Queen", "#0b6158", median, p99, "0%"),
            (peer, "#7d8784", peer_median, peer_p99, unstarted),
        ] {
            let seconds: f64 = p99.trim_end_matches(" s").parse().context("no p99")?;
            let length = (seconds * PIXELS_PER_SECOND).max(1.0);
            let caption = match unstarted {
                "0%" => format!("{p99} (median {median})"),
                _ => format!("over {p99} ({unstarted} not started)"),
            };
            writeln!(
                bars,
                r#"<g transform="translate(100 {top})"><text x="-80" y="13">{system}</text><rect width="{length:.1}" height="16" fill="{color}"/><text x="{:.1}" y="13">{caption}</text></g>"#,
                length + 8.0
            )?;
            top += 20.0;
        }
        top += 24.0;
    }
    Ok(frame(
        "How long healthy jobs wait beside other jobs' trouble",
        "The 99th percentile from push to start. Shorter is better.",
        &bars,
        top - 8.0,
    ))
}

fn frame(title: &str, subtitle: &str, body: &str, height: f64) -> String {
    format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" viewBox="0 0 {WIDTH} {height}" font-family="sans-serif" font-size="14" fill="#17211f">
<rect width="100%" height="100%" fill="#fafaf7"/>
<text x="20" y="30" font-size="17" font-weight="bold">{title}</text>
<text x="20" y="52">{subtitle}</text>
{body}</svg>
"##
    )
}

/// The cells of each row of the table whose header starts with `header`.
fn table<'a>(page: &'a str, header: &str) -> Result<Vec<Vec<&'a str>>> {
    let (_, rest) = page.split_once(header).with_context(|| format!("no table has {header}"))?;
    let lines = rest.lines().skip(2).take_while(|line| line.starts_with('|'));
    Ok(lines.map(|line| line.trim_matches('|').split('|').map(str::trim).collect()).collect())
}

/// The applications that have a peer.
fn rows(page: &str) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for cells in table(page, "| application |")? {
        let [label, _, _, peer, _, ratio, ..] = *cells else { bail!("a short row: {cells:?}") };
        if !peer.is_empty() {
            let label = label.split_once("](").map_or(label, |(text, _)| text).replace('[', "");
            let ratio = ratio.parse().with_context(|| format!("no ratio in {cells:?}"))?;
            rows.push(Row { label, peer: peer.to_owned(), ratio });
        }
    }
    Ok(rows)
}
