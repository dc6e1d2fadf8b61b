//! One GET of a small document: own connection, no redirect, a limit for time and for bytes.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Empty, LengthLimitError, Limited};
use hyper::header::{ACCEPT, USER_AGENT};
use hyper::{Request, StatusCode, Uri};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use crate::AuthError;

/// Bytes of a document at most: thousands of keys.
pub(super) const BODY_BYTES_MAX: usize = 1 << 20;

/// Bytes of an answer's head at most.
const HEAD_BYTES_MAX: usize = 64 * 1024;

/// # Errors
/// Why it is no URL that can be read; the text stands after the setting's name.
pub(super) fn parse_url(url: &str) -> Result<Uri, &'static str> {
    let uri: Uri = url.trim().parse().map_err(|_| "is not a valid URL")?;
    if !matches!(uri.scheme_str(), Some("http" | "https")) {
        return Err("is not an http or https URL");
    }
    let authority = uri.authority().filter(|authority| !authority.host().is_empty());
    if authority.ok_or("has no host")?.as_str().contains('@') {
        return Err("must not contain a user name, because the URL is logged");
    }
    Ok(uri)
}

/// Why a document did not come.
#[derive(Debug, thiserror::Error)]
pub(super) enum FetchError {
    #[error("{}", with_causes(.0))]
    Request(#[from] hyper_util::client::legacy::Error),
    #[error("returned {0}, and redirects are not followed")]
    Redirect(StatusCode),
    #[error("returned {0}")]
    Status(StatusCode),
    #[error("the document is larger than {BODY_BYTES_MAX} bytes")]
    TooLarge,
    #[error("the response was interrupted: {0}")]
    Body(Box<dyn Error + Send + Sync>),
    #[error("no complete response within {} ms", .0.as_millis())]
    Slow(Duration),
}

/// The client's own message names only the stage that failed.
fn with_causes(error: &dyn Error) -> String {
    error
        .source()
        .map_or_else(|| error.to_string(), |cause| format!("{error}: {}", with_causes(cause)))
}

/// Reads one URL, as often as it is asked to.
pub(super) struct Fetcher {
    uri: Uri,
    client: Client<HttpsConnector<HttpConnector>, Empty<Bytes>>,
    timeout: Duration,
}

impl Fetcher {
    /// # Errors
    /// A URL that is none, or a system without root certificates for a URL that needs them.
    pub(super) fn new(url: &str, timeout: Duration) -> Result<Self, AuthError> {
        let uri = parse_url(url).map_err(AuthError::Url)?;
        let roots = if uri.scheme_str() == Some("https") {
            system_roots()?
        } else {
            RootCertStore::empty()
        };
        Self::with_roots(uri, roots, timeout)
    }

    fn with_roots(uri: Uri, roots: RootCertStore, timeout: Duration) -> Result<Self, AuthError> {
        let config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|_| AuthError::Url("requires a TLS version that this build does not support"))?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(config)
            .https_or_http()
            .enable_http1()
            .build();
        let client = Client::builder(TokioExecutor::new())
            .pool_max_idle_per_host(0)
            .http1_max_buf_size(HEAD_BYTES_MAX)
            .build(connector);
        Ok(Self { uri, client, timeout })
    }

    /// The document.
    pub(super) async fn get(&self) -> Result<Bytes, FetchError> {
        let got = tokio::time::timeout(self.timeout, self.request()).await;
        got.unwrap_or(Err(FetchError::Slow(self.timeout)))
    }

    async fn request(&self) -> Result<Bytes, FetchError> {
        let request = Request::get(&self.uri)
            .header(ACCEPT, "application/json")
            .header(USER_AGENT, "queen")
            .body(Empty::new());
        let answer =
            self.client.request(request.map_err(|error| FetchError::Body(error.into()))?).await?;
        match answer.status() {
            StatusCode::OK => {}
            status if status.is_redirection() => return Err(FetchError::Redirect(status)),
            status => return Err(FetchError::Status(status)),
        }
        let body = Limited::new(answer.into_body(), BODY_BYTES_MAX).collect().await;
        let body = body.map_err(|error| match error.downcast::<LengthLimitError>() {
            Ok(_) => FetchError::TooLarge,
            Err(error) => FetchError::Body(error),
        })?;
        Ok(body.to_bytes())
    }
}

/// What the operating system trusts.
fn system_roots() -> Result<RootCertStore, AuthError> {
    let mut roots = RootCertStore::empty();
    let loaded = rustls_native_certs::load_native_certs();
    let (added, _) = roots.add_parsable_certificates(loaded.certs);
    if added == 0 { Err(AuthError::NoRoots) } else { Ok(roots) }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;
    use tokio_rustls::rustls::ServerConfig;
    use tokio_rustls::rustls::pki_types::pem::PemObject;
    use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

    use super::*;
    use crate::tests::{TLS_CERTIFICATE, TLS_KEY};

    #[test]
    fn urls() {
        assert_eq!(
            parse_url(" https://issuer.example/keys?x=1 ").unwrap(),
            "https://issuer.example/keys?x=1"
        );
        assert_eq!(parse_url("http://[::1]:8080").unwrap(), "http://[::1]:8080/");
        for url in ["", "keys", "/keys", "ftp://a/", "file:///etc/passwd", "http://", "http:///x"] {
            assert!(parse_url(url).is_err(), "{url}");
        }
        assert!(parse_url("https://user:word@host/").unwrap_err().contains("user name"));
    }

    fn acceptor() -> TlsAcceptor {
        let chain = vec![CertificateDer::from_pem_slice(TLS_CERTIFICATE.as_bytes()).unwrap()];
        let key = PrivateKeyDer::from_pem_slice(TLS_KEY.as_bytes()).unwrap();
        let config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(chain, key)
            .unwrap();
        TlsAcceptor::from(Arc::new(config))
    }

    /// What a client that trusts `roots` gets from a server that calls itself `localhost`.
    async fn over_tls(roots: RootCertStore, host: &str) -> Result<Bytes, FetchError> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://{host}:{}/keys", listener.local_addr().unwrap().port());
        let serve = async {
            let (stream, _) = listener.accept().await.unwrap();
            let Ok(mut stream) = acceptor().accept(stream).await else { return };
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap());
            }
            let head = String::from_utf8(head).unwrap();
            assert!(head.starts_with("GET /keys HTTP/1.1\r\n"), "{head}");
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}").await.unwrap();
            stream.flush().await.unwrap();
        };
        let target = parse_url(&url).unwrap();
        let fetcher = Fetcher::with_roots(target, roots, Duration::from_secs(30)).unwrap();
        tokio::join!(fetcher.get(), serve).0
    }

    fn own_root() -> RootCertStore {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(TLS_CERTIFICATE.as_bytes()).unwrap()).unwrap();
        roots
    }

    #[tokio::test]
    async fn a_server_has_to_prove_its_name() {
        assert_eq!(over_tls(own_root(), "localhost").await.unwrap(), "{}");
        let other_name = over_tls(own_root(), "127.0.0.1").await;
        assert!(other_name.unwrap_err().to_string().contains("invalid peer certificate"));
        let unknown = over_tls(RootCertStore::empty(), "localhost").await;
        assert!(unknown.unwrap_err().to_string().contains("invalid peer certificate"));
    }
}
