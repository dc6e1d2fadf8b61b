//! A request of the command line, and its successful response.

use std::fmt::Display;
use std::time::Duration;

use queen_client::Request;
use queen_terminal::failure::Failure;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// A node responds within a minute, by its own deadlines; the rest is for the network.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(90);

/// A request with its timeout.
#[derive(Clone, Debug)]
#[must_use]
pub struct Call {
    pub(crate) request: Request,
    timeout: Duration,
    wait: Duration,
}

impl Call {
    /// A call of the route with these segments, which are not percent-encoded.
    pub fn new(method: &'static str, segments: &[&str]) -> Self {
        let mut request = Request::new(method, &[]);
        request.path = segments.iter().map(|&segment| segment.to_owned()).collect();
        Self { request, timeout: TIMEOUT, wait: Duration::ZERO }
    }

    /// A GET, which is repeatable.
    pub fn get(segments: &[&str]) -> Self {
        Self::new("GET", segments).repeatable()
    }

    /// A GET that takes messages, so it is not repeatable.
    pub fn pop(segments: &[&str]) -> Self {
        Self::new("GET", segments)
    }

    /// A POST without a body.
    pub fn bare_post(segments: &[&str]) -> Self {
        Self::new("POST", segments)
    }

    /// A DELETE, which is not repeatable.
    pub fn delete(segments: &[&str]) -> Self {
        Self::new("DELETE", segments)
    }

    /// # Errors
    /// The body cannot be written as JSON.
    pub fn post(segments: &[&str], body: &impl Serialize) -> Result<Self, Failure> {
        Self::new("POST", segments).json(serde_json::to_vec(body))
    }

    /// A PUT, which is repeatable.
    pub fn put(segments: &[&str], body: &impl Serialize) -> Result<Self, Failure> {
        Self::new("PUT", segments).repeatable().json(serde_json::to_vec(body))
    }

    /// A PATCH, which is repeatable.
    pub fn patch(segments: &[&str], body: &impl Serialize) -> Result<Self, Failure> {
        Self::new("PATCH", segments).repeatable().json(serde_json::to_vec(body))
    }

    fn json(mut self, body: serde_json::Result<Vec<u8>>) -> Result<Self, Failure> {
        let body = body.map_err(|error| Failure::said(format!("invalid JSON: {error}")))?;
        self.request.body = Some(body);
        Ok(self)
    }

    /// With a body that is not one JSON document.
    pub fn body(mut self, body: Vec<u8>) -> Self {
        self.request.body = Some(body);
        self
    }

    /// Lets the call go to the next URL although a node may have carried it out.
    pub fn repeatable(self) -> Self {
        Self { request: self.request.repeatable(), ..self }
    }

    /// With a parameter.
    pub fn query(self, name: &'static str, value: impl Display) -> Self {
        Self { request: self.request.with(name, value), ..self }
    }

    /// With a parameter that may be absent.
    pub fn query_some(self, name: &'static str, value: Option<impl Display>) -> Self {
        match value {
            Some(value) => self.query(name, value),
            None => self,
        }
    }

    /// With a header.
    pub fn header(mut self, name: &'static str, value: String) -> Self {
        self.request.headers.push((name, value));
        self
    }

    /// With another timeout than the default.
    pub fn within(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// The node may take this much longer.
    pub fn waiting(self, wait: Duration) -> Self {
        Self { wait, ..self }
    }

    pub(crate) fn limit(&self) -> Duration {
        self.timeout.saturating_add(self.wait)
    }
}

/// A successful answer.
#[derive(Debug)]
pub struct Reply {
    pub(crate) base: String,
    pub(crate) body: Vec<u8>,
}

impl Reply {
    /// The body as it was received.
    pub fn into_body(self) -> Vec<u8> {
        self.body
    }

    /// Whether the answer has no body.
    pub fn is_empty(&self) -> bool {
        self.body.is_empty()
    }

    /// The body.
    ///
    /// # Errors
    /// It is not what this route answers.
    pub fn read<'a, T: Deserialize<'a>>(&'a self) -> Result<T, Failure> {
        serde_json::from_slice(&self.body).map_err(|error| self.foreign(&error))
    }

    /// A part of the body.
    ///
    /// # Errors
    /// As [`Reply::read`].
    pub fn part<'a, T: Deserialize<'a>>(&self, part: &'a RawValue) -> Result<T, Failure> {
        serde_json::from_str(part.get()).map_err(|error| self.foreign(&error))
    }

    fn foreign(&self, error: &serde_json::Error) -> Failure {
        let base = &self.base;
        Failure::said(format!(
            "unexpected response from {base}, which may not be a queen node: {error}"
        ))
    }
}
