//! Divides a released crate's rustdoc output among the crates that define its items now.
//!
//! cargo-semver-checks does not follow a re-export into another crate, and reports the item as
//! removed. Each part is therefore compared with its new crate, and a test compiles the old paths.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::json::{items, text};

/// The tests that list the moved paths.
pub(super) const LISTS: [&str; 2] =
    ["crates/broker/tests/it/moved.rs", "crates/testing/sim/tests/it/moved.rs"];

pub(super) struct Moves<'a>(Vec<Move<'a>>);

struct Move<'a> {
    path: &'a str,
    new_crate: &'a str,
}

impl<'a> Moves<'a> {
    pub(super) fn parse(list: &'a str) -> Result<Self> {
        let mut moves = Vec::new();
        let mut new_crate = None;
        for line in list.lines().map(str::trim) {
            if let Some(name) = line.strip_prefix("mod to_") {
                new_crate = name.strip_suffix(" {");
            } else if let Some(path) = line.strip_prefix("use ") {
                ensure!(!path.contains(['{', '*', ' ']), "moved.rs: not a single path: {line}");
                let new_crate = new_crate
                    .with_context(|| format!("moved.rs: outside `mod to_CRATE`: {line}"))?;
                moves.push(Move { path: path.trim_end_matches(';'), new_crate });
            }
        }
        Ok(Self(moves))
    }

    /// The crates that define `path` or an item below it.
    pub(super) fn crates_below(&self, path: &'a str) -> BTreeSet<&'a str> {
        let inner = self.0.iter().filter(|it| is_within(it.path, path)).map(|it| it.new_crate);
        let outer = self.0.iter().filter(|it| is_within(path, it.path));
        let own = outer.max_by_key(|it| it.path.len()).map(|it| it.new_crate);
        inner.chain(own.or_else(|| path.split("::").next())).collect()
    }

    /// Keeps the items of a released crate that are in `new_crate` now, and gives it that name.
    pub(super) fn part(&self, mut released: Value, new_crate: &str) -> Result<Value> {
        let root = format!("/index/{}", released.get("root").context("no root module")?);
        let name = released.pointer_mut(&format!("{root}/name")).context("no crate name")?;
        let old_crate = std::mem::replace(name, new_crate.into());
        let mut modules = vec![(root, text(&old_crate, "").to_owned())];
        while let Some((module, module_path)) = modules.pop() {
            let list = format!("{module}/inner/module/items");
            let mut kept = Vec::new();
            for id in items(&released, &list) {
                let item = format!("/index/{id}");
                let name = match text(&released, &format!("{item}/name")) {
                    "" => text(&released, &format!("{item}/inner/use/name")),
                    name => name,
                };
                let path = format!("{module_path}::{name}");
                if self.crates_below(&path).contains(new_crate) {
                    kept.push(id.clone());
                    modules.push((item, path));
                }
            }
            // Only modules have this list.
            if let Some(list) = released.pointer_mut(&list) {
                *list = kept.into();
            }
        }
        Ok(released)
    }
}

fn is_within(path: &str, outer: &str) -> bool {
    path.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_item_belongs_to_the_crate_of_its_longest_listed_path() {
        let list = "mod to_b {\n use a::kv;\n}\nmod to_c {\n use a::kv::Op;\n}";
        let module = |name, items| json!({"name": name, "inner": {"module": {"items": items}}});
        let released = json!({"root": 0, "index": {
            "0": module("a", [1, 2]),
            "1": module("kv", [3, 4]),
            "2": {"name": "kvs"},
            "3": {"name": null, "inner": {"use": {"name": "Op"}}},
            "4": {"name": "Options"},
        }});
        let kept = |new_crate, module: &str| {
            let part = Moves::parse(list).unwrap().part(released.clone(), new_crate).unwrap();
            assert_eq!(part["index"]["0"]["name"], new_crate);
            part["index"][module]["inner"]["module"]["items"].clone()
        };
        assert_eq!(kept("a", "0"), json!([2]));
        assert_eq!([kept("b", "0"), kept("b", "1")], [json!([1]), json!([4])]);
        assert_eq!([kept("c", "0"), kept("c", "1")], [json!([1]), json!([3])]);
        assert!(Moves::parse("mod to_b {\n use a::{x, y};\n}").is_err());
    }
}
