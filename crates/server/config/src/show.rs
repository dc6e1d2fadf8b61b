//! The settings for a person: the effective ones, the reference page, and the lines of the boot log.

use std::fmt::Write;

use crate::source::DEFAULT;
use crate::table::Tier;
use crate::{ANY, Environment, Setting, Settings, TABLE};

/// Every setting with its effective value, and where that comes from.
pub fn effective(settings: &Settings, environment: &Environment) -> String {
    let shown = settings.shown();
    let rows = TABLE.iter().zip(&shown).map(|(row, value)| {
        [
            name(row),
            printable(value),
            environment.source(row.name()).to_owned(),
            row.default.to_owned(),
            row.unit.to_owned(),
            if row.is_list {
                format!("{} (comma-separated)", row.meaning)
            } else {
                row.meaning.to_owned()
            },
        ]
    });
    let mut table = comfy_table::Table::new();
    table
        .load_style(comfy_table::presets::NOTHING)
        .set_header(["NAME", "VALUE", "FROM", "DEFAULT", "UNIT", "MEANING"])
        .add_rows(rows);
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    table.trim_fmt() + "\n"
}

/// The documentation of all settings, without values of this process: the [`pages`] as one text.
pub fn markdown() -> String {
    pages().into_iter().map(|(_, page)| page).collect::<Vec<_>>().join("\n")
}

/// The file name and text of each page of the documentation.
pub fn pages() -> Vec<(&'static str, String)> {
    vec![
        ("config.md", page(Tier::Basic, include_str!("introduction.md"))),
        ("config-reference.md", page(Tier::Advanced, include_str!("reference.md"))),
    ]
}

/// The settings of one tier, with a section per area.
fn page(tier: Tier, introduction: &str) -> String {
    let (mut text, mut area) = (introduction.to_owned(), "");
    for row in TABLE.iter().filter(|row| row.tier == tier) {
        if row.area != area {
            area = row.area;
            push(&mut text, format_args!("\n## {area}\n\n"));
            text.push_str("| name | default | takes | unit | meaning |\n|---|---|---|---|---|\n");
        }
        let names: Vec<_> = row.names.iter().map(|name| format!("`{name}`")).collect();
        let default =
            if row.default.is_empty() { String::new() } else { format!("`{}`", row.default) };
        let takes = match (row.accepts, row.range) {
            ("", ANY) => "number".to_owned(),
            ("", (min, max)) => format!("{min} to {max}"),
            (accepts, _) if row.is_list => format!("{accepts}, comma-separated"),
            (accepts, _) => accepts.to_owned(),
        };
        let (names, unit, meaning) = (names.join(", "), row.unit, row.meaning);
        push(&mut text, format_args!("| {names} | {default} | {takes} | {unit} | {meaning} |\n"));
    }
    text
}

/// One line per area for the boot log.
pub fn log_lines(settings: &Settings) -> Vec<(&'static str, String)> {
    let mut lines: Vec<(&'static str, String)> = Vec::new();
    for (row, value) in TABLE.iter().zip(settings.shown()) {
        if lines.last().is_none_or(|(area, _)| *area != row.area) {
            lines.push((row.area, String::new()));
        }
        if let Some((_, line)) = lines.last_mut() {
            let blank = if line.is_empty() { "" } else { " " };
            let name = row.name();
            push(line, format_args!("{blank}{name}={}", printable(&value)));
        }
    }
    lines
}

/// `NAME=value` for each setting that was given another value than its default.
pub fn changed(settings: &Settings, environment: &Environment) -> Vec<String> {
    let is_changed = |row: &Setting| {
        // Containers always set `HOSTNAME`.
        !matches!(environment.source(row.name()), DEFAULT | "HOSTNAME")
            && environment.text(row.name()) != row.default
    };
    let rows = TABLE.iter().zip(settings.shown()).filter(|(row, _)| is_changed(row));
    rows.map(|(row, value)| format!("{}={}", row.name(), printable(&value))).collect()
}

fn printable(value: &str) -> String {
    if value.contains(char::is_control) { format!("{value:?}") } else { value.to_owned() }
}

fn name(row: &Setting) -> String {
    row.names.join(", ")
}

fn push(text: &mut String, arguments: std::fmt::Arguments<'_>) {
    // Writing into a string cannot fail.
    text.write_fmt(arguments).unwrap_or_default();
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Environment;

    #[test]
    fn all_three_forms_name_every_setting() {
        let environment = Environment::new([]).unwrap();
        let settings = Settings::read(&environment).unwrap();
        let lines: String = log_lines(&settings).into_iter().map(|(_, line)| line + "\n").collect();
        let (table, page) = (effective(&settings, &environment), markdown());
        for name in TABLE.iter().map(Setting::name) {
            assert!(table.contains(name), "{name}");
            assert_eq!(page.matches(&format!("\n| `{name}`")).count(), 1, "{name}");
            assert!(lines.contains(&format!("{name}=")), "{name}");
        }
        assert_eq!(log_lines(&settings).len(), 19);
    }

    #[test]
    fn the_first_page_stays_short() {
        let rows = pages()[0].1.lines().filter(|line| line.starts_with("| `")).count();
        assert!((20..=30).contains(&rows), "{rows} basic settings");
    }
}
