//! An HTTP relay that records requests, and loses, delays or reshapes them by a script.

use std::collections::VecDeque;
use std::fmt::Write as _;
use std::io::{self, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use anyhow::{Context, Result};
use serde_json::Value;

use crate::http::{Answer, Client};
use crate::server::{ANY_PORT, Listener, Request, is_end_to_end};
use crate::wait::{LIMIT, poll, until};

/// Every request of a route.
pub const EVERY: RangeInclusive<usize> = 1..=usize::MAX;

/// What happens to one request.
#[derive(Clone)]
pub enum Action {
    /// The broker never sees it. It gets this status, and a text or JSON.
    Respond(u16, Value),
    /// As `Respond` with the broker's 429, and a `Retry-After` of one second.
    Throttle,
    /// It gets the broker's 403 if its body has this text, as for a token without a grant.
    Forbid(String),
    /// The broker carries it out, and it gets a 502.
    BadGateway,
    /// The broker carries it out, and the connection is closed.
    Drop,
    /// It waits in the relay until the gate is open.
    Hold(Gate),
    /// The JSON of the response is changed.
    Reshape(fn(&mut Value)),
    /// The response gets another header.
    AddHeader(&'static str, &'static str),
}

#[derive(Clone, Default)]
pub struct Gate(Arc<AtomicBool>);

impl Gate {
    pub fn open(&self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

/// A request that has arrived.
#[derive(Clone, Debug)]
pub struct Seen {
    pub path: String,
    /// Whole lines, in lower case.
    pub headers: String,
    pub body: Value,
    pub at: Instant,
}

#[derive(Clone)]
struct Step {
    route: &'static str,
    /// Which of the route's requests it applies to. The first after the step was added is 1.
    numbers: RangeInclusive<usize>,
    counted: usize,
    /// `None` sends the request to the broker again.
    action: Option<Action>,
    is_after_broker: bool,
}

#[derive(Default)]
struct State {
    broker: Option<SocketAddr>,
    script: Vec<Step>,
    seen: Vec<Seen>,
    /// The indexes in `seen` that [`Relay::next_answered`] has yet to return.
    answered: VecDeque<usize>,
    response_headers: &'static str,
    is_silent: bool,
    is_closed: bool,
}

/// It accepts connections until it is dropped. A route is any part of a path.
pub struct Relay {
    listener: Listener,
    state: Arc<Mutex<State>>,
}

impl Relay {
    pub fn start(broker: SocketAddr) -> Result<Self> {
        let state = Arc::new(Mutex::new(State { broker: Some(broker), ..State::default() }));
        let shared = state.clone();
        let listener = Listener::start(ANY_PORT, move |stream| serve(&stream, &shared))?;
        Ok(Self { listener, state })
    }

    /// Adds these lines, each ending in CRLF, to the head of every response.
    #[must_use]
    pub fn with_headers(self, lines: &'static str) -> Self {
        lock(&self.state).response_headers = lines;
        self
    }

    /// Changes the broker. Without one, a request closes its connection.
    pub fn point_to(&self, broker: Option<SocketAddr>) {
        lock(&self.state).broker = broker;
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.listener.address)
    }

    /// Adds a step to the script. If several apply to a request, the earliest counts.
    pub fn on(&self, route: &'static str, numbers: RangeInclusive<usize>, action: Action) {
        let step =
            Step { route, numbers, counted: 0, action: Some(action), is_after_broker: false };
        lock(&self.state).script.push(step);
    }

    /// The same, but the broker first carries the request out: the action applies to the response.
    pub fn after(&self, route: &'static str, numbers: RangeInclusive<usize>, action: Action) {
        let step = Step { route, numbers, counted: 0, action: Some(action), is_after_broker: true };
        lock(&self.state).script.push(step);
    }

    /// The broker carries out the route's next request twice, and it gets the second response.
    pub fn repeat(&self, route: &'static str) {
        let step = Step { route, numbers: 1..=1, counted: 0, action: None, is_after_broker: true };
        lock(&self.state).script.push(step);
    }

    /// Holds the route's next request.
    pub fn hold(&self, route: &'static str) -> Gate {
        let gate = Gate::default();
        self.on(route, 1..=1, Action::Hold(gate.clone()));
        gate
    }

    pub fn clear_script(&self) {
        lock(&self.state).script.clear();
    }

    pub fn has_played_script(&self) -> bool {
        lock(&self.state).script.iter().all(|step| step.counted >= *step.numbers.end())
    }

    /// While it is silent, nothing passes in either direction, and connections stay open.
    pub fn set_silent(&self, is_silent: bool) {
        lock(&self.state).is_silent = is_silent;
    }

    pub fn seen(&self, route: &str) -> Vec<Seen> {
        lock(&self.state).seen.iter().filter(|it| it.path.contains(route)).cloned().collect()
    }

    /// Waits for the next request whose response is decided, even if that is held or lost.
    pub fn next_answered(&self) -> Result<Seen> {
        let next = || {
            let mut state = lock(&self.state);
            state.answered.pop_front().and_then(|index| state.seen.get(index).cloned())
        };
        poll(LIMIT, next).context("timed out waiting for a request")
    }

    /// Waits until the route has had so many requests, and returns all of them.
    pub fn wait_for(&self, route: &str, count: usize) -> Result<Vec<Seen>> {
        until(&format!("request {count} to {route}"), || Ok(self.seen(route).len() >= count))?;
        Ok(self.seen(route))
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        lock(&self.state).is_closed = true;
    }
}

pub(crate) fn lock<T>(state: &Mutex<T>) -> MutexGuard<'_, T> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

impl State {
    /// Records a request. Returns its index, and the step that applies to it.
    fn arrive(&mut self, request: &Request) -> (usize, Option<Step>) {
        self.seen.push(Seen {
            path: request.path.clone(),
            headers: request.headers.to_ascii_lowercase(),
            body: serde_json::from_slice(&request.body).unwrap_or_default(),
            at: Instant::now(),
        });
        let mut chosen = None;
        for step in self.script.iter_mut().filter(|step| request.path.contains(step.route)) {
            step.counted += 1;
            chosen = chosen.or(step.numbers.contains(&step.counted).then(|| step.clone()));
        }
        (self.seen.len() - 1, chosen)
    }
}

fn serve(mut stream: &TcpStream, state: &Mutex<State>) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    let hold = |step: Option<&Step>| {
        if let Some(Step { action: Some(Action::Hold(gate)), .. }) = step {
            let is_over = || gate.0.load(Ordering::SeqCst) || lock(state).is_closed;
            poll(LIMIT, || is_over().then_some(()));
        }
    };
    let passes = || {
        let state = lock(state);
        !(state.is_silent || state.is_closed)
    };
    while let Some(request) = Request::read(&mut reader)? {
        let Some(broker) = lock(state).broker else { break };
        let (index, step) = lock(state).arrive(&request);
        hold(step.as_ref().filter(|step| !step.is_after_broker));
        let answer = passes().then(|| respond(&request, broker, step.clone())).transpose()?;
        lock(state).answered.push_back(index);
        hold(step.as_ref().filter(|step| step.is_after_broker));
        let Some(answer) = answer.filter(|_| passes()) else {
            return io::copy(&mut reader, &mut io::sink()).map(drop);
        };
        let Some(answer) = answer else { return Ok(()) };
        let mut head = format!("HTTP/1.1 {} -\r\n{}", answer.status, lock(state).response_headers);
        for (name, value) in answer.headers.iter().filter(|(name, _)| is_end_to_end(name)) {
            write!(head, "{name}: {value}\r\n").map_err(io::Error::other)?;
        }
        let head = format!("{head}content-length: {}\r\n\r\n", answer.body.len());
        stream.write_all(&[head.as_bytes(), &answer.body].concat())?;
    }
    Ok(())
}

/// `None` closes the connection.
fn respond(
    Request { method, path, headers, body }: &Request,
    broker: SocketAddr,
    step: Option<Step>,
) -> io::Result<Option<Answer>> {
    let own = |status, (name, value): (&str, &str), body: &str| Answer {
        status,
        headers: vec![(name.to_owned(), value.to_owned())],
        body: body.into(),
    };
    let call = || Client::new(broker, LIMIT).with_headers(headers).call(method, path, body);
    let early = step.as_ref().is_some_and(|step| step.is_after_broker).then(call).transpose()?;
    let forward = || early.map_or_else(call, Ok);
    Ok(Some(match step.and_then(|step| step.action) {
        // The location matters only to a client that follows redirects.
        Some(Action::Respond(status, body)) => {
            let text = body.as_str().map_or_else(|| body.to_string(), str::to_owned);
            own(status, ("location", "/redirected"), &text)
        }
        Some(Action::Throttle) => own(429, ("retry-after", "1"), r#"{"error":"slow down"}"#),
        Some(Action::Forbid(text)) if String::from_utf8_lossy(body).contains(&text) => {
            own(403, ("via", "relay"), r#"{"error":"no grant","code":"forbidden"}"#)
        }
        Some(Action::BadGateway) => {
            forward().map(|_| own(502, ("via", "relay"), "<h1>502</h1>"))?
        }
        Some(Action::Drop) => return forward().map(|_| None),
        Some(Action::Reshape(change)) => {
            let answer = forward()?;
            let mut json = answer.json();
            if json.is_null() {
                return Ok(Some(answer));
            }
            change(&mut json);
            Answer { body: json.to_string().into(), ..answer }
        }
        Some(Action::AddHeader(name, value)) => {
            let mut answer = forward()?;
            answer.headers.push((name.to_owned(), value.to_owned()));
            answer
        }
        Some(Action::Hold(_) | Action::Forbid(_)) => forward()?,
        None => call()?,
    }))
}
