//! Rewrites the OpenAPI document in the subset of JSON Schema that code generators translate correctly.
//!
//! utoipa mirrors Rust: a newtype is a named schema, `flatten` is `allOf`, and an untagged enum is `anyOf`. Generators turn
//! these into empty types, or into code that does not compile. The result has only:
//!
//! - objects with a flat list of properties;
//! - a `oneOf` of an array and an object, and an `anyOf` of a named schema and `null`;
//! - scalars, enums, maps and arrays, written where they are used.
//!
//! Every JSON response that matches the original schema also matches the result. The Markdown reference shows the original,
//! which has the alternatives of each union and the binary formats.
#![expect(clippy::indexing_slicing, reason = "indexing a JSON value gives null for a missing key")]

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

use super::types::{fields, items, reference, text};

pub(super) fn rewrite(mut document: Value) -> Value {
    let mut originals = document["components"]["schemas"].take();
    // Only requests have this union, and every response has the ID as a string.
    originals["PartitionNumber"] =
        json!({"type": "string", "description": "The `partitionId` of a response."});
    let rewriter = Rewriter { originals: &originals };
    children(&mut document["paths"]).flat_map(children).for_each(keep_json);
    rewriter.operations(&mut document["paths"]);
    let (mut schemas, mut names) = (Map::new(), Vec::new());
    references(&document["paths"], &mut names);
    while let Some(name) = names.pop() {
        if !schemas.contains_key(&name) {
            let schema = rewriter.schema(&originals[&name]);
            references(&schema, &mut names);
            schemas.insert(name, schema);
        }
    }
    document["components"]["schemas"] = schemas.into();
    document
}

fn children(value: &mut Value) -> impl Iterator<Item = &mut Value> {
    value.as_object_mut().into_iter().flat_map(Map::values_mut)
}

/// Leaves out the binary formats of an operation. A generator gives a body with two formats the type of neither.
fn keep_json(operation: &mut Value) {
    let Some(operation) = operation.as_object_mut() else { return };
    for (key, value) in &mut *operation {
        let bodies = match key.as_str() {
            "requestBody" => vec![value],
            "responses" => children(value).collect(),
            _ => continue,
        };
        for formats in bodies.into_iter().filter_map(|it| it.get_mut("content")?.as_object_mut()) {
            formats.retain(|name, _| !name.starts_with("application/x-queen-"));
        }
    }
    // `frames` selects such a format.
    let Some(parameters) = operation.get_mut("parameters").and_then(Value::as_array_mut) else {
        return;
    };
    if let Some(index) = parameters.iter().position(|parameter| parameter["name"] == "frames") {
        let frames = parameters.remove(index);
        operation.insert("x-binary-parameters".to_owned(), json!([frames]));
    }
}

fn references(value: &Value, names: &mut Vec<String>) {
    names.extend(reference(value).map(str::to_owned));
    for child in items(value).iter().chain(fields(value).map(|(_, child)| child)) {
        references(child, names);
    }
}

struct Rewriter<'a> {
    originals: &'a Value,
}

