//! A host's name or IP address, checked so that it is safe in a path, a URL and a shell command.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct HostName(String);

impl HostName {
    pub(crate) fn is_loopback(&self) -> bool {
        self.0 == "localhost" || self.0.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    }

    pub(crate) fn is_ipv6(&self) -> bool {
        self.0.contains(':')
    }

    /// The host as it is written before a port.
    pub(crate) fn bracketed(&self) -> String {
        if self.is_ipv6() { format!("[{self}]") } else { self.0.clone() }
    }

    pub(crate) fn address(&self, port: u16) -> String {
        format!("{}:{port}", self.bracketed())
    }

    /// The host's folder in the installation's directory.
    pub(crate) fn folder(&self) -> String {
        format!("hosts/{self}")
    }
}

impl FromStr for HostName {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim().to_ascii_lowercase();
        let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        if let Ok(ip) = bare.unwrap_or(&text).parse::<IpAddr>() {
            if ip.is_unspecified() || ip.is_multicast() {
                return Err("clients cannot connect to this address: give the host's own");
            }
            return Ok(Self(ip.to_string()));
        }
        let is_label = |label: &str| {
            (1..=63).contains(&label.len())
                && label.trim_matches('-') == label
                && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        };
        // A resolver reads a name such as 10.0.1 as an address.
        let last = text.rsplit('.').next().unwrap_or_default();
        let is_numeric = last.bytes().all(|byte| byte.is_ascii_digit());
        if text.len() > 253 || is_numeric || !text.split('.').all(is_label) {
            return Err("expected a DNS name or an IP address, without a scheme, user or port");
        }
        Ok(Self(text))
    }
}

impl TryFrom<String> for HostName {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl fmt::Display for HostName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}
