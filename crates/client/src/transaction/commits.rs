//! Sends the transactions that are committed outside a job's ack. Concurrent ones share a request
//! (rule T1).
//!
//! Tasks send them, so a caller that is dropped or not polled delays no other call.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::value::RawValue;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tracing::{Instrument, Span};

use super::order::{Encoded, KeyOrder};
use super::{Outcome, Response, TRANSACTIONS_MAX, Transaction, batch_body};
use crate::clock::{self, Moment};
use crate::connection::{Connection, PAUSE_MIN, not_sent};
use crate::error::{Error, ErrorKind};
use crate::transport::{Request, VersionCheck};
use crate::{lock, new_id};

type Decision = Response<Box<RawValue>>;

pub(crate) struct Commits {
    connection: Arc<Connection>,
    line: Mutex<Line>,
}

#[derive(Default)]
struct Line {
    order: KeyOrder<Call>,
    senders: usize,
}

struct Call {
    number: u64,
    body: String,
    deadline: Moment,
    span: Span,
    reply: oneshot::Sender<Result<Decision, Error>>,
    progress: Arc<Mutex<Progress>>,
}

/// What a caller needs to know at its deadline.
#[derive(Default)]
struct Progress {
    /// The latest failure. It says whether any attempt that has ended may have taken effect.
    failure: Option<Error>,
    is_in_attempt: bool,
    /// Whether its request ends at its deadline, and then knows more about its outcome.
    is_last: bool,
}

impl Progress {
    fn is_uncertain(&self) -> bool {
        self.failure.as_ref().is_some_and(|it| it.may_have_taken_effect)
    }

    /// Ends an attempt, and returns its error as that of the whole call.
    fn fail(&mut self, mut error: Error) -> Error {
        error.may_have_taken_effect |= self.is_uncertain();
        self.is_in_attempt = false;
        self.failure.insert(error).clone()
    }

    fn expiry(&self) -> Error {
        if self.is_in_attempt {
            return Error::no_response("no response before the call's deadline");
        }
        let error = self.failure.clone().filter(Error::is_transient).unwrap_or_else(not_sent);
        Error { may_have_taken_effect: self.is_uncertain(), ..error }
    }
}

impl Commits {
    pub(crate) fn new(connection: Arc<Connection>) -> Self {
        Self { connection, line: Mutex::default() }
    }

    /// Dropping the future withdraws the transaction, unless it has been sent.
    pub(super) async fn commit(
        self: &Arc<Self>,
        mut transaction: Transaction,
    ) -> Result<Vec<Box<RawValue>>, Error> {
        if transaction.locks().next().is_some() {
            return self.connection.commit_alone(transaction).await;
        }
        let (names, runtime) = (transaction.names(), Handle::current());
        let number = lock(&self.line).order.add(names);
        let caller = Caller { commits: self, number, runtime };
        // A queue's separator can change the key of a job's timer.
        let may_rename = transaction.has_delayed_job();
        transaction.prepare_jobs(&self.connection).await?;
        let names = if may_rename { transaction.names() } else { Vec::new() };
        let has_pushes = !transaction.pushes.is_empty();
        let body = transaction.into_body(None, Some(new_id()))?;

        let (reply, mut result) = oneshot::channel();
        let (deadline, progress) = (self.connection.deadline(), Arc::<Mutex<Progress>>::default());
        let (bytes, span) = (body.len(), Span::current());
        let call = Call { number, body, deadline, span, reply, progress: Arc::clone(&progress) };
        lock(&self.line).order.admit(number, names, Encoded { call, bytes, has_pushes });
        self.add_sender(&caller.runtime);
        let result = match timeout(deadline.remaining(), &mut result).await {
            Ok(result) => result,
            Err(_) if lock(&progress).is_last => result.await,
            Err(_) => {
                // A sender sees this before its next attempt.
                result.close();
                return result.try_recv().map_err(|_| lock(&progress).expiry())??.into_results();
            }
        };
        result.map_err(|_| shut_down(&lock(&progress)))??.into_results()
    }

    fn add_sender(self: &Arc<Self>, runtime: &Handle) {
        let mut line = lock(&self.line);
        if line.order.has_ready() && line.senders < self.connection.options.requests_max() {
            line.senders += 1;
            // A runtime that has shut down drops the sender at once, which takes the lock.
            drop(line);
            runtime.spawn(Sender { commits: Arc::clone(self), taken: Some(Vec::new()) }.run());
        }
    }
}

fn shut_down(progress: &Progress) -> Error {
    let error = Error::new(ErrorKind::Unavailable, "the runtime that sent the call has shut down");
    Error { may_have_taken_effect: progress.expiry().may_have_taken_effect, ..error }
}

/// Gives up a call's place if its caller leaves before a sender has taken it.
struct Caller<'a> {
    commits: &'a Arc<Commits>,
    number: u64,
    runtime: Handle,
}

impl Drop for Caller<'_> {
    fn drop(&mut self) {
        lock(&self.commits.line).order.withdraw(self.number);
        self.commits.add_sender(&self.runtime);
    }
}

/// A task that sends one batch after another, until no call is ready.
struct Sender {
    commits: Arc<Commits>,
    /// The numbers of its batch, or `None` after its end.
    taken: Option<Vec<u64>>,
}

