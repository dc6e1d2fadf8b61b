//! Who may make a browser change something here: only pages that this node served itself.
//!
//! Without authentication a page of any site could post to a broker on the visitor's network. A browser says
//! where such a request comes from, and programs say nothing, so a foreign `Origin` is refused and a missing
//! one passes. No CORS header is ever sent.
//!
//! A pop is a GET, which a page can send as an image, a frame or a link. Over plain HTTP such a request may have no
//! `Origin`, `Referer` or `Sec-Fetch-*` at all. But a page cannot change its `User-Agent` without a preflight, so a
//! browser has to show that its pop comes from this origin.

use hyper::header::{
    ACCEPT_LANGUAGE, AUTHORIZATION, CONNECTION, CONTENT_TYPE, HOST, HeaderMap, HeaderName,
    HeaderValue, ORIGIN, REFERER, USER_AGENT,
};
use hyper::http::request::Parts;
use hyper::{Method, Uri};
use queen_http_core::attempt;

const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// Every browser names one of these in `User-Agent`. Tools that only start it with `Mozilla/5.0` do not.
const ENGINES: [&str; 3] = ["AppleWebKit/", "Gecko/", "Trident/"];

/// Authentication schemes whose credentials a browser remembers and adds by itself.
const AMBIENT_SCHEMES: [&str; 4] = ["basic", "digest", "negotiate", "ntlm"];

/// Whether a request that changes something may be carried out.
pub(crate) fn may_change(Parts { method, headers, uri, .. }: &Parts) -> bool {
    is_own(headers, uri) && (method != Method::GET || !may_be_forged(headers, uri))
}

/// Whether a page of another origin may have caused this GET.
fn may_be_forged(headers: &HeaderMap, uri: &Uri) -> bool {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let site = headers.get(FETCH_SITE).and_then(|value| value.to_str().ok());
    if site.is_none() && !has_browser_agent(headers) {
        return false;
    }
    // `is_own` has checked `Origin`.
    if headers.contains_key(ORIGIN) || needs_preflight(headers) {
        return false;
    }
    if headers.contains_key("sec-purpose") || headers.contains_key("purpose") {
        // A prefetch discards the messages.
        return true;
    }
    match (site, text(REFERER.as_str())) {
        (Some(site), _) => !matches!(site, "same-origin" | "none"),
        (None, Some(page)) => {
            let end = page.match_indices('/').nth(2).map_or(page.len(), |(at, _)| at);
            !page.get(..end).is_some_and(|origin| is_this_origin(origin, headers, uri))
        }
        (None, None) => true,
    }
}

/// Whether the request has a header that a page of another origin cannot send, since no preflight succeeds. That
/// includes the mark of a forwarded request, which the node that received it has checked.
fn needs_preflight(headers: &HeaderMap) -> bool {
    let first_word = |name| headers.get(name)?.to_str().ok()?.split([' ', ';']).next();
    let is_ambient =
        |scheme: &str| AMBIENT_SCHEMES.iter().any(|own| own.eq_ignore_ascii_case(scheme));
    attempt::is_forwarded(headers)
        || first_word(AUTHORIZATION).is_some_and(|scheme| !is_ambient(scheme))
        || first_word(CONTENT_TYPE) == Some("application/json")
}

/// Whether neither `Sec-Fetch-Site` nor `Origin` names another origin.
fn is_own(headers: &HeaderMap, uri: &Uri) -> bool {
    let site = headers.get(FETCH_SITE);
    if site.is_some_and(|site| site == "cross-site") {
        return false;
    }
    let mut origins = headers.get_all(ORIGIN).iter();
    let Some(origin) = origins.next() else { return true };
    if origins.next().is_some() {
        return false;
    }
    // The browser has compared the page with the URL that it asked for, which a proxy may have replaced in `Host`. A page
    // cannot set this header.
    site.is_some_and(|site| site == "same-origin")
        || origin.to_str().is_ok_and(|origin| is_this_origin(origin, headers, uri))
}

fn is_this_origin(origin: &str, headers: &HeaderMap, uri: &Uri) -> bool {
    let Some(host) = host_of(headers, uri) else { return false };
    let Some((scheme, authority)) = origin.split_once("://") else { return false };
    let default_port = match scheme {
        "http" => ":80",
        "https" => ":443",
        _ => return false,
    };
    let bare = |name: &str| name.strip_suffix(default_port).unwrap_or(name).to_ascii_lowercase();
    !authority.is_empty() && bare(authority) == bare(host)
}

/// HTTP/2 carries the host in the request line's place.
fn host_of<'a>(headers: &'a HeaderMap, uri: &'a Uri) -> Option<&'a str> {
    match headers.get(HOST) {
        Some(host) => host.to_str().ok(),
        None => uri.authority().map(hyper::http::uri::Authority::as_str),
    }
}

/// Whether a node with these names may be asked this way. A page of any site can have its own name lead to a broker on the
/// visitor's network, and is then of its origin; it cannot make an address or `localhost` its name.
pub(crate) fn is_allowed(hosts: &[String], headers: &HeaderMap, uri: &Uri) -> bool {
    hosts.is_empty() || has_listed_host(hosts, headers, uri)
}

