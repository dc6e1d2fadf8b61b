//! JSON requests to one node.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use serde_json::Value;
use ureq::Agent;
use ureq::http::Request;

/// Bytes of an answer at most.
const BODY_MAX: u64 = 256 << 20;

/// What came back.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) body: Vec<u8>,
}

impl Answer {
    /// The body as JSON; null if it is none.
    pub(crate) fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or(Value::Null)
    }
}

/// A connection to one address, made when needed and again after any failure.
pub(crate) struct Client {
    address: SocketAddr,
    agent: Agent,
    tenant: Option<String>,
}

impl Client {
    /// Connects to nobody yet.
    pub(crate) fn new(address: SocketAddr, timeout: Duration) -> Self {
        let timeout = Some(timeout);
        // A timeout for the whole call would start a resolver thread for each request.
        let config = Agent::config_builder()
            .proxy(None)
            .http_status_as_error(false)
            .timeout_connect(timeout)
            .timeout_send_body(timeout)
            .timeout_recv_response(timeout)
            .timeout_recv_body(timeout);
        Self { address, agent: config.build().into(), tenant: None }
    }

    /// Sends `x-queen-tenant` with every request.
    pub(crate) fn with_tenant(self, tenant: Option<String>) -> Self {
        Self { tenant, ..self }
    }

    /// Sends a GET.
    pub(crate) fn get(&mut self, path: &str) -> io::Result<Answer> {
        self.call("GET", path, &[])
    }

    /// Sends a POST with JSON.
    pub(crate) fn post(&mut self, path: &str, body: &Value) -> io::Result<Answer> {
        self.call("POST", path, body.to_string().as_bytes())
    }

    /// Sends one request; an error leaves unknown whether it was carried out.
    pub(crate) fn call(&mut self, method: &str, path: &str, body: &[u8]) -> io::Result<Answer> {
        let request =
            Request::builder().method(method).uri(format!("http://{}{path}", self.address));
        let request =
            self.tenant.iter().fold(request, |request, id| request.header("x-queen-tenant", id));
        let request = request
            .header("content-type", "application/json")
            .body(body)
            .map_err(io::Error::other)?;
        let mut response = self.agent.run(request).map_err(ureq::Error::into_io)?;
        let body = response.body_mut().with_config().limit(BODY_MAX).read_to_vec();
        Ok(Answer { status: response.status().as_u16(), body: body.map_err(ureq::Error::into_io)? })
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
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
