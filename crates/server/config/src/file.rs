//! Reads the TOML file and the files of secrets.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use anyhow::{Context, anyhow, bail, ensure};
use encoding_rs::{Encoding, UTF_8};
use figment::providers::{Format, Toml};
use figment::value::{Dict, Value};

use crate::TABLE;
use crate::names::{LIKENESS_MIN, is_setting, nearest, spellings};

const FILE_BYTES_MAX: u64 = 1 << 20;

/// The content of a file without its final line ending.
pub(crate) fn secret(path: &Path, may_be_empty: bool) -> anyhow::Result<String> {
    let text = read(path)?;
    if text.trim().is_empty() {
        ensure!(may_be_empty, "the file is empty");
        return Ok(String::new());
    }
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

/// The settings of a TOML file, by the names of their environment variables.
///
/// # Errors
/// The file cannot be read, is not TOML, or has an unknown key.
pub fn settings(path: &Path) -> anyhow::Result<BTreeMap<String, String>> {
    let text = read(path)?.replace("\r\n", "\n").replace('\r', "\n");
    let table: Dict = Toml::from_str(&text).map_err(|error| {
        // The library's own message quotes the line, which may hold a secret.
        let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
        let line = text.split('\n').nth(before.matches('\n').count()).unwrap_or_default();
        let hint = if line.contains(['\u{a0}', '\u{201c}', '\u{2018}']) {
            "It has a no-break space or a typographic quote"
        } else {
            "Text, sizes and durations need quotes"
        };
        anyhow!(
            "invalid TOML in line {}: {}. {hint}",
            before.split('\n').count(),
            error.message().replace('\n', ", ")
        )
    })?;
    let mut found = BTreeMap::new();
    collect("", &table, &mut found)?;
    for (name, value) in &mut found {
        if (name == "QUEEN_RAFT_DIR" || name.ends_with("_FILE")) && !value.trim().is_empty() {
            ensure!(!value.starts_with('~'), "{name}: `~` is not expanded; write the whole path");
            let joined = path.with_file_name("").join(value.trim());
            joined.to_str().context("the path is not UTF-8")?.clone_into(value);
        }
    }
    for row in TABLE {
        let given = row.names.iter().filter(|name| found.contains_key(**name));
        ensure!(given.count() < 2, "{} are the same setting", row.names.join(" and "));
    }
    Ok(found)
}

/// The variable that a key of the settings file stands for. `section` is empty at the top level.
pub fn setting_of_key(section: &str, key: &str) -> Option<String> {
    let path = if section.is_empty() { key.to_owned() } else { format!("{section}.{key}") };
    // A section is a prefix of its keys, or only a heading from the reference page.
    spellings(&path).into_iter().chain(below_heading(section, key)).find(|name| is_setting(name))
}

fn collect(
    section: &str,
    table: &Dict,
    found: &mut BTreeMap<String, String>,
) -> anyhow::Result<()> {
    for (key, value) in table {
        let path = if section.is_empty() { key.clone() } else { format!("{section}.{key}") };
        if let Value::Dict(_, table) = value {
            collect(&path, table, found)?;
            continue;
        }
        let Some(name) = &setting_of_key(section, key) else {
            bail!("unknown setting {path:?}; {}", hint(key, &spellings(&path)));
        };
        let is_list = TABLE.iter().any(|row| row.is_list && row.names.contains(&&**name));
        ensure!(is_list || value.as_array().is_none(), "{path} takes one value, not a list");
        let text = text_of(value).with_context(|| {
            format!("{path} must be a string, an integer, a boolean or a list of them")
        })?;
        ensure!(found.insert(name.clone(), text).is_none(), "{name} is set twice");
    }
    Ok(())
}

/// Suggests a setting for a misspelt key, or for one in the wrong section.
fn hint(key: &str, spellings: &[String]) -> String {
    let suffix = format!("_{}", key.to_ascii_uppercase());
    let mut names = TABLE.iter().flat_map(|row| row.names).copied();
    let misspelt = spellings.iter().find_map(|name| nearest(name, LIKENESS_MIN));
    match misspelt.or_else(|| names.find(|name| format!("_{name}").ends_with(&suffix))) {
        Some(name) => format!(
            "did you mean {}? Full names go above the first section",
            name.trim_start_matches("QUEEN_").to_lowercase()
        ),
        None => "`queen config` lists all settings".to_owned(),
    }
}

/// The setting that a key names below a heading of the reference page, where its subsystem's prefix is optional.
fn below_heading(heading: &str, key: &str) -> Option<String> {
    let is_listed = |name: &String| {
        let name = name.trim_end_matches("_FILE");
        TABLE.iter().any(|row| row.area == heading && row.names.contains(&name))
    };
    let prefixes = ["", "raft_", "qlog_", "jwt_"];
    prefixes.into_iter().flat_map(|prefix| spellings(&format!("{prefix}{key}"))).find(is_listed)
}

fn text_of(value: &Value) -> Option<String> {
    match value {
        Value::String(_, text) => Some(text.clone()),
        Value::Bool(_, value) => Some(value.to_string()),
        Value::Num(_, number) => number.to_i128().map(|number| number.to_string()),
        Value::Array(_, items) => {
            Some(items.iter().map(text_of).collect::<Option<Vec<_>>>()?.join(","))
        }
        _ => None,
    }
}

/// Reads UTF-8, or UTF-16 with a byte-order mark as Windows PowerShell writes it.
///
/// # Errors
/// The file cannot be read, is larger than 1 MiB, or is not text.
pub fn read(path: &Path) -> anyhow::Result<String> {
    let mut bytes = Vec::new();
    let len = File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    ensure!(len as u64 <= FILE_BYTES_MAX, "the file is larger than 1 MiB");
    let encoding = Encoding::for_bom(&bytes).map_or(UTF_8, |(encoding, _)| encoding);
    let text = encoding.decode_without_bom_handling_and_without_replacement(&bytes);
    let text = text.filter(|text| !text.contains('\0')).context("the file is not UTF-8 text")?;
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}
