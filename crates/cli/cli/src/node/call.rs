//! A request of the command line, and its successful response.

use std::fmt::Display;
use std::time::Duration;

use queen_client::Request;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::failure::Failure;

/// A node responds within a minute, by its own deadlines; the rest is for the network.
pub(super) const TIMEOUT: Duration = Duration::from_secs(90);

/// A request with its timeout.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub(super) request: Request,
    timeout: Duration,
    wait: Duration,
}

impl Call {
    /// A call of the route with these segments, which are not percent-encoded.
    fn new(method: &'static str, segments: &[&str]) -> Self {
        let mut request = Request::new(method, &[]);
        request.path = segments.iter().map(|&segment| segment.to_owned()).collect();
        Self { request, timeout: TIMEOUT, wait: Duration::ZERO }
    }

    pub(crate) fn get(segments: &[&str]) -> Self {
        Self::new("GET", segments).repeatable()
    }

    /// A GET that takes messages, so it is not repeatable.
    pub(crate) fn pop(segments: &[&str]) -> Self {
        Self::new("GET", segments)
    }

    /// A POST without a body.
    pub(crate) fn bare_post(segments: &[&str]) -> Self {
        Self::new("POST", segments)
    }

    pub(crate) fn delete(segments: &[&str]) -> Self {
        Self::new("DELETE", segments)
    }

    /// # Errors
    /// The body cannot be written as JSON.
    pub(crate) fn post(segments: &[&str], body: &impl Serialize) -> Result<Self, Failure> {
        Self::new("POST", segments).json(serde_json::to_vec(body))
    }

    pub(crate) fn put(segments: &[&str], body: &impl Serialize) -> Result<Self, Failure> {
        Self::new("PUT", segments).repeatable().json(serde_json::to_vec(body))
    }

    pub(crate) fn patch(segments: &[&str], body: &impl Serialize) -> Result<Self, Failure> {
        Self::new("PATCH", segments).repeatable().json(serde_json::to_vec(body))
    }

    /// A request of `queen apply`, all of which are safe to repeat.
    pub(crate) fn of(request: &queen_apply::Request) -> Self {
        let path: Vec<&str> = request.path.iter().map(String::as_str).collect();
        let mut call = Self::new(request.method, &path).repeatable();
        call.request.body = request.body.as_ref().map(|body| body.to_string().into_bytes());
        request.query.iter().fold(call, |call, (name, value)| call.query(name, value))
    }

    fn json(mut self, body: serde_json::Result<Vec<u8>>) -> Result<Self, Failure> {
        let body = body.map_err(|error| Failure::said(format!("invalid JSON: {error}")))?;
        self.request.body = Some(body);
        Ok(self)
    }

    /// With a body that is not one JSON document.
    pub(crate) fn body(mut self, body: Vec<u8>) -> Self {
        self.request.body = Some(body);
        self
    }

    /// Lets the call go to the next URL although a node may have carried it out.
    pub(crate) fn repeatable(self) -> Self {
        Self { request: self.request.repeatable(), ..self }
    }

    /// With a parameter.
    pub(crate) fn query(self, name: &'static str, value: impl Display) -> Self {
        Self { request: self.request.with(name, value), ..self }
    }

    /// With a parameter that may be absent.
    pub(crate) fn query_some(self, name: &'static str, value: Option<impl Display>) -> Self {
        match value {
            Some(value) => self.query(name, value),
            None => self,
        }
    }

    /// With a header.
    pub(crate) fn header(mut self, name: &'static str, value: String) -> Self {
        self.request.headers.push((name, value));
        self
    }

    /// With another timeout than the default.
    pub(crate) fn within(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// The node may take this much longer.
    pub(crate) fn waiting(self, wait: Duration) -> Self {
        Self { wait, ..self }
    }

    pub(super) fn limit(&self) -> Duration {
        self.timeout.saturating_add(self.wait)
    }
}

/// A successful answer.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(super) base: String,
    pub(super) body: Vec<u8>,
}

impl Reply {
    pub(crate) fn into_body(self) -> Vec<u8> {
        self.body
    }

    /// Whether the answer has no body.
    pub(crate) fn is_empty(&self) -> bool {
        self.body.is_empty()
    }

    /// The body.
    ///
    /// # Errors
    /// It is not what this route answers.
    pub(crate) fn read<'a, T: Deserialize<'a>>(&'a self) -> Result<T, Failure> {
        serde_json::from_slice(&self.body).map_err(|error| self.foreign(&error))
    }

    /// A part of the body.
    ///
    /// # Errors
    /// As [`Reply::read`].
    pub(crate) fn part<'a, T: Deserialize<'a>>(&self, part: &'a RawValue) -> Result<T, Failure> {
        serde_json::from_str(part.get()).map_err(|error| self.foreign(&error))
    }

    fn foreign(&self, error: &serde_json::Error) -> Failure {
        let base = &self.base;
        Failure::said(format!(
            "unexpected response from {base}, which may not be a queen node: {error}"
        ))
    }
}
