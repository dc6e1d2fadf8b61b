//! The kit's HTTP client, for tests: every failure is a panic.

use std::io::Write;
use std::net::{TcpStream, ToSocketAddrs};

use queen_testkit::http;
use queen_testkit::wait::LIMIT;
use serde_json::Value;

/// One connection that stays open, as those of the published clients do.
pub(crate) struct Client {
    connection: http::Client,
    /// The `Queen-Warning` headers of the last response.
    pub(crate) warnings: Vec<String>,
}

impl Client {
    pub(crate) fn new(address: &str) -> Self {
        Self::over(TcpStream::connect(address).unwrap())
    }

    pub(crate) fn over(stream: TcpStream) -> Self {
        Self {
            connection: http::Client::over(stream, LIMIT).unwrap().with_headers(""),
            warnings: Vec::new(),
        }
    }

    /// `headers` are whole lines, which every request gets.
    pub(crate) fn with_headers(self, headers: &str) -> Self {
        Self { connection: self.connection.with_headers(headers), ..self }
    }

    pub(crate) fn get(&mut self, path: &str) -> Value {
        self.ok("GET", path, "")
    }

    pub(crate) fn post(&mut self, path: &str, body: &Value) -> Value {
        self.ok("POST", path, &body.to_string())
    }

    fn ok(&mut self, method: &str, path: &str, body: &str) -> Value {
        let (status, answer) = self.send(method, path, body);
        assert!((200..300).contains(&status), "{status} {path} {answer}");
        answer
    }

    /// Sends a request and reads its answer; an empty body is `null`.
    pub(crate) fn send(&mut self, method: &str, path: &str, body: &str) -> (u16, Value) {
        self.send_bytes(method, path, body.as_bytes())
    }

    pub(crate) fn send_bytes(&mut self, method: &str, path: &str, body: &[u8]) -> (u16, Value) {
        let answer = self.connection.call(method, path, body).unwrap();
        self.warnings = answer.header("queen-warning").map(str::to_owned).collect();
        (answer.status, if answer.body.is_empty() { Value::Null } else { parse(&answer.text()) })
    }

    /// Repeats a pop that acknowledges its messages until it is empty.
    pub(crate) fn drain(&mut self, path: &str) -> Vec<Value> {
        self.connection.drain(path).unwrap()
    }
}

/// Sends one request on a new connection, and returns the status and the body. `headers` are whole lines.
pub(crate) fn call_at(
    address: &str,
    headers: &str,
    (method, path, body): (&str, &str, &str),
) -> (u16, String) {
    let client = http::Client::new(address.parse().unwrap(), LIMIT);
    let answer = client.with_headers(&format!("Connection: close\r\n{headers}")).call(
        method,
        path,
        body.as_bytes(),
    );
    let answer = answer.unwrap_or_else(|error| panic!("{method} {path} at {address}: {error}"));
    (answer.status, String::from_utf8(answer.body).unwrap())
}

/// Sends bytes on a new connection, and leaves it open.
pub(crate) fn send_raw(address: impl ToSocketAddrs, bytes: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.write_all(bytes).unwrap();
    stream
}

#[track_caller]
pub(crate) fn parse(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

/// The elements of an array.
#[track_caller]
pub(crate) fn rows(array: &Value) -> std::slice::Iter<'_, Value> {
    array.as_array().unwrap_or_else(|| panic!("not an array: {array}")).iter()
}
