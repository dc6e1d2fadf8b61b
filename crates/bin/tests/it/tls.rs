//! TLS on the HTTP port, between nodes, and in the command line.

mod cli;
mod cluster;
mod environment;
mod port;

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use queen_tls::rustls::{ClientConfig, ClientConnection, StreamOwned};
use queen_tls::testing::{Authority, LOOPBACK, Paths};
use tempfile::TempDir;

use crate::program::Program;

/// A test fails instead of hanging.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

type Tls = StreamOwned<ClientConnection, TcpStream>;

pub(crate) fn name(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn tcp(address: &str) -> TcpStream {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(READ_TIMEOUT)).unwrap();
    stream
}

/// The handshake runs at the first read or write.
fn connect(address: &str, client: ClientConfig) -> Tls {
    let ip = address.parse::<SocketAddr>().unwrap().ip();
    StreamOwned::new(ClientConnection::new(Arc::new(client), ip.into()).unwrap(), tcp(address))
}

/// Sends one request and returns the whole response. `headers` are whole lines.
fn request(mut stream: Tls, line: &str, headers: &str, body: &str) -> io::Result<String> {
    let length = body.len();
    let text = format!(
        "{line} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: {length}\r\n{headers}\r\n{body}"
    );
    stream.write_all(text.as_bytes())?;
    io::read_to_string(stream)
}

/// Asserts that the node closes the connection, and returns what it sent before.
fn until_closed(mut stream: impl Read) -> String {
    let mut bytes = Vec::new();
    if let Err(error) = stream.read_to_end(&mut bytes) {
        assert_ne!(error.kind(), io::ErrorKind::WouldBlock, "the connection stays open");
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// A single node with a certificate for loopback.
struct Secured {
    node: Program,
    paths: Paths,
    home: TempDir,
}

impl Secured {
    /// The value `CA` stands for the CA's file.
    fn start(settings: &[(&str, &str)]) -> Self {
        let home = tempfile::tempdir().unwrap();
        let issued = Authority::new("ca").unwrap().issue(&LOOPBACK[1..]).unwrap();
        let paths = issued.write(home.path(), "node").unwrap();
        let mut all = vec![
            ("QUEEN_TLS_CERT_FILE", name(&paths.certificate)),
            ("QUEEN_TLS_KEY_FILE", name(&paths.key)),
        ];
        let ca = name(&paths.ca);
        all.extend(
            settings.iter().map(|&(key, value)| (key, if value == "CA" { ca } else { value })),
        );
        Self { node: Program::start(&home.path().join("data"), &all).unwrap(), paths, home }
    }

    fn connect(&self) -> Tls {
        connect(self.node.address(), self.paths.client(None).unwrap())
    }

    fn get(&self, path: &str) -> String {
        request(self.connect(), &format!("GET {path}"), "", "").unwrap()
    }

    fn metric(&self, series: &str) -> f64 {
        let page = self.get("/metrics/prometheus");
        queen_testkit::http::metric(&page, series)
            .unwrap_or_else(|| panic!("{series} is not in {page}"))
    }
}
