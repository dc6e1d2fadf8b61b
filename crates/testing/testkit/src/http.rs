//! A blocking HTTP/1.1 client.
//!
//! It sends paths and headers exactly as given, and never retries or follows a redirect, because tests check how a node treats
//! each request.

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::ensure;
use serde_json::Value;

/// A response.
#[derive(Debug, Default)]
pub struct Answer {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

impl Answer {
    /// The body as JSON, or null if it is not JSON.
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The values of the headers with this name.
    pub fn header(&self, name: &str) -> impl Iterator<Item = &str> {
        let named = self.headers.iter().filter(move |(found, _)| found.eq_ignore_ascii_case(name));
        named.map(|(_, value)| &**value)
    }

    fn read(reader: &mut impl BufRead) -> io::Result<Self> {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.extend(line(reader)?);
        }
        let mut headers = [httparse::EMPTY_HEADER; 64];
        let mut parsed = httparse::Response::new(&mut headers);
        parsed.parse(&head).map_err(io::Error::other)?;
        let pair = |header: &httparse::Header<'_>| {
            (header.name.to_owned(), String::from_utf8_lossy(header.value).into_owned())
        };
        let (status, headers) =
            (parsed.code.unwrap_or_default(), parsed.headers.iter().map(pair).collect());
        let (answer, mut body) = (Self { status, headers, body: Vec::new() }, Vec::new());
        if answer.header("transfer-encoding").next().is_some() {
            loop {
                let Ok(httparse::Status::Complete((_, size))) =
                    httparse::parse_chunk_size(&line(reader)?)
                else {
                    return Err(io::Error::other("invalid chunk size"));
                };
                append(reader, size, &mut body)?;
                line(reader)?;
                if size == 0 {
                    break;
                }
            }
        } else if let Some(length) = answer.header("content-length").next() {
            append(reader, length.parse().map_err(io::Error::other)?, &mut body)?;
        } else if !matches!(status, 204 | 304) {
            reader.read_to_end(&mut body)?;
        }
        Ok(Self { body, ..answer })
    }
}

fn line(reader: &mut impl BufRead) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    reader.read_until(b'\n', &mut line)?;
    if line.ends_with(b"\n") { Ok(line) } else { Err(ErrorKind::UnexpectedEof.into()) }
}

fn append(reader: &mut impl Read, bytes: u64, body: &mut Vec<u8>) -> io::Result<()> {
    let count = reader.take(bytes).read_to_end(body)?;
    if count as u64 == bytes { Ok(()) } else { Err(ErrorKind::UnexpectedEof.into()) }
}

/// A keep-alive connection to one address. It is opened on demand, and again after a failure.
pub struct Client {
    address: SocketAddr,
    timeout: Duration,
    headers: String,
    stream: Option<TcpStream>,
    /// The caller supplied the connection, so it is never replaced.
    is_pinned: bool,
}

impl Client {
    /// `timeout` limits the connect and each read and write.
    pub fn new(address: SocketAddr, timeout: Duration) -> Self {
        let headers = "content-type: application/json\r\n".to_owned();
        Self { address, timeout, headers, stream: None, is_pinned: false }
    }

    /// Uses only this connection: once the server closes it, requests fail.
    pub fn over(stream: TcpStream, timeout: Duration) -> io::Result<Self> {
        let client = Self::new(stream.peer_addr()?, timeout);
        Ok(Self { stream: Some(client.prepared(stream)?), is_pinned: true, ..client })
    }

    /// Replaces the headers of every request with these lines, each ending in CRLF.
    #[must_use]
    pub fn with_headers(self, lines: &str) -> Self {
        Self { headers: lines.to_owned(), ..self }
    }

    /// Adds a header to every request.
    #[must_use]
    pub fn with_header(mut self, name: &str, value: &str) -> Self {
        self.headers.extend([name, ": ", value, "\r\n"]);
        self
    }

