//! An HTTP proxy that fails as real ones do: with a 502, a lost response, or silence.

use std::fmt::Write as _;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;

use anyhow::Result;
use queen_testkit::wait::LIMIT;

use crate::http::{Answer, Client};

/// What happens to one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// It gets a 502, and the broker never sees it.
    Refused,
    /// The broker carries it out, and it gets a 502.
    BadGateway,
    /// The broker carries it out, and the connection is closed.
    Dropped,
}

#[derive(Default)]
pub(super) struct Rules {
    /// Each applies once, to the next request whose path starts so.
    pub(super) faults: Vec<(&'static str, Fault)>,
    /// Nothing passes in either direction, and connections stay open.
    pub(super) is_silent: bool,
    /// The lease renewals that the broker has answered.
    pub(super) renewals: usize,
    is_closed: bool,
}

/// It accepts connections until it is dropped.
pub(super) struct Proxy {
    address: SocketAddr,
    rules: Arc<Mutex<Rules>>,
}

impl Proxy {
    pub(super) fn start(broker: SocketAddr) -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let proxy = Self { address: listener.local_addr()?, rules: Arc::default() };
        let rules = proxy.rules.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten().take_while(|_| !lock(&rules).is_closed) {
                let rules = rules.clone();
                // An error closes the connection, which the client must survive anyway.
                thread::spawn(move || serve(&stream, broker, &rules));
            }
        });
        Ok(proxy)
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    pub(super) fn rules(&self) -> MutexGuard<'_, Rules> {
        lock(&self.rules)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.rules().is_closed = true;
        // Wakes the thread that accepts.
        drop(TcpStream::connect(self.address));
    }
}

fn lock(rules: &Mutex<Rules>) -> MutexGuard<'_, Rules> {
    rules.lock().unwrap_or_else(PoisonError::into_inner)
}

fn serve(mut stream: &TcpStream, broker: SocketAddr, rules: &Mutex<Rules>) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    while let Some(Request { method, path, headers, body }) = Request::read(&mut reader)? {
        let (fault, is_silent) = {
            let mut rules = lock(rules);
            let at = rules.faults.iter().position(|(prefix, _)| path.starts_with(prefix));
            (at.map(|at| rules.faults.remove(at).1), rules.is_silent)
        };
        let mut answer = Answer::default();
        if !is_silent && fault != Some(Fault::Refused) {
            answer =
                Client::new(broker, LIMIT).with_headers(&headers).call(&method, &path, &body)?;
        }
        if is_silent || lock(rules).is_silent {
            return io::copy(&mut reader, &mut io::sink()).map(drop);
        }
        lock(rules).renewals += usize::from(path.ends_with("/extend"));
        match fault {
            Some(Fault::Dropped) => return Ok(()),
            Some(_) => {
                answer = Answer { status: 502, headers: Vec::new(), body: b"<h1>502</h1>".into() };
            }
            None => {}
        }
        let mut head = format!("HTTP/1.1 {} -\r\n", answer.status);
        for (name, value) in answer.headers.iter().filter(|(name, _)| is_end_to_end(name)) {
            write!(head, "{name}: {value}\r\n").map_err(io::Error::other)?;
        }
        let head = format!("{head}content-length: {}\r\n\r\n", answer.body.len());
        stream.write_all(&[head.as_bytes(), &answer.body].concat())?;
    }
    Ok(())
}

fn is_end_to_end(header: &str) -> bool {
    let own = ["host", "connection", "keep-alive", "content-length", "transfer-encoding"];
    !own.iter().any(|name| header.eq_ignore_ascii_case(name))
}

struct Request {
    method: String,
    path: String,
    /// Whole lines.
    headers: String,
    body: Vec<u8>,
}

impl Request {
    /// `None` at the end of the connection. The libraries send no chunked body.
    fn read(reader: &mut impl BufRead) -> io::Result<Option<Self>> {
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
