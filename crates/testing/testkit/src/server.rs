//! The listening side of the relay and the proxy, and a stub of an HTTP server.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

/// A loopback port that the kernel chooses.
pub const ANY_PORT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// Gives each connection a thread, and accepts no more once it is dropped.
pub struct Listener {
    pub(crate) address: SocketAddr,
    is_closed: Arc<AtomicBool>,
}

impl Listener {
    /// An error of `serve` only closes its connection, which the client must survive anyway.
    pub(crate) fn start(
        address: SocketAddr,
        serve: impl FnOnce(TcpStream) -> io::Result<()> + Clone + Send + 'static,
    ) -> io::Result<Self> {
        let socket = TcpListener::bind(address)?;
        let listener = Self { address: socket.local_addr()?, is_closed: Arc::default() };
        let is_closed = listener.is_closed.clone();
        thread::spawn(move || {
            for stream in socket.incoming().take_while(|_| !is_closed.load(Ordering::SeqCst)) {
                let serve = serve.clone();
                thread::spawn(move || serve(stream?));
            }
        });
        Ok(listener)
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.is_closed.store(true, Ordering::SeqCst);
        // Wakes the thread that accepts.
        drop(TcpStream::connect(self.address));
    }
}

/// Serves one request per connection until the process ends, and returns its URL.
/// `respond` returns the whole response, or an empty text for none.
pub fn stub(mut respond: impl FnMut(Request) -> String + Send + 'static) -> io::Result<String> {
    let socket = TcpListener::bind(ANY_PORT)?;
    let url = format!("http://{}", socket.local_addr()?);
    thread::spawn(move || {
        for mut stream in socket.incoming().flatten() {
            if let Ok(Some(request)) = Request::read(&mut BufReader::new(&stream)) {
                // The client may be gone.
                drop(stream.write_all(respond(request).as_bytes()));
            }
        }
    });
    Ok(url)
}

/// Whether a relay passes this header on.
pub fn is_end_to_end(header: &str) -> bool {
    let own = ["host", "connection", "keep-alive", "content-length", "transfer-encoding"];
    !own.iter().any(|name| header.eq_ignore_ascii_case(name))
}

pub struct Request {
    pub method: String,
    pub path: String,
    /// The end-to-end headers, as whole lines.
    pub headers: String,
    pub body: Vec<u8>,
}

impl Request {
    /// `None` at the end of the connection. Our clients send no chunked body.
    pub(crate) fn read(reader: &mut impl BufRead) -> io::Result<Option<Self>> {
        let mut lines = reader.by_ref().lines();
        let Some(first) = lines.next().transpose()? else { return Ok(None) };
        let mut words = first.split(' ').map(str::to_owned);
        let (method, path) = words.next().zip(words.next()).ok_or(io::ErrorKind::InvalidData)?;
        let (mut headers, mut length) = (String::new(), 0);
        for line in lines {
            let line = line?;
            let Some((name, value)) = line.split_once(':') else { break };
            if name.eq_ignore_ascii_case("content-length") {
                length = value.trim().parse().map_err(io::Error::other)?;
            } else if is_end_to_end(name) {
                headers.extend([&line, "\r\n"]);
            }
        }
        let mut body = vec![0; length];
        reader.read_exact(&mut body)?;
        Ok(Some(Self { method, path, headers, body }))
    }
}