/// Like [`is_allowed`], but only for browsers, and an empty list allows no name.
pub(crate) fn is_allowed_to_browsers(hosts: &[String], headers: &HeaderMap, uri: &Uri) -> bool {
    !is_from_browser(headers) || has_listed_host(hosts, headers, uri)
}

/// In Firefox, a page can replace the `User-Agent` of a request to its own origin. It cannot remove
/// `Connection`, or add the `Sec-Fetch-Mode` with which Node.js sends `Accept-Language`.
fn is_from_browser(headers: &HeaderMap) -> bool {
    let has = |name: &str| headers.contains_key(name);
    has_browser_agent(headers)
        || has(FETCH_SITE.as_str())
        || has(ACCEPT_LANGUAGE.as_str()) && has(CONNECTION.as_str()) && !has("sec-fetch-mode")
}

pub(crate) fn has_browser_agent(headers: &HeaderMap) -> bool {
    let agent = headers.get(USER_AGENT).map(HeaderValue::as_bytes).unwrap_or_default();
    agent.starts_with(b"Mozilla/") && {
        let agent = String::from_utf8_lossy(agent);
        ENGINES.iter().any(|engine| agent.contains(engine))
    }
}

fn has_listed_host(hosts: &[String], headers: &HeaderMap, uri: &Uri) -> bool {
    let Some(host) = host_of(headers, uri) else { return true };
    let is_port = |port: &str| port.bytes().all(|byte| byte.is_ascii_digit());
    let name = match host.rsplit_once(':') {
        Some((name, port)) if is_port(port) && !name.ends_with(':') => name,
        _ => host,
    };
    let bare = name.trim_start_matches('[').trim_end_matches(']').trim_end_matches('.');
    let bare = bare.to_ascii_lowercase();
    bare == "localhost" || bare.parse::<std::net::IpAddr>().is_ok() || hosts.contains(&bare)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(host: &str, origin: &str, expected: bool) {
        let mut headers = HeaderMap::new();
        headers.insert(HOST, host.parse().unwrap());
        headers.insert(ORIGIN, origin.parse().unwrap());
        assert_eq!(is_own(&headers, &Uri::from_static("/")), expected, "{host} {origin}");
    }

    #[test]
    fn only_the_own_host_passes() {
        check("queen:6632", "http://queen:6632", true);
        check("Queen:6632", "https://queen:6632", true);
        check("queen", "https://queen", true);
        check("queen:80", "http://queen", true);
        check("queen:6632", "http://queen", false);
        check("queen:6632", "http://evil.example", false);
        check("queen:6632", "null", false);
        check("queen:6632", "", false);
        check("queen:6632", "file://queen:6632", false);
        assert!(is_own(&HeaderMap::new(), &Uri::from_static("/")));
    }

    #[test]
    fn a_node_with_names_is_asked_under_no_other() {
        let own = ["queen.example".to_owned()];
        for (host, expected) in [
            ("queen.example", true),
            ("Queen.Example:6632", true),
            ("queen.example.:6632", true),
            ("127.0.0.1:6632", true),
            ("[::1]:6632", true),
            ("::1", true),
            ("localhost:6632", true),
            ("evil.example", false),
            ("evil.example:6632", false),
            ("127.0.0.1.evil.example", false),
            ("", false),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(HOST, host.parse().unwrap());
            assert_eq!(is_allowed(&own, &headers, &Uri::from_static("/")), expected, "{host}");
            assert!(is_allowed(&[], &headers, &Uri::from_static("/")));
        }
    }

    #[test]
    fn only_a_browser_is_refused_an_unlisted_name() {
        let chrome = "user-agent=Mozilla/5.0 AppleWebKit/537.36";
        let disguised = "user-agent=curl/8,accept-language=*,connection=keep-alive";
        for (host, given, expected) in [
            ("evil.example", chrome, false),
            ("evil.example", disguised, false),
            ("evil.example", &format!("{disguised},sec-fetch-mode=cors"), true),
            ("evil.example", "user-agent=python-httpx/0.28,connection=keep-alive", true),
            ("localhost:6632", chrome, true),
            ("10.0.0.1:6632", chrome, true),
        ] {
            let pairs =
                given.split(',').filter_map(|it| it.split_once('=')).chain([("host", host)]);
            let headers =
                pairs.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
            let allowed = is_allowed_to_browsers(&[], &headers.collect(), &Uri::from_static("/"));
            assert_eq!(allowed, expected, "{host} {given}");
        }
    }

    #[test]
    fn two_origins_or_a_cross_site_fetch_are_refused() {
        let mut headers = HeaderMap::new();
        headers.insert(HOST, "q".parse().unwrap());
        headers.append(ORIGIN, "http://q".parse().unwrap());
        headers.append(ORIGIN, "http://q".parse().unwrap());
        assert!(!is_own(&headers, &Uri::from_static("/")));
        let mut headers = HeaderMap::new();
        headers.insert("sec-fetch-site", "cross-site".parse().unwrap());
        assert!(!is_own(&headers, &Uri::from_static("/")));
    }
}
