//! A client on the default transport.

use queen_client_connection::http::HttpTransport;
use tokio_rustls::rustls::RootCertStore;

use crate::client::{Client, ClientOptions};
use crate::error::Error;

pub(crate) const DEFAULT_URL: &str = "http://127.0.0.1:6632";

impl Client {
    /// A client with the default options. It connects at its first call.
    pub fn new(urls: impl IntoIterator<Item = impl Into<String>>) -> Result<Self, Error> {
        Self::with_options(urls, ClientOptions::default())
    }

    /// For https it trusts the system's root certificates, or those in `SSL_CERT_FILE`.
    pub fn with_options(
        urls: impl IntoIterator<Item = impl Into<String>>,
        options: ClientOptions,
    ) -> Result<Self, Error> {
        let urls = urls.into_iter().map(Into::into).collect();
        Self::trusting(urls, options, || Ok(RootCertStore::empty()))
    }

    /// `further_roots` is called only if a URL is https.
    pub(crate) fn trusting(
        urls: Vec<String>,
        options: ClientOptions,
        further_roots: fn() -> Result<RootCertStore, Error>,
    ) -> Result<Self, Error> {
        let mut needs_roots = false;
        for url in &urls {
            let url = reqwest::Url::parse(url).map_err(|error| {
                Error::invalid(format!("invalid URL ({error}): use one such as {DEFAULT_URL}"))
            })?;
            needs_roots |= url.scheme() == "https";
        }
        let mut roots = RootCertStore::empty();
        if needs_roots {
            roots = further_roots()?;
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            if roots.is_empty() {
                return Err(Error::invalid("no root certificates found: set SSL_CERT_FILE"));
            }
        }
        Self::with_transport(urls, options, HttpTransport::with_roots(roots)?)
    }
}
