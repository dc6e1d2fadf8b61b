//! One GET of a small document: own connection, directly or through a proxy, no redirect, a limit for bytes.

use std::error::Error;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt, Empty, LengthLimitError, Limited};
use hyper::client::conn::http1;
use hyper::header::{ACCEPT, HOST, PROXY_AUTHORIZATION, USER_AGENT};
use hyper::http::request;
use hyper::http::uri::Authority;
use hyper::rt::{Read, Write};
use hyper::{Request, StatusCode, Uri};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::Intercept;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};
use tower::ServiceExt;

use crate::AuthError;
use crate::proxy::Proxies;

type BoxError = Box<dyn Error + Send + Sync>;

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
    #[error("{}", with_causes(.0.as_ref()))]
    Request(BoxError),
    #[error("{0} (through the proxy)")]
    Proxied(Box<Self>),
    #[error("returned {0}, and redirects are not followed")]
    Redirect(StatusCode),
    #[error("returned {0}")]
    Status(StatusCode),
    #[error("the document is larger than {BODY_BYTES_MAX} bytes")]
    TooLarge,
    #[error("the response was interrupted: {0}")]
    Body(BoxError),
}

/// The client's own message names only the stage that failed.
fn with_causes(error: &dyn Error) -> String {
    error
        .source()
        .map_or_else(|| error.to_string(), |cause| format!("{error}: {}", with_causes(cause)))
}

/// Reads URLs. The caller limits the time.
pub(super) struct Fetcher {
    tls: Arc<ClientConfig>,
    direct: HttpsConnector<HttpConnector>,
    proxies: Proxies,
}

impl Fetcher {
    /// # Errors
    /// `first` is an https URL, and the system has no root certificates.
    pub(super) fn new(first: &Uri) -> Result<Self, AuthError> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        if roots.is_empty() && first.scheme_str() == Some("https") {
            return Err(AuthError::NoRoots);
        }
        Self::with(roots, Proxies::from_env())
    }

    #[allow(deprecated, reason = "the operator builds this crate with a later rustls")]
    fn with(roots: RootCertStore, proxies: Proxies) -> Result<Self, AuthError> {
        let config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|_| AuthError::Url("requires a TLS version that this build does not support"))?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let direct = HttpsConnectorBuilder::new()
            .with_tls_config(config.clone())
            .https_or_http()
            .enable_http1()
            .build();
        Ok(Self { tls: Arc::new(config), direct, proxies })
    }

    /// The document.
    pub(super) async fn get(&self, uri: &Uri) -> Result<Bytes, FetchError> {
        let request = Request::get(uri.path_and_query().map_or("/", |path| path.as_str()))
            .header(HOST, uri.authority().map_or("", Authority::as_str))
            .header(ACCEPT, "application/json")
            .header(USER_AGENT, "queen");
        if let Some(proxy) = self.proxies.select(uri) {
            let got = self.get_through(&proxy, uri, request).await;
            return got.map_err(|error| FetchError::Proxied(Box::new(error)));
        }
        let stream = self.direct.clone().oneshot(uri.clone()).await;
        exchange(stream.map_err(FetchError::Request)?, request).await
    }

    /// HTTPS uses a CONNECT tunnel. Plain HTTP sends the absolute URL, because proxies often refuse to tunnel it.
    async fn get_through(
        &self,
        proxy: &Intercept,
        uri: &Uri,
        mut request: request::Builder,
    ) -> Result<Bytes, FetchError> {
        if uri.scheme_str() == Some("https") {
            let mut tunnel = Tunnel::new(proxy.uri().clone(), self.direct.clone());
            if let Some(credentials) = proxy.basic_auth() {
                tunnel = tunnel.with_auth(credentials.clone());
            }
            let connector = HttpsConnector::from((tunnel, Arc::clone(&self.tls)));
            let stream = connector.oneshot(uri.clone()).await;
            return exchange(stream.map_err(FetchError::Request)?, request).await;
        }
        if let Some(credentials) = proxy.basic_auth() {
            request = request.header(PROXY_AUTHORIZATION, credentials);
        }
        let stream = self.direct.clone().oneshot(proxy.uri().clone()).await;
        exchange(stream.map_err(FetchError::Request)?, request.uri(uri)).await
    }
}

