//! The lines about jobs. Each is a task that calls the product's `Service` and its reads, as the
//! front ends do, and that may send several commands to the cycle.

mod labels;
mod operator;
mod producer;
mod reads;
mod request;
mod transfer;
mod worker;

use std::cell::RefCell;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use queen_api::{CallError, RequestId};
use queen_record::ids::Tenant;
use queen_service::Service;
use queen_views::Views;

use crate::commands::Caller;
use crate::host::Host;
use crate::words::Words;
use labels::Labels;

const TENANT: Tenant = Tenant::DEFAULT;
/// [`Host`] ignores deadlines.
const DEADLINE: Duration = Duration::from_mins(1);
/// A response counts its jobs if there are more than this, and otherwise has a line for each.
const LISTED_MAX: usize = 8;

/// The lines of a response.
type Response = Result<Vec<String>, CallError>;

/// A producer, a worker and an operator in one.
pub(crate) struct Client {
    host: Arc<Host>,
    service: Service<Host>,
    labels: RefCell<Labels>,
}

impl Client {
    pub(crate) fn new(host: Arc<Host>) -> Rc<Self> {
        Rc::new(Self { service: host.service(), host, labels: RefCell::default() })
    }

    /// Starts the task of a line. It runs whenever the result is called.
    pub(crate) fn start(self: &Rc<Self>, line: &str) -> Caller {
        let (client, line) = (self.clone(), line.to_owned());
        let mut task = Box::pin(async move { client.run(&line).await });
        Box::new(move |_| {
            Some(match run_until_blocked(task.as_mut())? {
                Ok(lines) if lines.is_empty() => "nothing".to_owned(),
                Ok(lines) => lines.join("\n"),
                Err(error) => format!("error: {error}"),
            })
        })
    }

    async fn run(&self, line: &str) -> Response {
        let mut words = Words::new(line);
        let words = &mut words;
        let response = match &*words.next() {
            "take" => self.take(words).await,
            "work" => self.work(words).await,
            "release" => self.release(words).await,
            "configure" => self.configure(words).await,
            "limit" => self.limit(words).await,
            "cancel" => self.cancel(words).await,
            "cancel-batch" => self.cancel_batch(words).await,
            "replay" => self.replay(words).await,
            "run-timers" => self.run_timers(words).await,
            "fire-timers" => self.switch_timers(words).await,
            "purge" => self.purge(words).await,
            "seek" => self.seek(words).await,
            "remove" => self.remove(words).await,
            "copy" => self.copy(words).await,
            "partitions" => Ok(self.partitions(words)),
            "limits" => Ok(self.limits(words)),
            "visit" => Ok(self.visit(words)),
            "read" => self.read(words),
            "read-batch" => Ok(self.read_batch(words)),
            "running" => self.running(words),
            "find" => self.find(words),
            "letters" => self.letters(words),
            "timers" => Ok(self.timers(words)),
            "demand" => self.demand(words),
            "stalls" => Ok(self.stalls()),
            _ => return self.request(line).await,
        };
        words.finish();
        response
    }

    fn views(&self) -> &Views {
        &self.host.data.views
    }

    fn request_id(&self) -> RequestId {
        RequestId { id: self.service.new_id(), asked_before: None }
    }
}

fn queue_of(words: &mut Words) -> String {
    words.value("queue").unwrap_or_else(|| "q".to_owned())
}

fn group_of(words: &mut Words) -> String {
    words.value("group").unwrap_or_else(|| "g".to_owned())
}

/// The response of a call that has nothing to report.
fn done() -> Vec<String> {
    vec!["done".to_owned()]
}

#[derive(Default)]
struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Polls a task until it ends or waits for the cycle. One that only yields wakes itself.
fn run_until_blocked<T>(mut task: Pin<&mut impl Future<Output = T>>) -> Option<T> {
    loop {
        let woken = Arc::new(Woken::default());
        let waker = Waker::from(woken.clone());
        match task.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(result) => return Some(result),
            Poll::Pending if woken.0.load(Ordering::Relaxed) => {}
            Poll::Pending => return None,
        }
    }
}
