//! The address of a node, and names in it.

use hyper::Uri;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};
use queen_client::Request;
use queen_terminal::failure::Failure;

/// Where a node listens by default.
pub(crate) const DEFAULT: &str = "http://127.0.0.1:6632";

/// A dot is encoded too: a name may be `..`, which a proxy would take for a step up.
const NAME: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');

/// A name as a segment of a path or as the value of a parameter.
fn encoded(name: &str) -> PercentEncode<'_> {
    utf8_percent_encode(name, NAME)
}

/// The URL of a request to the node at `base`.
pub(crate) fn of_request(base: &str, request: &Request) -> String {
    let mut url = base.to_owned();
    for segment in &request.path {
        url.push('/');
        url.extend(encoded(segment));
    }
    for (index, (name, value)) in request.query.iter().enumerate() {
        url.extend([if index == 0 { "?" } else { "&" }, name, "="]);
        url.extend(encoded(value));
    }
    url
}

pub(crate) fn is_https(base: &str) -> bool {
    base.get(.."https:".len()).is_some_and(|scheme| scheme.eq_ignore_ascii_case("https:"))
}

/// The [`base`] of each of the URLs, which are separated by commas. A comma in the path of a single URL stays there.
pub(crate) fn list(flag: &str, text: &str) -> Result<Vec<String>, Failure> {
    let has_path_with_comma = text.split_once("://").is_some_and(|(_, rest)| {
        let path = rest.find('/').and_then(|start| rest.split_at_checked(start));
        path.is_some_and(|(host, path)| !host.contains(',') && !path.contains(':'))
    });
    let mut urls = Vec::new();
    let entries: Vec<&str> = text.split(|letter| letter == ',' && !has_path_with_comma).collect();
    for (number, url) in (1..).zip(&entries) {
        let place = if entries.len() > 1 { &format!("{flag}, entry {number}") } else { flag };
        let url = base(place, url.trim())?;
        if !urls.contains(&url) {
            urls.push(url);
        }
    }
    Ok(urls)
}

/// The part before the path of every route: scheme, host and port, and the prefix of a proxy. An error names `flag`.
pub(crate) fn base(flag: &str, url: &str) -> Result<String, Failure> {
    let refused = |reason: &str| {
        Failure::said(format!(
            "the address ({flag}) {reason}: use a URL such as {DEFAULT}, or several separated by commas"
        ))
    };
    let uri: Uri = url.parse().map_err(|_| refused("is not a valid URL"))?;
    let Some(authority) = uri.authority() else { return Err(refused("is not a valid URL")) };
    if !matches!(uri.scheme_str(), Some("http" | "https")) {
        return Err(refused("is neither http nor https"));
    }
    // Not shown: it may hold a password.
    if authority.as_str().contains('@') {
        return Err(refused("must not contain a user name"));
    }
    if authority.host().is_empty() {
        return Err(refused("has no host"));
    }
    // hyper would connect to the scheme's default port instead.
    if authority.port().is_none() && authority.as_str().trim_end_matches(':') != authority.host() {
        return Err(refused("has an invalid port"));
    }
    if uri.query().is_some() || url.contains('#') {
        return Err(refused("must contain only a host, port and path"));
    }
    Ok(url.trim_end_matches('/').to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_http_and_a_host() {
        let check =
            |url, expected: &str| assert_eq!(list("--url", url).unwrap().join(" "), expected);
        check("http://a:1/, http://b:2/q,http://a:1", "http://a:1 http://b:2/q");
        check("http://proxy/a,b", "http://proxy/a,b");
        check("http://localhost:6632/", "http://localhost:6632");
        check("https://[::1]/queen/", "https://[::1]/queen");
        for url in [
            "localhost:6632",
            "localhost",
            "ftp://host",
            "http://",
            "http://:80",
            "http://a b",
            "http://a:66320",
            "http://a:1,b:1",
            "http://a:1/,b:1",
            "http://a:1,",
            "http://user:secret@host",
            "http://host/?x=1",
            "http://host/#x",
        ] {
            let Err(Failure::Said(text)) = list("--url", url) else { panic!("{url}") };
            assert!(text.contains("--url") && !text.contains("secret"), "{text}");
        }
    }

    #[test]
    fn any_name_is_one_segment() {
        let check = |name, expected: &str| assert_eq!(encoded(name).to_string(), expected);
        check("orders-1_a", "orders-1_a");
        check("..", "%2E%2E");
        check("a/b c?d&e=%é", "a%2Fb%20c%3Fd%26e%3D%25%C3%A9");
    }
}