/// Sends one request on a new connection and reads the response body.
async fn exchange(
    stream: impl Read + Write + Unpin,
    request: request::Builder,
) -> Result<Bytes, FetchError> {
    let failed = |error: hyper::Error| FetchError::Request(error.into());
    let request = request.body(Empty::<Bytes>::new());
    let request = request.map_err(|error| FetchError::Request(error.into()))?;
    let handshake = http1::Builder::new().max_buf_size(HEAD_BYTES_MAX).handshake(stream);
    let (mut sender, connection) = handshake.await.map_err(failed)?;
    let mut document = pin!(async {
        let response = sender.send_request(request).await.map_err(failed)?;
        match response.status() {
            StatusCode::OK => {}
            status if status.is_redirection() => return Err(FetchError::Redirect(status)),
            status => return Err(FetchError::Status(status)),
        }
        let body = Limited::new(response.into_body(), BODY_BYTES_MAX).collect().await;
        let body = body.map_err(|error| match error.downcast::<LengthLimitError>() {
            Ok(_) => FetchError::TooLarge,
            Err(error) => FetchError::Body(error),
        })?;
        Ok(body.to_bytes())
    });
    tokio::select! {
        document = &mut document => return document,
        // An error of the connection also reaches the response.
        _ = connection => {}
    }
    document.await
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
    use crate::proxy::tests::proxies;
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

    fn acceptor(certificate: &str, key: &str) -> TlsAcceptor {
        let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap()];
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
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
            let Ok(mut stream) = acceptor(TLS_CERTIFICATE, TLS_KEY).accept(stream).await else {
                return;
            };
            let head = read_head(&mut stream).await;
            assert!(head.starts_with("GET /keys HTTP/1.1\r\n"), "{head}");
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}").await.unwrap();
            stream.flush().await.unwrap();
        };
        let target = parse_url(&url).unwrap();
        let fetcher = Fetcher::with(roots, proxies(&[])).unwrap();
        tokio::join!(fetcher.get(&target), serve).0
    }

    async fn read_head(stream: &mut (impl AsyncReadExt + Unpin)) -> String {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await.unwrap());
        }
        String::from_utf8(head).unwrap()
    }

    /// A proxy on a free port, and a fetcher that uses it with a password.
    async fn proxied(variable: &str, roots: RootCertStore) -> (TcpListener, Fetcher) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://user:s3cr3t@{}", listener.local_addr().unwrap());
        (listener, Fetcher::with(roots, proxies(&[(variable, &url)])).unwrap())
    }

    const CREDENTIALS: &str = "Basic dXNlcjpzM2NyM3Q=";
    const DOCUMENT: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}";

    #[tokio::test]
    async fn https_is_tunnelled_and_verified_end_to_end() {
        let issuer = rcgen::generate_simple_self_signed(["issuer.test".to_owned()]).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(issuer.cert.der().clone()).unwrap();
        let (listener, fetcher) = proxied("HTTPS_PROXY", roots).await;
        let proxy = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let head = read_head(&mut stream).await;
            assert!(head.starts_with("CONNECT issuer.test:443 "), "{head}");
            assert!(head.contains(CREDENTIALS), "{head}");
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
            let acceptor = acceptor(&issuer.cert.pem(), &issuer.signing_key.serialize_pem());
            let mut stream = acceptor.accept(stream).await.unwrap();
            let head = read_head(&mut stream).await;
            assert!(head.starts_with("GET /keys ") && !head.contains(CREDENTIALS), "{head}");
            stream.write_all(DOCUMENT).await.unwrap();
            stream.flush().await.unwrap();
        };
        let uri = parse_url("https://issuer.test/keys").unwrap();
        assert_eq!(tokio::join!(fetcher.get(&uri), proxy).0.unwrap(), "{}");
    }

    #[tokio::test]
    async fn http_sends_the_absolute_url_to_the_proxy() {
        let (listener, fetcher) = proxied("HTTP_PROXY", RootCertStore::empty()).await;
        let proxy = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let head = read_head(&mut stream).await;
            assert!(head.starts_with("GET http://issuer.test/keys HTTP/1.1\r\n"), "{head}");
            assert!(head.contains(CREDENTIALS), "{head}");
            stream.write_all(DOCUMENT).await.unwrap();
        };
        let uri = parse_url("http://issuer.test/keys").unwrap();
        assert_eq!(tokio::join!(fetcher.get(&uri), proxy).0.unwrap(), "{}");
    }

    #[tokio::test]
    async fn a_refusal_names_the_proxy_but_not_its_password() {
        let (listener, fetcher) = proxied("HTTPS_PROXY", RootCertStore::empty()).await;
        let proxy = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            read_head(&mut stream).await;
            stream.write_all(b"HTTP/1.1 407 No\r\n\r\n").await.unwrap();
        };
        let uri = parse_url("https://issuer.test/keys").unwrap();
        let error = tokio::join!(fetcher.get(&uri), proxy).0.unwrap_err().to_string();
        assert!(error.contains("proxy authorization required"), "{error}");
        assert!(!error.contains("s3cr3t"), "{error}");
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
