//! Plots of the scenarios that are curves, as SVG.

use std::path::Path;

use anyhow::{Context, anyhow};
use plotters::prelude::*;

use crate::measure::Line;

const SIZE: (u32, u32) = (720, 400);
const COLOURS: [RGBColor; 4] =
    [RGBColor(31, 90, 180), RGBColor(200, 70, 30), RGBColor(30, 140, 90), RGBColor(130, 60, 160)];

/// What is drawn of a scenario's lines.
struct Plot {
    file: &'static str,
    title: &'static str,
    /// The field, and what it is called.
    x: (&'static str, &'static str),
    y: &'static str,
    /// Only lines of this batch.
    batch: Option<u32>,
    /// Field and name of each curve.
    curves: &'static [(&'static str, &'static str)],
}

/// Of pushes by 1 or by 100, over those of the floor.
const fn ladder(batch: u32, file: &'static str, title: &'static str) -> (&'static str, Plot) {
    let plot = Plot {
        file,
        title,
        batch: Some(batch),
        x: ("offered_msg_s", "messages a second that are offered"),
        y: "ms",
        curves: &[
            ("push_p50_ms", "p50"),
            ("push_p99_ms", "p99"),
            ("floor_push_p50_ms", "p50 of the floor"),
            ("floor_push_p99_ms", "p99 of the floor"),
        ],
    };
    ("ladder", plot)
}

const PLOTS: [(&str, Plot); 4] = [
    ladder(1, "ladder-1.svg", "Latency of a push by 1 as the load rises to the ceiling and beyond"),
    ladder(
        100,
        "ladder-100.svg",
        "Latency of a push by 100 as the load rises to the ceiling and beyond",
    ),
    (
        "memory",
        Plot {
            file: "memory.svg",
            title: "Memory of a node that has so many partitions",
            x: ("partitions", "partitions with a message in each"),
            y: "MiB",
            batch: None,
            curves: &[("rss_mib", "resident"), ("anon_mib", "anonymous")],
        },
    ),
    (
        "starts",
        Plot {
            file: "starts.svg",
            title: "From a start after kill -9 to a confirmed push",
            x: ("messages", "messages that are kept"),
            y: "s",
            batch: None,
            curves: &[("first_push_s", "until a push is confirmed")],
        },
    ),
];

/// Draws a scenario's lines into a directory, if they are a curve.
///
/// # Errors
/// The directory cannot be written.
pub(crate) fn draw(scenario: &str, lines: &[Line], dir: &Path) -> anyhow::Result<()> {
    for (_, plot) in PLOTS.iter().filter(|(name, _)| *name == scenario) {
        std::fs::create_dir_all(dir).with_context(|| dir.display().to_string())?;
        let drawn = plot.draw(lines, &dir.join(plot.file));
        drawn.map_err(|error| anyhow!("{}: {error}", plot.file))?;
    }
    Ok(())
}

impl Plot {
    fn points(&self, lines: &[Line], field: &str) -> Vec<(f64, f64)> {
        let is_of =
            |line: &&Line| self.batch.is_none_or(|batch| line.value("batch") as u32 == batch);
        let points = lines.iter().filter(is_of);
        points.map(|line| (line.value(self.x.0), line.value(field))).collect()
    }

    /// Both axes count by factors: what matters is how one grows with the other.
    fn draw(&self, lines: &[Line], path: &Path) -> Result<(), Box<dyn std::error::Error>> {
        let curves: Vec<_> =
            self.curves.iter().map(|(field, name)| (*name, self.points(lines, field))).collect();
        let (mut low, mut high) = ((f64::MAX, f64::MAX), (0.0_f64, 0.0_f64));
        for (x, y) in curves.iter().flat_map(|(_, points)| points) {
            low = (low.0.min(*x), low.1.min(*y));
            high = (high.0.max(*x), high.1.max(*y));
        }
        let root = SVGBackend::new(path, SIZE).into_drawing_area();
        root.fill(&WHITE)?;
        let mut chart = ChartBuilder::on(&root)
            .caption(self.title, ("sans-serif", 17))
            .margin(12)
            .x_label_area_size(40)
            .y_label_area_size(60)
            .build_cartesian_2d(
                (low.0 * 0.9..high.0 * 1.1).log_scale(),
                (low.1 * 0.7..high.1 * 1.4).log_scale(),
            )?;
        let label = |value: &f64| short(*value);
        let mut mesh = chart.configure_mesh();
        mesh.x_desc(self.x.1).y_desc(self.y).x_label_formatter(&label).y_label_formatter(&label);
        mesh.draw()?;
        for ((name, points), colour) in curves.into_iter().zip(COLOURS) {
            chart
                .draw_series(LineSeries::new(points, colour.stroke_width(2)).point_size(3))?
                .label(name)
                .legend(move |(x, y)| PathElement::new([(x, y), (x + 16, y)], colour));
        }
        let mut legend = chart.configure_series_labels();
        legend.position(SeriesLabelPosition::UpperLeft).background_style(WHITE).border_style(BLACK);
        legend.draw()?;
        root.present()?;
        Ok(())
    }
}

/// A number on an axis.
fn short(value: f64) -> String {
    let (scaled, unit) = match value {
        1e6.. => (value / 1e6, " M"),
        1e4.. => (value / 1e3, " k"),
        _ => (value, ""),
    };
    format!("{}{unit}", (scaled * 100.0).round() / 100.0)
}

/// Draws what an earlier run printed.
///
/// # Errors
/// The file is not one of lines, or the directory cannot be written.
pub(crate) fn draw_again(file: &Path, dir: &Path) -> anyhow::Result<()> {
    let text = std::fs::read_to_string(file).with_context(|| file.display().to_string())?;
    let lines = text.lines().filter(|line| line.starts_with('{')).map(Line::read);
    let lines = lines.collect::<anyhow::Result<Vec<_>>>()?;
    for scenario in ["ladder", "memory", "starts"] {
        let of = |line: &&Line| line.text_of("scenario") == scenario;
        let lines: Vec<Line> = lines.iter().filter(of).cloned().collect();
        if !lines.is_empty() {
            draw(scenario, &lines, dir)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_curve_has_its_points() {
        let dir = tempfile::tempdir().unwrap();
        let lines: Vec<Line> = [(10_000, 40.0), (100_000, 70.0)]
            .into_iter()
            .map(|(count, mib)| {
                let mut line = Line::default();
                line.add("partitions", count);
                line.number("rss_mib", mib);
                line.number("anon_mib", mib / 2.0);
                line
            })
            .collect();
        draw("memory", &lines, dir.path()).unwrap();
        draw("push-1", &lines, dir.path()).unwrap();
        let text = std::fs::read_to_string(dir.path().join("memory.svg")).unwrap();
        assert_eq!(text.matches("<circle").count(), 4);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
        assert_eq!(
            [0.25, 1.0, 9_000.0, 250_000.0, 4e6].map(short),
            ["0.25", "1", "9000", "250 k", "4 M"]
        );
    }
}
