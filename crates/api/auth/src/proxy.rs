//! Selects the proxy for a URL from `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`.

use std::net::IpAddr;

use hyper::Uri;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use tracing::warn;

#[derive(Debug)]
pub(super) struct Proxies(Matcher);

impl Proxies {
    pub(super) fn from_env() -> Self {
        Self::from_variables(|name| std::env::var(name).ok())
    }

    /// Each variable may also be written in lower case.
    pub(super) fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Self {
        let read = |name: &str| {
            let filled = |name: &str| variable(name).filter(|value| !value.trim().is_empty());
            filled(name).or_else(|| filled(&name.to_ascii_lowercase())).unwrap_or_default()
        };
        let proxy = |name: &str| {
            let value = read(name).trim().to_owned();
            let is_http = |uri: Uri| matches!(uri.scheme_str(), None | Some("http" | "https"));
            if value.is_empty() || value.parse().is_ok_and(is_http) {
                return value;
            }
            // The value may contain a password.
            warn!(variable = name, "ignoring a proxy that is not an http or https URL");
            String::new()
        };
        let matcher = Matcher::builder().https(proxy("HTTPS_PROXY")).http(proxy("HTTP_PROXY"));
        Self(matcher.no(read("NO_PROXY")).build())
    }

    /// Loopback is never proxied, because the proxy would connect to its own host.
    pub(super) fn select(&self, uri: &Uri) -> Option<Intercept> {
        let host = uri.host()?.trim_matches(['[', ']']);
        let is_loopback = host.eq_ignore_ascii_case("localhost")
            || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
        if is_loopback { None } else { self.0.intercept(uri) }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(crate) fn proxies(variables: &[(&str, &str)]) -> Proxies {
        Proxies::from_variables(|name| {
            variables.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned())
        })
    }

    #[test]
    fn the_scheme_and_the_host_select_the_proxy() {
        let all = proxies(&[
            ("HTTPS_PROXY", "http://secure.test:1"),
            ("http_proxy", "plain.test:2"),
            ("NO_PROXY", ".inner.test"),
        ]);
        let port = |proxies: &Proxies, url: &str| {
            proxies.select(&url.parse().unwrap()).and_then(|proxy| proxy.uri().port_u16())
        };
        assert_eq!(port(&all, "https://a.test/"), Some(1));
        assert_eq!(port(&all, "http://a.test/"), Some(2));
        for host in ["a.inner.test", "localhost", "127.0.0.1", "[::1]"] {
            assert_eq!(port(&all, &format!("https://{host}/")), None, "{host}");
        }
        let socks = proxies(&[("HTTPS_PROXY", "socks5://a.test:1")]);
        assert_eq!(port(&socks, "https://a.test/"), None);
    }
}
