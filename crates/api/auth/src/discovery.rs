//! OIDC discovery: finds the URL of an issuer's JWKS.

use hyper::Uri;
use serde::Deserialize;

use crate::fetch::parse_url;

/// Characters of a foreign issuer that an error quotes.
const QUOTED_MAX: usize = 200;

/// The URL of the issuer's discovery document, if the issuer is an HTTP or HTTPS URL.
///
/// With this URL in [`JwksOptions::url`](crate::JwksOptions::url), and the issuer in
/// [`AuthOptions::issuer`](crate::AuthOptions::issuer), the keys are loaded from the JWKS that the document names.
pub fn discovery_url(issuer: &str) -> Option<String> {
    parse_url(issuer).ok().filter(|uri| uri.query().is_none())?;
    Some(format!("{}/.well-known/openid-configuration", issuer.trim().trim_end_matches('/')))
}

#[derive(Deserialize)]
struct Document {
    issuer: String,
    jwks_uri: String,
}

/// Why a discovery document cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum DiscoveryError {
    #[error("the discovery document is invalid: {0}")]
    Invalid(#[from] serde_json::Error),
    #[error("the discovery document names the issuer {0:?}, which differs from JWT_ISSUER")]
    OtherIssuer(String),
    #[error("jwks_uri in the discovery document {0}")]
    Url(&'static str),
}

/// The URL of the JWKS in the discovery document of `issuer`.
pub(super) fn jwks_uri(issuer: &str, document: &[u8]) -> Result<Uri, DiscoveryError> {
    let document: Document = serde_json::from_slice(document)?;
    if document.issuer != issuer {
        let quoted = document.issuer.chars().take(QUOTED_MAX).collect();
        return Err(DiscoveryError::OtherIssuer(quoted));
    }
    let uri = parse_url(&document.jwks_uri).map_err(DiscoveryError::Url)?;
    let is_https = |uri: &Uri| uri.scheme_str() == Some("https");
    if parse_url(issuer).is_ok_and(|issuer| is_https(&issuer)) && !is_https(&uri) {
        return Err(DiscoveryError::Url("must be an https URL, because JWT_ISSUER is one"));
    }
    Ok(uri)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_url_can_be_discovered() {
        for issuer in ["https://a.test/realms/b", "https://a.test/realms/b/"] {
            let url = discovery_url(issuer).unwrap();
            assert_eq!(url, "https://a.test/realms/b/.well-known/openid-configuration");
        }
        for issuer in ["", "queen", "urn:queen", "a.test", "https://a.test/?b", "https://u@a.test"]
        {
            assert_eq!(discovery_url(issuer), None, "{issuer}");
        }
    }

    #[test]
    fn the_document_must_name_the_issuer_and_keep_https() {
        let read = |issuer: &str, named: &str, keys: &str| {
            let document = json!({"issuer": named, "jwks_uri": keys}).to_string();
            jwks_uri(issuer, document.as_bytes()).map_err(|error| error.to_string())
        };
        let (https, http) = ("https://a.test", "http://a.test");
        assert_eq!(read(https, https, "https://b.test/keys").unwrap(), "https://b.test/keys");
        assert!(read(http, http, "http://a.test/keys").is_ok());
        assert!(read(https, https, "http://a.test/keys").unwrap_err().contains("https URL"));
        assert!(read(https, https, "file:///keys").unwrap_err().contains("jwks_uri"));
        assert!(read(https, "https://a.test/", https).unwrap_err().contains("JWT_ISSUER"));
        assert!(jwks_uri(https, b"{}").is_err());
    }
}