impl Rewriter<'_> {
    /// Rewrites the schema of every parameter and body.
    fn operations(&self, value: &mut Value) {
        match value {
            Value::Object(members) => {
                for (key, child) in members {
                    if key == "schema" {
                        *child = self.schema(child);
                    } else {
                        self.operations(child);
                    }
                }
            }
            Value::Array(members) => members.iter_mut().for_each(|child| self.operations(child)),
            _ => {}
        }
    }

    fn schema(&self, original: &Value) -> Value {
        let mut schema = if let Some(name) = reference(original) {
            let target = &self.originals[name];
            if self.is_model(target) {
                return json!({"$ref": original["$ref"]});
            }
            // This includes enums: Go has one namespace for the constants of all named enums.
            self.schema(target)
        } else if let Some(parts) = original["allOf"].as_array() {
            self.merge(parts, false)
        } else if let Some(variants) = original["anyOf"].as_array() {
            self.union(variants)
        } else {
            self.plain(original)
        };
        if original["description"].is_string() && schema["anyOf"].is_null() {
            schema["description"] = original["description"].clone();
        }
        schema
    }

    fn resolve<'a>(&'a self, schema: &'a Value) -> &'a Value {
        reference(schema).map_or(schema, |name| self.resolve(&self.originals[name]))
    }

    /// Whether a schema needs a type of its own.
    fn is_model(&self, schema: &Value) -> bool {
        let schema = self.resolve(schema);
        let mut parts = items(&schema["allOf"]).iter().chain(items(&schema["anyOf"]));
        schema["properties"].is_object() || parts.any(|part| self.is_model(part))
    }

    fn plain(&self, original: &Value) -> Value {
        if original["type"] == "null" {
            return json!({"description": "Always null."});
        }
        let mut schema = Map::new();
        for (key, value) in fields(original) {
            let (key, value) = match key.as_str() {
                "propertyNames" => continue,
                // Generated constructors would send each default, and so overwrite stored values and presets.
                "default" => ("x-default", value.clone()),
                "items" | "additionalProperties" if value.is_object() => {
                    (&**key, self.schema(value))
                }
                "properties" => {
                    let property = |(name, value): (&String, _)| (name.clone(), self.schema(value));
                    ("properties", fields(value).map(property).collect())
                }
                key => (key, value.clone()),
            };
            schema.insert(key.to_owned(), value);
        }
        // A number without a format gets 32 bits.
        for (kind, format) in [("integer", "int64"), ("number", "double")] {
            if has_type(original, kind) {
                schema.entry("format").or_insert(format.into());
            }
        }
        tidy_properties(schema.into())
    }

    fn union(&self, variants: &[Value]) -> Value {
        let (nulls, variants): (Vec<_>, Vec<_>) =
            variants.iter().cloned().partition(|variant| variant["type"] == "null");
        let is_array = |variant: &Value| self.resolve(variant)["type"] == "array";
        let schema = match &*variants {
            [only] => self.schema(only),
            [first, second] if is_array(first) != is_array(second) => {
                json!({"oneOf": [self.schema(first), self.schema(second)]})
            }
            _ if variants.iter().any(|variant| self.is_model(variant)) => {
                self.merge(&variants, true)
            }
            _ => json!({}),
        };
        if nulls.is_empty() { schema } else { nullable(schema) }
    }

    /// One object with the properties of all parts. Of alternatives, it requires only what each of them requires.
    fn merge(&self, parts: &[Value], are_alternatives: bool) -> Value {
        let (mut properties, mut requirers) = (Map::new(), BTreeMap::<String, usize>::new());
        for part in parts.iter().map(|part| self.schema(self.resolve(part))) {
            for (name, schema) in fields(&part["properties"]) {
                let known = properties.entry(name).or_insert_with(|| schema.clone());
                *known = self.either(known, schema);
            }
            for name in items(&part["required"]) {
                *requirers.entry(text(name).to_owned()).or_default() += 1;
            }
        }
        requirers.retain(|_, count| !are_alternatives || *count == parts.len());
        let required: Vec<String> = requirers.into_keys().collect();
        tidy_properties(json!({"type": "object", "properties": properties, "required": required}))
    }

    /// A schema for the values of both: the keywords that they share.
    fn either(&self, first: &Value, second: &Value) -> Value {
        if first != second && reference(first).is_some() && reference(second).is_some() {
            return self.merge(&[first.clone(), second.clone()], true);
        }
        let is_nullable = |schema: &Value| has_type(schema, "null") || schema["anyOf"].is_array();
        if is_nullable(first) != is_nullable(second) {
            let [first, second] = [first, second].map(|schema| nullable(schema.clone()));
            if is_nullable(&first) && is_nullable(&second) {
                return self.either(&first, &second);
            }
        }
        if first["type"] != second["type"] {
            return json!({});
        }
        let mut shared = Map::new();
        for (key, value) in fields(first) {
            let other = &second[key];
            let value = match key.as_str() {
                _ if value == other => value.clone(),
                "description" => value.clone(),
                "items" => self.either(value, other),
                "enum" if other.is_array() => {
                    let added = items(other).iter().filter(|name| !items(value).contains(name));
                    items(value).iter().chain(added).cloned().collect()
                }
                _ => continue,
            };
            shared.insert(key.clone(), value);
        }
        shared.into()
    }
}

