//! The OpenAPI document has only constructs that code generators translate correctly. The slow tier runs the generators.

use std::collections::BTreeSet;

use serde_json::{Value, json};

fn document() -> Value {
    let output = std::process::Command::new(env!("CARGO_BIN_EXE_queen")).arg("api").output();
    serde_json::from_slice(&output.unwrap().stdout).unwrap()
}

fn members(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Adds a line for each construct of a schema that a generator gets wrong.
fn find_faults(path: &str, schema: &Value, faults: &mut Vec<String>) {
    let mut forbid = |is_found: bool, fault: &str| {
        faults.extend(is_found.then(|| format!("{path}: {fault}")));
    };
    let is_optional_model = |choices: &[Value]| matches!(choices, [model, null] if model["$ref"].is_string() && *null == json!({"type": "null"}));
    let arrays = list(&schema["oneOf"]).iter().filter(|choice| choice["type"] == "array");
    let names: Vec<String> =
        members(&schema["properties"]).map(|it| it.0.replace('_', "").to_lowercase()).collect();
    forbid(schema["type"] == "null", "the type null");
    forbid(schema["allOf"].is_array(), "allOf");
    forbid(schema["anyOf"].is_array() && !is_optional_model(list(&schema["anyOf"])), "anyOf");
    forbid(schema["oneOf"].is_array() && arrays.count() != 1, "alternatives that can overlap");
    forbid(schema.get("default").is_some(), "a default, which a client would send");
    forbid(names.iter().collect::<BTreeSet<_>>().len() < names.len(), "colliding properties");
    for (name, property) in members(&schema["properties"]) {
        find_faults(&format!("{path}.{name}"), property, faults);
    }
    let nested = ["items", "additionalProperties"].iter().filter_map(|key| schema.get(key));
    for part in nested.chain(list(&schema["oneOf"])) {
        find_faults(path, part, faults);
    }
}

#[test]
fn schemas_have_only_portable_constructs() {
    let (document, mut faults) = (document(), Vec::new());
    for (name, schema) in members(&document["components"]["schemas"]) {
        find_faults(name, schema, &mut faults);
        if schema["type"] != "object" && schema["oneOf"].is_null() {
            faults.push(format!("{name}: a named scalar, enum or union"));
        }
    }
    for (_, operation) in members(&document["paths"]).flat_map(|(_, path)| members(path)) {
        let id = operation["operationId"].as_str().unwrap();
        for parameter in list(&operation["parameters"]) {
            find_faults(id, &parameter["schema"], &mut faults);
        }
        let successes = members(&operation["responses"]).filter(|it| it.0.starts_with('2'));
        for body in successes.map(|it| it.1).chain([&operation["requestBody"]]) {
            find_faults(id, &body["content"]["application/json"]["schema"], &mut faults);
            if members(&body["content"]).count() > 1 {
                faults.push(format!("{id}: a body with several formats"));
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

/// A key is resolved with the separator of its queue, which may not exist.
#[test]
fn every_operation_that_selects_a_key_documents_404() {
    let document = document();
    let selects_key = |operation: &&Value| {
        let reference = &operation["requestBody"]["content"]["application/json"]["schema"]["$ref"];
        let body = reference.as_str().and_then(|it| document.pointer(it.trim_start_matches('#')));
        ["key", "partitionPrefix"].into_iter().all(|name| {
            list(&operation["parameters"]).iter().any(|it| it["name"] == name)
                || body.is_some_and(|it| it["properties"].get(name).is_some())
        })
    };
    let operations = members(&document["paths"]).flat_map(|(_, path)| members(path));
    let selecting: Vec<_> = operations.map(|it| it.1).filter(selects_key).collect();
    assert!(!selecting.is_empty());
    for operation in selecting {
        assert!(operation["responses"]["404"].is_object(), "{}", operation["operationId"]);
    }
}

#[test]
fn every_reference_names_a_schema() {
    let document = document();
    for rest in document.to_string().split("#/components/schemas/").skip(1) {
        let name = rest.split('"').next().unwrap();
        assert!(document["components"]["schemas"][name].is_object(), "{name}");
    }
}

#[test]
fn flattened_and_merged_fields_have_types() {
    let schemas = &document()["components"]["schemas"];
    assert_eq!(schemas["AllOptions"]["properties"]["retryBackoff"]["type"], "number");
    assert_eq!(schemas["OperationResult"]["properties"]["applied"]["type"], "boolean");
    assert_eq!(schemas["OperationResult"]["required"], json!(["index", "type"]));
    let queue = &schemas["QueuesResponse"]["properties"]["queues"]["items"];
    assert_eq!(queue["properties"]["options"]["$ref"], "#/components/schemas/AllOptions");
}
