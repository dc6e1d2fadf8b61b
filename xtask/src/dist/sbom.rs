//! The software bill of materials of the program.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::LIMIT;
use crate::json::{items, text};
use crate::shell;

/// Every crate that the program is made of, in the words of `CycloneDX`.
pub(super) fn bill_of_materials(version: &str, platform: &str) -> anyhow::Result<Value> {
    let mut asked = shell::cargo();
    // The output includes standard error, where cargo would report its downloads.
    asked.args(["metadata", "--quiet", "--format-version", "1", "--locked"]);
    asked.args(["--filter-platform", platform]);
    let told: Value = serde_json::from_str(&shell::must(&mut asked, LIMIT)?)?;
    let by_id = |list: &str| -> BTreeMap<&str, &Value> {
        items(&told, list).iter().map(|item| (text(item, "/id"), item)).collect()
    };
    let (packages, nodes) = (by_id("/packages"), by_id("/resolve/nodes"));
    let program = packages.values().find(|package| text(package, "/name") == "queen");
    let program = text(program.context("no package queen")?, "/id");
    let (mut open, mut found) = (vec![program], BTreeSet::new());
    while let Some(id) = open.pop() {
        if !found.insert(id) {
            continue;
        }
        for dependency in nodes.get(id).into_iter().flat_map(|node| items(node, "/deps")) {
            // What only tests need is in no program.
            if items(dependency, "/dep_kinds").iter().any(|kind| text(kind, "/kind") != "dev") {
                open.push(text(dependency, "/pkg"));
            }
        }
    }
    let components: Vec<Value> = found
        .iter()
        .filter_map(|id| packages.get(id))
        .filter(|package| package.get("source").is_some_and(Value::is_string))
        .map(|package| {
            let (name, version) = (text(package, "/name"), text(package, "/version"));
            json!({
                "type": "library", "name": name, "version": version,
                "purl": format!("pkg:cargo/{name}@{version}"),
                "licenses": [{"expression": text(package, "/license")}],
            })
        })
        .collect();
    ensure!(!components.is_empty(), "the program is made of nothing");
    Ok(json!({
        "bomFormat": "CycloneDX", "specVersion": "1.5", "version": 1,
        "metadata": {"component": {"type": "application", "name": "queen", "version": version}},
        "components": components,
    }))
}
