//! A client from `QUEEN_URL`, `QUEEN_TOKEN` and `QUEEN_CA_FILE`.

use std::fmt::Display;

use tokio_rustls::rustls::RootCertStore;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;

use crate::client::{Client, ClientOptions};
use crate::error::Error;
use crate::http::DEFAULT_URL;

impl Client {
    /// A client for the comma-separated URLs in `QUEEN_URL`, with the token in `QUEEN_TOKEN`. It
    /// trusts the CAs in `QUEEN_CA_FILE` besides the system's. All three are optional.
    pub fn from_env() -> Result<Self, Error> {
        Self::from_env_with(ClientOptions::default())
    }

    /// Like [`Client::from_env`], with options. Their token replaces `QUEEN_TOKEN`.
    pub fn from_env_with(mut options: ClientOptions) -> Result<Self, Error> {
        if let Some(token) = variable("QUEEN_TOKEN").filter(|_| options.token.is_none()) {
            if token.contains(char::is_control) {
                return Err(Error::invalid("QUEEN_TOKEN contains invalid characters"));
            }
            options = options.token(move || std::future::ready(Ok::<_, Error>(token.clone())));
        }
        let urls = variable("QUEEN_URL").unwrap_or_else(|| DEFAULT_URL.to_owned());
        let urls: Vec<String> = urls.split(',').map(|url| url.trim().to_owned()).collect();
        let is_valid = |url: &String| reqwest::Url::parse(url).is_ok_and(|url| url.has_host());
        if !urls.iter().all(is_valid) {
            let text = format!("QUEEN_URL must be URLs such as {DEFAULT_URL}, separated by commas");
            return Err(Error::invalid(text));
        }
        Self::trusting(urls, options, authorities)
    }
}

/// A value without the white space and the quotes that an environment file can leave around it.
fn variable(name: &str) -> Option<String> {
    let value = std::env::var(name).ok()?;
    let text = value.trim();
    let inner = ['"', '\''].into_iter().find_map(|it| text.strip_prefix(it)?.strip_suffix(it));
    Some(inner.map_or(text, str::trim).to_owned()).filter(|value| !value.is_empty())
}

fn authorities() -> Result<RootCertStore, Error> {
    let mut roots = RootCertStore::empty();
    let Some(path) = variable("QUEEN_CA_FILE") else { return Ok(roots) };
    let invalid =
        |cause: &dyn Display| Error::invalid(format!("cannot use QUEEN_CA_FILE={path}: {cause}"));
    let pem = std::fs::read(&path).map_err(|error| invalid(&error))?;
    let pem = pem.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&pem);
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    roots.add_parsable_certificates(certificates.map_err(|error| invalid(&error))?);
    if roots.is_empty() { Err(invalid(&"it has no PEM certificate")) } else { Ok(roots) }
}
