//! Renders JSON schemas in the type notation of the reference.
#![expect(clippy::indexing_slicing, reason = "indexing a JSON value gives null for a missing key")]

use std::collections::BTreeMap;

use serde_json::Value;

const LINE_MAX: usize = 100;
/// An object with more fields than this has several on each line.
const UNPACKED_FIELDS_MAX: usize = 10;

/// The schemas of one page.
pub(super) struct Types<'a> {
    schemas: &'a Value,
    /// References to each schema.
    uses: BTreeMap<&'a str, usize>,
}

impl<'a> Types<'a> {
    /// Collects the schemas that the given operations use, directly or through other schemas.
    pub(super) fn of(document: &'a Value, operations: impl Iterator<Item = &'a Value>) -> Self {
        let (schemas, mut uses) = (&document["components"]["schemas"], BTreeMap::new());
        let mut unvisited: Vec<&Value> = operations.collect();
        while let Some(value) = unvisited.pop() {
            if let Some(name) = reference(value) {
                let count = uses.entry(name).or_insert(0);
                *count += 1;
                if *count == 1 {
                    unvisited.push(&schemas[name]);
                }
            }
            unvisited.extend(items(value).iter().chain(fields(value).map(|(_, value)| value)));
        }
        Self { schemas, uses }
    }

    /// The schemas that are listed under their names.
    pub(super) fn named(&self) -> impl Iterator<Item = (&'a str, &'a Value)> {
        let names = self.uses.keys().filter(|name| self.is_named(name));
        names.map(|name| (*name, &self.schemas[*name]))
    }

    /// Whether a schema is listed under its name. The others are shown where they are used.
    pub(super) fn is_named(&self, name: &str) -> bool {
        let schema = &self.schemas[name];
        let is_object = schema["type"] == "object" || schema["allOf"].is_array();
        is_object && (self.uses.get(name) > Some(&1) || schema["description"].is_string())
    }

    pub(super) fn show(&self, schema: &Value) -> String {
        if let Some(name) = reference(schema) {
            return if self.is_named(name) {
                name.to_owned()
            } else {
                self.show(&self.schemas[name])
            };
        }
        let all = |key, show: &dyn Fn(&Value) -> String| {
            Some(schema[key].as_array()?.iter().map(show).collect::<Vec<_>>())
        };
        if let Some(parts) = all("allOf", &|part| self.operand(part)) {
            return parts.join(" & ");
        }
        let choices = all("enum", &Value::to_string)
            .or_else(|| all("anyOf", &|choice| self.show(choice)))
            .or_else(|| all("type", &|kind| self.of_type(text(kind), schema)));
        choices.map_or_else(
            || self.of_type(text(&schema["type"]), schema),
            |choices| {
                let is_long = choices.iter().map(String::len).sum::<usize>() > LINE_MAX;
                choices.join(if is_long { "\n| " } else { "|" })
            },
        )
    }

    /// In parentheses, if it has an operator outside of any braces.
    fn operand(&self, schema: &Value) -> String {
        let (shown, mut depth) = (self.show(schema), 0);
        let has_operator = shown.chars().any(|letter| {
            depth += i32::from(letter == '{') - i32::from(letter == '}');
            depth == 0 && matches!(letter, '|' | '&')
        });
        if has_operator { format!("({shown})") } else { shown }
    }

    fn of_type(&self, kind: &str, schema: &Value) -> String {
        let name = match (kind, text(&schema["format"])) {
            ("object", _) => return self.object(schema),
            ("array", _) => return format!("{}[]", self.operand(&schema["items"])),
            ("integer", _) if schema["minimum"] == 0 => "nat",
            ("integer", _) => "int",
            ("boolean", _) => "bool",
            ("string", "date-time") => "time",
            ("string", "uuid") => "uuid",
            ("string", _) if schema["pattern"].is_string() => "digits",
            ("", _) => "any",
            _ => kind,
        };
        name.to_owned()
    }

    fn object(&self, schema: &Value) -> String {
        let named = fields(&schema["properties"]).map(|(name, value)| {
            let shown = self.show(value);
            if items(&schema["required"]).iter().any(|required| required == name) {
                format!("{name}: {shown}")
            } else {
                let shown = shown.trim_start_matches("null|").trim_start_matches("null\n| ");
                let shown = shown.trim_end_matches("|null").trim_end_matches("\n| null");
                format!("{name}?: {shown}")
            }
        });
        let others =
            schema.get("additionalProperties").map(|value| format!("*: {}", self.show(value)));
        let fields: Vec<String> = named.chain(others).collect();
        if fields.join(", ").len() <= LINE_MAX {
            return format!("{{{}}}", fields.join(", "));
        }
        let is_packed = fields.len() > UNPACKED_FIELDS_MAX;
        let mut lines: Vec<String> = Vec::new();
        for field in fields {
            match lines.last_mut() {
                Some(line) if is_packed && line.len() + field.len() <= LINE_MAX => {
                    line.push_str(", ");
                    line.push_str(&field);
                }
                _ => lines.push(field),
            }
        }
        format!("{{\n  {}\n}}", lines.join(",\n").replace('\n', "\n  "))
    }
}

/// The name of the schema that a `$ref` points to.
pub(super) fn reference(schema: &Value) -> Option<&str> {
    text(&schema["$ref"]).strip_prefix("#/components/schemas/")
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub(super) fn fields(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}
