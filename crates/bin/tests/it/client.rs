//! A client that keeps its connection, as the published ones do.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use serde_json::Value;

/// One connection.
pub(crate) struct Client {
    reader: BufReader<TcpStream>,
    writer: TcpStream,
    /// The `Queen-Warning` headers of the last response.
    pub(crate) warnings: Vec<String>,
}

impl Client {
    pub(crate) fn new(address: &str) -> Self {
        Self::over(TcpStream::connect(address).unwrap())
    }

    pub(crate) fn over(stream: TcpStream) -> Self {
        stream.set_nodelay(true).unwrap();
        Self {
            reader: BufReader::new(stream.try_clone().unwrap()),
            writer: stream,
            warnings: Vec::new(),
        }
    }

    pub(crate) fn get(&mut self, path: &str) -> Value {
        let (status, answer) = self.send("GET", path, "");
        assert!((200..300).contains(&status), "{status} {path} {answer}");
        answer
    }

    pub(crate) fn post(&mut self, path: &str, body: &Value) -> Value {
        let (status, answer) = self.send("POST", path, &body.to_string());
        assert!((200..300).contains(&status), "{status} {path} {answer}");
        answer
    }

    /// Sends a request and reads its answer; an empty body is `null`.
    pub(crate) fn send(&mut self, method: &str, path: &str, body: &str) -> (u16, Value) {
        self.send_bytes(method, path, body.as_bytes())
    }

    pub(crate) fn send_bytes(&mut self, method: &str, path: &str, body: &[u8]) -> (u16, Value) {
        let length = body.len();
        let head =
            format!("{method} {path} HTTP/1.1\r\nHost: q\r\nContent-Length: {length}\r\n\r\n");
        self.writer.write_all(&[head.as_bytes(), body].concat()).unwrap();
        let mut line = String::new();
        self.reader.read_line(&mut line).unwrap();
        let status = line.split(' ').nth(1).unwrap().parse().unwrap();
        let mut length = 0;
        self.warnings.clear();
        loop {
            line.clear();
            self.reader.read_line(&mut line).unwrap();
            match line.trim_end().to_ascii_lowercase().split_once(':') {
                None => break,
                Some(("content-length", value)) => length = value.trim().parse().unwrap(),
                Some((name @ "queen-warning", _)) => {
                    self.warnings.push(line[name.len() + 1..].trim().to_owned());
                }
                Some(_) => {}
            }
        }
        let mut body = vec![0; length];
        self.reader.read_exact(&mut body).unwrap();
        let answer =
            if body.is_empty() { Value::Null } else { serde_json::from_slice(&body).unwrap() };
        (status, answer)
    }
}
