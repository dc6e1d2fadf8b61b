//! The settings for a person: the effective ones, the reference page, and the lines of the boot log.

use std::fmt::Write;

use crate::{ANY, Environment, MoreSettings, Setting, Settings, TABLE};

/// Every setting with its effective value, and where that comes from.
pub fn table(settings: &Settings, environment: &Environment) -> String {
    let mut shown = settings.shown();
    // `Settings::read` has already refused an invalid value.
    shown.extend(MoreSettings::parse(environment).iter().flat_map(MoreSettings::shown));
    let rows = TABLE.iter().zip(&shown).map(|(row, value)| {
        [
            name(row),
            printable(value),
            environment.source(row.name()).to_owned(),
            row.default.to_owned(),
            row.unit.to_owned(),
            row.meaning.to_owned(),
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

/// The reference page: one section per area, without values of this process.
pub fn markdown() -> String {
    let mut text = String::from(include_str!("introduction.md"));
    let mut area = "";
    for row in TABLE {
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
            (accepts, _) => accepts.to_owned(),
        };
        let (names, unit, meaning) = (names.join(", "), row.unit, row.meaning);
        push(&mut text, format_args!("| {names} | {default} | {takes} | {unit} | {meaning} |\n"));
    }
    text
}

/// One line per area for the boot log.
pub fn areas(settings: &Settings) -> Vec<(&'static str, String)> {
    lines(TABLE.iter().zip(settings.shown()))
}

/// The lines of the boot log that follow those of [`areas`].
pub fn more_areas(more: &MoreSettings) -> Vec<(&'static str, String)> {
    let shown = more.shown();
    lines(TABLE.iter().skip(TABLE.len() - shown.len()).zip(shown))
}

fn lines(rows: impl Iterator<Item = (&'static Setting, String)>) -> Vec<(&'static str, String)> {
    let mut lines: Vec<(&'static str, String)> = Vec::new();
    for (row, value) in rows {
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
        let more = more_areas(&MoreSettings::parse(&environment).unwrap());
        let lines: String =
            areas(&settings).into_iter().chain(more).map(|(_, line)| line + "\n").collect();
        for row in TABLE {
            let name = row.names[0];
            assert!(table(&settings, &environment).contains(name), "{name}");
            assert!(markdown().contains(&format!("`{name}`")), "{name}");
            assert!(lines.contains(&format!("{name}=")), "{name}");
        }
        assert_eq!(areas(&settings).len(), 17);
    }
}
