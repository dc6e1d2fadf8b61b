//! The production checklist of `queen check`. It evaluates a broker's responses, and sends nothing.
#![forbid(unsafe_code)]

mod encryption;
mod groups;
mod keys;
mod members;
mod queues;
mod report;
mod security;
mod shell;
#[cfg(test)]
mod tests;

use serde::de::DeserializeOwned;

use members::Members;
pub use report::Report;
use report::Severity;

/// The body of a successful response, or why there is none.
pub type Response = Result<Vec<u8>, String>;

/// What the command has learned from the broker.
#[derive(Debug)]
pub struct Observed {
    /// The response of `GET /api/v1/system/settings`.
    pub settings: Response,
    /// The response of `GET /api/v1/resources/queues`.
    pub queues: Response,
    /// The response of `GET /api/v1/consumer-groups`.
    pub groups: Response,
    /// The response of `GET /api/v1/limits`.
    pub limits: Response,
    /// The response of `GET /api/v1/resources/keys`. Its rows are not used.
    pub keys: Response,
    /// The other URLs that the user gave, each with its settings.
    pub other_urls: Vec<(String, Response)>,
    /// Whether a request without a token has succeeded.
    pub serves_without_token: bool,
    /// Whether the command has connected with TLS, perhaps to a proxy.
    pub is_https: bool,
    /// The flags, with their values, that a printed command needs to reach the same broker.
    pub flags: Vec<(&'static str, String)>,
    /// The Unix time.
    pub now_s: f64,
}

impl Observed {
    /// The observations of one plain HTTP URL.
    pub fn new(settings: Response, queues: Response, now_s: f64) -> Self {
        Self {
            settings,
            queues,
            groups: Ok(b"[]".to_vec()),
            limits: Ok(br#"{"limits":[],"truncated":false}"#.to_vec()),
            keys: Ok(b"{}".to_vec()),
            other_urls: Vec::new(),
            serves_without_token: false,
            is_https: false,
            flags: Vec::new(),
            now_s,
        }
    }

    /// Runs the checklist.
    pub fn check(&self) -> Report {
        let mut report = Report::default();
        match parse::<Members>(&self.settings) {
            Ok(members) => {
                security::check(self, &members, &mut report);
                members::check(self, &members, &mut report);
                encryption::check(self, &members, &mut report);
            }
            Err(reason) => {
                security::check_from_outside(self, &mut report);
                let problem = format!(
                    "security, certificates, backups, resources, the members' settings, and any \
                     queue that the token cannot see: {reason}"
                );
                report.add(Severity::Unchecked, "members", problem).fix(
                    "use an admin's token without grants, with * as its tenant if the broker has \
                     tenants, and a node of version 0.5.0 or later",
                );
            }
        }
        queues::check(self, &mut report);
        keys::check(self, &mut report);
        report.sort();
        report
    }
}

fn parse<T: DeserializeOwned>(response: &Response) -> Result<T, String> {
    serde_json::from_slice(response.as_ref()?)
        .map_err(|error| format!("unexpected response: {error}"))
}
