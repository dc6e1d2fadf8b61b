//! A request, and a change that one request makes.

use serde::de::DeserializeOwned;
use serde_json::Value;

/// Sends a request, and returns the response's body, or `None` for a 404.
pub type Get<'a> = &'a dyn Fn(&Request) -> Result<Option<Vec<u8>>, String>;

/// An HTTP request that is safe to repeat.
#[derive(Debug, PartialEq, Eq)]
pub struct Request {
    /// The method.
    pub method: &'static str,
    /// The path's segments, not percent-encoded.
    pub path: Vec<String>,
    /// The query parameters.
    pub query: Vec<(&'static str, String)>,
    /// The body.
    pub body: Option<Value>,
}

impl Request {
    pub(crate) fn new(method: &'static str, route: &[&str], body: Option<Value>) -> Self {
        let path = ["api", "v1"].iter().chain(route).map(|&part| part.to_owned()).collect();
        Self { method, path, query: Vec::new(), body }
    }

    pub(crate) fn get(route: &[&str]) -> Self {
        Self::new("GET", route, None)
    }

    pub(crate) fn with(mut self, name: &'static str, value: Option<&str>) -> Self {
        self.query.extend(value.map(|value| (name, value.to_owned())));
        self
    }

    pub(crate) fn read_if_found<T: DeserializeOwned>(
        &self,
        get: Get<'_>,
    ) -> Result<Option<T>, String> {
        let parsed = get(self)?.map(|body| serde_json::from_slice(&body)).transpose();
        parsed.map_err(|error| format!("unexpected response to /{}: {error}", self.path.join("/")))
    }

    pub(crate) fn read<T: DeserializeOwned>(&self, get: Get<'_>) -> Result<T, String> {
        self.read_if_found(get)?.ok_or_else(|| format!("/{} was not found", self.path.join("/")))
    }
}

/// What one request changes.
#[derive(Debug, PartialEq, Eq)]
pub struct Change {
    /// For example `limits of queue orders`.
    pub subject: String,
    /// A line for each field that changes.
    pub differences: Vec<String>,
    /// How it can lose or repeat messages.
    pub risks: Vec<String>,
    /// Other effects that may be unintended. They do not stop a script.
    pub cautions: Vec<String>,
    /// Whether to send the request again after all others, which fails if a client has undone it.
    pub is_sent_again: bool,
    /// The request.
    pub request: Request,
}

impl Change {
    /// `None` if nothing differs. `before` is `None` for something that does not exist yet.
    pub(crate) fn between(
        subject: &str,
        (before, after): (Option<&Value>, &Value),
        request: Request,
    ) -> Option<Self> {
        let mut differences = Vec::new();
        compare("", before, after, &mut differences);
        let subject = match before {
            None => format!("new {subject}"),
            Some(_) if differences.is_empty() => return None,
            Some(_) => subject.to_owned(),
        };
        Some(Self {
            subject,
            differences,
            risks: Vec::new(),
            cautions: Vec::new(),
            is_sent_again: false,
            request,
        })
    }
}

fn compare(path: &str, before: Option<&Value>, after: &Value, lines: &mut Vec<String>) {
    match (before, after) {
        (_, Value::Object(fields)) => {
            for (name, value) in fields {
                let path = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
                compare(&path, before.and_then(|it| it.get(name)), value, lines);
            }
        }
        (Some(before), _) if before == after => {}
        (Some(before), _) => lines.push(format!("{path}: {} -> {}", shown(before), shown(after))),
        (None, _) => lines.push(format!("{path}: {}", shown(after))),
    }
}

/// Payloads and filters are full of quotes, which would be hard to read if they were escaped.
fn shown(value: &Value) -> String {
    match value {
        Value::Null => "not set".to_owned(),
        Value::String(text) if text.contains('"') => format!("'{text}'"),
        other => other.to_string(),
    }
}