impl Sender {
    async fn run(mut self) {
        while let Some(batch) = self.next_batch() {
            let mut parts = VecDeque::from([batch]);
            let mut pause = PAUSE_MIN;
            while let Some(mut calls) = parts.pop_front() {
                // A call that may have taken effect is repeated with the others, so that none of
                // them overtakes it.
                let is_awaited = calls.iter().any(|call| !call.reply.is_closed());
                let is_over = |call: &mut Call| {
                    call.reply.is_closed() && !(is_awaited && lock(&call.progress).is_uncertain())
                };
                calls.extract_if(.., is_over).for_each(|call| self.end(&call));
                self.commits.add_sender(&Handle::current());
                let Some(deadline) = calls.iter().map(|it| it.deadline).max() else { continue };
                let (outcomes, must_pause) = match self.send(&calls, deadline).await {
                    Ok(outcomes) => (outcomes, true),
                    Err(error) if error.is_transient() => {
                        (calls.iter().map(|it| Err(lock(&it.progress).expiry())).collect(), false)
                    }
                    Err(error) if calls.len() == 1 || error.kind == ErrorKind::Unauthorized => {
                        (calls.iter().map(|_| Err(error.clone())).collect(), false)
                    }
                    // A refusal of the whole request says nothing about any one call.
                    Err(_) => {
                        parts.extend(calls.into_iter().map(|call| vec![call]));
                        continue;
                    }
                };
                let decided = calls.into_iter().zip(outcomes);
                let open: Vec<Call> = decided.filter_map(|(it, to)| self.decide(it, to)).collect();
                if must_pause && !open.is_empty() {
                    self.commits.add_sender(&Handle::current());
                    sleep(clock::jittered(pause).min(deadline.remaining())).await;
                    pause = self.longer(pause);
                }
                parts.push_front(open);
            }
        }
    }

    fn longer(&self, pause: Duration) -> Duration {
        pause.saturating_mul(2).min(self.commits.connection.options.max_pause).max(PAUSE_MIN)
    }

    fn next_batch(&mut self) -> Option<Vec<Call>> {
        let mut line = lock(&self.commits.line);
        let batch =
            line.order.take(self.commits.connection.options.batch_size.min(TRANSACTIONS_MAX));
        self.taken = (!batch.is_empty()).then(|| batch.iter().map(|call| call.number).collect());
        line.senders -= usize::from(batch.is_empty());
        self.taken.as_ref().map(|_| batch)
    }

    /// Repeats one request until the deadline, until a call is withdrawn, or until all have left.
    async fn send(
        &self,
        calls: &[Call],
        deadline: Moment,
    ) -> Result<Vec<Result<Decision, Error>>, Error> {
        let connection = &self.commits.connection;
        let each = |change: &dyn Fn(&Call, &mut Progress)| {
            for call in calls {
                change(call, &mut lock(&call.progress));
            }
        };
        let is_wanted = || {
            // This comes first, so that a caller that leaves meanwhile is never told "not sent".
            each(&|_, progress| progress.is_in_attempt = true);
            calls.iter().all(|it| !it.reply.is_closed() || lock(&it.progress).is_uncertain())
        };
        let goes_on = |error: &Error| {
            each(&|_, progress| drop(progress.fail(error.clone())));
            calls.iter().any(|it| !it.reply.is_closed())
        };
        let post = |path, body| Request::post(path).text(body).checking(VersionCheck::Strict);
        each(&|call, progress| progress.is_last = call.deadline == deadline);
        let outcomes = if let [call] = calls {
            let request = post(&["transaction"], call.body.clone());
            let sent = connection.call_watched(deadline, &request, |_| true, is_wanted, goes_on);
            sent.instrument(call.span.clone()).await.map(|decision| vec![Ok(decision)])
        } else {
            let request =
                post(&["transaction", "batch"], batch_body(calls.iter().map(|it| &*it.body)));
            let is_complete = |outcomes: &Vec<Outcome>| outcomes.len() == calls.len();
            let sent = connection.call_watched(deadline, &request, is_complete, is_wanted, goes_on);
            sent.await.map(|outcomes| {
                let url = connection.current_url();
                outcomes.iter().map(|outcome| decision(url, outcome)).collect()
            })
        };
        each(&|_, progress| {
            progress.is_last = false;
            // A call that a response decides stays uncertain until its caller has that decision.
            progress.is_in_attempt = outcomes.is_ok();
        });
        outcomes
    }

    /// Returns the call if it must be sent again.
    fn decide(&self, call: Call, outcome: Result<Decision, Error>) -> Option<Call> {
        let outcome = outcome.map_err(|error| lock(&call.progress).fail(error));
        let is_expiring = call.deadline.has_passed() && !call.reply.is_closed();
        if outcome.as_ref().is_err_and(Error::is_transient) && !is_expiring {
            return Some(call);
        }
        self.end(&call);
        // The caller may have left.
        drop(call.reply.send(outcome));
        None
    }

    fn end(&self, call: &Call) {
        lock(&self.commits.line).order.end(call.number);
    }
}

impl Drop for Sender {
    /// A runtime drops its tasks when it shuts down. The client must still work on another one.
    fn drop(&mut self) {
        let Some(mut ended) = self.taken.take() else { return };
        let mut line = lock(&self.commits.line);
        line.senders -= 1;
        // The last sender also fails the calls that no other one will send.
        while !ended.is_empty() || (line.senders == 0 && line.order.has_ready()) {
            ended.drain(..).for_each(|number| line.order.end(number));
            if line.senders == 0 {
                ended.extend(line.order.take(TRANSACTIONS_MAX).iter().map(|call| call.number));
            }
        }
    }
}

/// What the transaction would have received in a request of its own.
fn decision(url: &str, Outcome { status, body }: &Outcome) -> Result<Decision, Error> {
    let decided = (*status == 200).then(|| serde_json::from_str(body.get()).ok()).flatten();
    decided.ok_or_else(|| Error::from_response(url, *status, body.get().as_bytes()))
}
