//! Parses the example transcripts in `examples/`. The reference shows them, and a test of the program replays them.
//!
//! A transcript runs from top to bottom on an empty node. Blank lines separate its examples:
//!
//! ```text
//! # An optional caption. An example with the caption `Setup` is replayed but not shown.
//! $ curl -X PUT localhost:6632/api/v1/kv/carts/42 -d '{"value": 1, "forever": true}'
//! 200
//! {"index": 0, "op": "put", "applied": true, "key": "42", "value": 1, "version": 1}
//! ```

use queen_http_core::route::Route;

use super::subjects::SUBJECTS;
use crate::router::TABLE;

const ADDRESS: &str = "localhost:6632";

/// A request in the API reference, and its response.
#[derive(Debug)]
pub struct Example {
    pub(super) caption: Option<&'static str>,
    /// The curl command line.
    pub command: &'static str,
    /// The request method.
    pub method: &'static str,
    /// The path and query string.
    pub target: &'static str,
    /// The request body, or an empty string.
    pub body: &'static str,
    /// The response status.
    pub status: u16,
    /// The response body, or an empty string.
    pub response: &'static str,
}

/// The tag and the examples of each subject.
pub fn transcripts() -> impl Iterator<Item = (&'static str, Vec<Example>)> {
    SUBJECTS.iter().map(|subject| (subject.tag, parse(subject.transcript)))
}

pub(super) fn parse(transcript: &'static str) -> Vec<Example> {
    transcript.split("\n\n").filter_map(Example::parse).collect()
}

impl Example {
    fn parse(block: &'static str) -> Option<Self> {
        let (caption, exchange) = block.split_once("$ ")?;
        let (status, line) = exchange.lines().find_map(|line| Some((line.parse().ok()?, line)))?;
        let (command, response) = exchange.split_once(&format!("\n{line}"))?;
        let (request, body) = match command.split_once(" -d '") {
            Some((request, quoted)) => (request, quoted.strip_suffix('\'')?),
            None => (command, ""),
        };
        let (method, url) = match *request.split(' ').collect::<Vec<_>>() {
            ["curl", "-X", method, url] => (method, url),
            ["curl", url] => (if body.is_empty() { "GET" } else { "POST" }, url),
            _ => return None,
        };
        let target = url.trim_matches('\'').strip_prefix(ADDRESS)?;
        let caption = caption.trim().strip_prefix("# ");
        Some(Self { caption, command, method, target, body, status, response: response.trim() })
    }

    /// Whether the reference shows this example under the given route.
    pub(super) fn illustrates(&self, route: &Route) -> bool {
        self.caption != Some("Setup") && self.route().is_some_and(|own| own.id == route.id)
    }

    /// The matching route with the fewest path parameters.
    fn route(&self) -> Option<&'static Route> {
        let path = self.target.split_once('?').map_or(self.target, |(path, _)| path);
        let is_match = |route: &&Route| {
            let mut segments = route.path.split('/').zip(path.split('/'));
            route.method == self.method
                && route.path.split('/').count() == path.split('/').count()
                && segments.all(|(pattern, given)| pattern == given || pattern.starts_with('{'))
        };
        TABLE.routes.iter().filter(is_match).min_by_key(|route| route.path.matches('{').count())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_example_parses_and_has_a_route() {
        for subject in SUBJECTS {
            let examples = parse(subject.transcript);
            assert_eq!(examples.len(), subject.transcript.matches("$ ").count(), "{}", subject.tag);
            for example in examples {
                assert!(example.route().is_some(), "{}", example.command);
            }
        }
    }
}