    /// Sends `x-queen-tenant` with every request.
    #[must_use]
    pub fn with_tenant(mut self, tenant: Option<&str>) -> Self {
        self.headers.extend(tenant.map(|id| format!("x-queen-tenant: {id}\r\n")));
        self
    }

    pub fn get(&mut self, path: &str) -> io::Result<Answer> {
        self.call("GET", path, &[])
    }

    pub fn post(&mut self, path: &str, body: &Value) -> io::Result<Answer> {
        self.call("POST", path, body.to_string().as_bytes())
    }

    /// Sends one request. After an error it is unknown whether the server carried it out.
    pub fn call(&mut self, method: &str, path: &str, body: &[u8]) -> io::Result<Answer> {
        let mut stream = match self.stream.take().filter(is_open) {
            Some(stream) => stream,
            None if self.is_pinned => return Err(ErrorKind::NotConnected.into()),
            None => self.prepared(TcpStream::connect_timeout(&self.address, self.timeout)?)?,
        };
        let (host, length, headers) = (self.address, body.len(), &self.headers);
        let head = format!(
            "{method} {path} HTTP/1.1\r\nHost: {host}\r\nContent-Length: {length}\r\n{headers}\r\n"
        );
        stream.write_all(&[head.as_bytes(), body].concat())?;
        let answer = Answer::read(&mut BufReader::new(&stream))?;
        self.stream = answer.header("connection").all(|value| value != "close").then_some(stream);
        Ok(answer)
    }

    /// Repeats a pop until it is empty, and returns all messages. The pop must acknowledge them itself.
    pub fn drain(&mut self, path: &str) -> anyhow::Result<Vec<Value>> {
        let mut messages = Vec::new();
        loop {
            let answer = self.get(path)?;
            ensure!(
                matches!(answer.status, 200 | 204),
                "{path}: {} {}",
                answer.status,
                answer.text()
            );
            match answer.json().get_mut("messages").and_then(Value::as_array_mut) {
                Some(more) if !more.is_empty() => messages.append(more),
                _ => return Ok(messages),
            }
        }
    }

    fn prepared(&self, stream: TcpStream) -> io::Result<TcpStream> {
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(self.timeout))?;
        stream.set_write_timeout(Some(self.timeout))?;
        Ok(stream)
    }
}

/// Whether the server has left an idle connection open.
fn is_open(stream: &TcpStream) -> bool {
    let peeked = stream.set_nonblocking(true).and_then(|()| stream.peek(&mut [0]));
    stream.set_nonblocking(false).is_ok()
        && peeked.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}

/// The value of a series on a Prometheus page. `series` includes its labels.
pub fn metric(page: &str, series: &str) -> Option<f64> {
    page.lines().find_map(|line| {
        let rest = line.strip_prefix(series)?;
        rest.strip_prefix("{}").unwrap_or(rest).strip_prefix(' ')?.parse().ok()
    })
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    fn get(response: &'static str) -> io::Result<(u16, Vec<u8>)> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = Client::new(listener.local_addr().unwrap(), Duration::from_secs(30));
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            assert!(BufReader::new(&stream).lines().any(|line| line.unwrap().is_empty()));
            stream.write_all(response.as_bytes()).unwrap();
        });
        client.get("/").map(|answer| (answer.status, answer.body))
    }

    #[test]
    fn the_three_kinds_of_body() {
        assert_eq!(get("HTTP/1.1 204 No Content\r\n\r\n").unwrap(), (204, "".into()));
        assert_eq!(
            get("HTTP/1.1 503 No\r\nContent-Length: 2\r\n\r\n{}").unwrap(),
            (503, "{}".into())
        );
        let chunked =
            "HTTP/1.1 201 C\r\nTransfer-Encoding: chunked\r\n\r\n1\r\n[\r\n1\r\n]\r\n0\r\n\r\n";
        assert_eq!(get(chunked).unwrap(), (201, "[]".into()));
    }

    #[test]
    fn an_answer_cut_short_is_an_error() {
        for response in ["HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{", "HTTP/1.1 200", ""] {
            assert!(get(response).is_err());
        }
    }
}