fn has_type(schema: &Value, kind: &str) -> bool {
    schema["type"] == kind || items(&schema["type"]).iter().any(|listed| listed == kind)
}

fn nullable(mut schema: Value) -> Value {
    if reference(&schema).is_some() || schema["oneOf"].is_array() {
        return json!({"anyOf": [schema, {"type": "null"}]});
    }
    if schema["type"].is_string() {
        schema["type"] = json!([schema["type"], "null"]);
        if let Some(values) = schema.get_mut("enum").and_then(Value::as_array_mut) {
            values.push(Value::Null);
        }
    }
    schema
}

/// Leaves out what generated classes cannot express.
fn tidy_properties(mut schema: Value) -> Value {
    // Of `traceId` and `trace_id`, which would get the same accessors, the first stays.
    let mut identifiers = BTreeSet::new();
    let Some(properties) = schema.get_mut("properties").and_then(Value::as_object_mut) else {
        return schema;
    };
    let count = properties.len();
    properties.retain(|name, _| identifiers.insert(name.replace('_', "").to_lowercase()));
    if properties.len() < count {
        schema["additionalProperties"] = true.into();
    }
    // Java's validation fails on a required object or array that is null.
    let required = items(&schema["required"]).iter().filter(|name| {
        let property = &schema["properties"][text(name)];
        let is_nullable_array = has_type(property, "array") && has_type(property, "null");
        property.is_object() && property["anyOf"].is_null() && !is_nullable_array
    });
    let required: Vec<Value> = required.cloned().collect();
    if !required.is_empty() {
        schema["required"] = required.into();
    } else if let Some(keywords) = schema.as_object_mut() {
        keywords.remove("required");
    }
    schema
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rewritten(schemas: &Value) -> Value {
        Rewriter { originals: schemas }.schema(&schemas["Subject"])
    }

    fn object(properties: &Value) -> Value {
        let required: Vec<&String> = fields(properties).map(|(name, _)| name).collect();
        json!({"type": "object", "properties": properties, "required": required})
    }

    #[test]
    fn merged_alternatives_accept_the_values_of_each() {
        let first = object(&json!({
            "kind": {"type": "string", "enum": ["a"]},
            "id": {"type": "string", "format": "uuid"},
            "value": {"type": "boolean"},
            "only": {"type": "boolean"},
        }));
        let second = object(&json!({
            "kind": {"type": "string", "enum": ["b"]},
            "id": {"type": ["string", "null"]},
            "value": {"type": "string"},
        }));
        let properties = json!({
            "kind": {"type": "string", "enum": ["a", "b"]},
            "id": {"type": ["string", "null"]},
            "value": {},
            "only": {"type": "boolean"},
        });
        assert_eq!(
            rewritten(&json!({"Subject": {"anyOf": [first, second]}})),
            json!({"type": "object", "properties": properties, "required": ["id", "kind", "value"]})
        );
    }

    #[test]
    fn an_optional_enum_accepts_null() {
        let schemas = json!({
            "Subject": {"anyOf": [{"$ref": "#/components/schemas/Kind"}, {"type": "null"}]},
            "Kind": {"type": "string", "enum": ["a"]},
        });
        assert_eq!(rewritten(&schemas), json!({"type": ["string", "null"], "enum": ["a", null]}));
    }
}
