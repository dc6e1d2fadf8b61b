//! Sends the transactions that are committed outside a job's ack. Concurrent ones share a request
//! (rule T1).
//!
//! Tasks send them, so a caller that is dropped or not polled delays no other call.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::value::RawValue;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tracing::{Instrument, Span};

use super::order::{Encoded, KeyOrder, REQUEST_BYTES_MAX};
use super::{Outcome, Response, TRANSACTIONS_MAX, Transaction, batch_body};
use crate::clock::Moment;
use crate::connection::{Connection, not_sent};
use crate::error::{Error, ErrorKind};
use crate::repeats::{Repeats, Waiting};
use crate::transport::{Request, VersionCheck};
use crate::{lock, new_id};

type Decision = Response<Box<RawValue>>;

pub(crate) struct Commits {
    connection: Arc<Connection>,
    line: Mutex<Line>,
    /// Each element is a group. Its calls count as taken, so their followers wait.
    repeats: Repeats<Vec<Call>>,
}

#[derive(Default)]
struct Line {
    order: KeyOrder<Call>,
    senders: usize,
}

struct Call {
    number: u64,
    /// The number of the first call of its first request. A group is repeated together.
    group: u64,
    /// The pause before its latest attempt.
    pause: Duration,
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
        error.with_effect(self.is_uncertain())
    }
}

impl Commits {
    pub(crate) fn new(connection: Arc<Connection>) -> Self {
        Self { connection, line: Mutex::default(), repeats: Repeats::default() }
    }

    /// Dropping the future withdraws the transaction, unless it has been sent.
    pub(crate) async fn commit(
        self: &Arc<Self>,
        transaction: Transaction,
    ) -> Result<Vec<Box<RawValue>>, Error> {
        if transaction.locks().next().is_some() {
            return self.connection.commit_alone(transaction).await;
        }
        let (names, runtime) = (transaction.names(), Handle::current());
        let number = lock(&self.line).order.add(names);
        let caller = Caller { commits: self, number, runtime };
        transaction.check_version(&self.connection).await?;
        let has_pushes = !transaction.pushes.is_empty();
        let body = transaction.into_body(None, Some(new_id()))?;

        let (reply, mut result) = oneshot::channel();
        let (deadline, progress) = (self.connection.deadline(), Arc::<Mutex<Progress>>::default());
        let (bytes, span) = (body.len(), Span::current());
        let call = Call {
            number,
            group: number,
            pause: Duration::ZERO,
            body,
            deadline,
            span,
            reply,
            progress: Arc::clone(&progress),
        };
        lock(&self.line).order.admit(number, Encoded { call, bytes, has_pushes });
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
            runtime.spawn(Sender::new(self, Role::NewCalls).run());
        }
    }
}

fn shut_down(progress: &Progress) -> Error {
    let error = Error::new(ErrorKind::Unavailable, "the runtime that sent the call has shut down");
    error.with_effect(progress.expiry().may_have_taken_effect)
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

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    NewCalls,
    Repeats,
}

/// A task that sends one batch after another, until no call is left for it.
struct Sender {
    commits: Arc<Commits>,
    role: Role,
    /// The numbers of its batch, or `None` after its end.
    taken: Option<BTreeSet<u64>>,
}

impl Sender {
    fn new(commits: &Arc<Commits>, role: Role) -> Self {
        Self { commits: Arc::clone(commits), role, taken: Some(BTreeSet::new()) }
    }

    async fn run(mut self) {
        while let Some(batch) = self.next_batch().await {
            let mut parts = VecDeque::from([batch]);
            let mut open = Vec::new();
            while let Some(mut calls) = parts.pop_front() {
                self.end_abandoned(&mut calls);
                self.commits.add_sender(&Handle::current());
                let Some(deadline) = calls.iter().map(|it| it.deadline).max() else { continue };
                let has_failed = AtomicBool::new(false);
                let mut was_sent = true;
                let outcomes = match self.send(&calls, deadline, &has_failed).await {
                    Ok(outcomes) => outcomes,
                    Err(error) if error.is_transient() => {
                        was_sent = has_failed.into_inner();
                        calls.iter().map(|it| Err(lock(&it.progress).expiry())).collect()
                    }
                    Err(error) if calls.len() == 1 || error.kind == ErrorKind::Unauthorized => {
                        calls.iter().map(|_| Err(error.clone())).collect()
                    }
                    // A refusal of the whole request says nothing about any one call.
                    Err(_) => {
                        parts.extend(calls.into_iter().map(|call| vec![call]));
                        continue;
                    }
                };
                let decided = calls.into_iter().zip(outcomes);
                let undecided = decided.filter_map(|(it, to)| self.decide(it, to));
                // After a withdrawal, the others need no pause.
                if was_sent {
                    open.extend(undecided);
                } else {
                    parts.push_front(undecided.collect());
                }
                if !open.is_empty() && !parts.is_empty() {
                    let numbers = open.iter().map(|it| it.number).collect();
                    let behind = lock(&self.commits.line).order.with_followers(numbers);
                    for part in &mut parts {
                        open.extend(part.extract_if(.., |it| behind.contains(&it.number)));
                    }
                }
            }
            self.repeat_later(open);
            self.commits.add_sender(&Handle::current());
        }
    }

    async fn next_batch(&mut self) -> Option<Vec<Call>> {
        let count_max = self.commits.connection.options.batch_size.min(TRANSACTIONS_MAX);
        self.taken = Some(BTreeSet::new());
        let batch = if self.role == Role::Repeats {
            let (mut count, mut bytes) = (0, 0);
            let fits = |group: &Vec<Call>| {
                let is_first = count == 0;
                count += group.len();
                bytes += group.iter().map(|it| it.body.len() + 1).sum::<usize>();
                is_first || (count <= count_max && bytes <= REQUEST_BYTES_MAX)
            };
            self.commits.repeats.next(fits).await.into_iter().flatten().collect()
        } else {
            let mut line = lock(&self.commits.line);
            let mut batch = line.order.take(count_max);
            line.senders -= usize::from(batch.is_empty());
            if let Some((first, others)) = batch.split_first_mut() {
                for call in others {
                    call.group = first.group;
                }
            }
            batch
        };
        self.taken = (!batch.is_empty()).then(|| batch.iter().map(|call| call.number).collect());
        self.taken.as_ref().map(|_| batch)
    }

    /// Removes the calls whose callers have left. One that may have taken effect is still repeated
    /// with the others of its group, so that none of them overtakes it.
    fn end_abandoned(&self, calls: &mut Vec<Call>) {
        let awaited: BTreeSet<u64> =
            calls.iter().filter(|it| !it.reply.is_closed()).map(|it| it.group).collect();
        let is_over = |call: &mut Call| {
            call.reply.is_closed()
                && !(awaited.contains(&call.group) && lock(&call.progress).is_uncertain())
        };
        calls.extract_if(.., is_over).for_each(|call| self.end(&call));
    }

    /// Hands calls to the sender of repeats, so that this one is free for others (rule R14).
    fn repeat_later(&mut self, mut open: Vec<Call>) {
        self.end_abandoned(&mut open);
        let mut groups = BTreeMap::<u64, Vec<Call>>::new();
        for mut call in open {
            self.taken.as_mut().map(|taken| taken.remove(&call.number));
            call.pause = self.commits.connection.longer(call.pause);
            groups.entry(call.group).or_default().push(call);
        }
        let waiting = groups.into_values().filter_map(|calls| {
            let pause = calls.first()?.pause;
            let deadline = calls.iter().map(|it| it.deadline).max()?;
            Some(Waiting::new(calls, pause, deadline))
        });
        if self.commits.repeats.add(waiting) {
            tokio::spawn(Self::new(&self.commits, Role::Repeats).run());
        }
    }

    /// Repeats one request until a pause is due, a call is withdrawn, or all have left.
    async fn send(
        &self,
        calls: &[Call],
        deadline: Moment,
        has_failed: &AtomicBool,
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
            has_failed.store(true, Relaxed);
            each(&|_, progress| drop(progress.fail(error.clone())));
            calls.iter().any(|it| !it.reply.is_closed())
        };
        let post = |path, body| Request::post(path).text(body).checking(VersionCheck::Strict);
        each(&|call, progress| progress.is_last = call.deadline == deadline);
        let outcomes = if let [call] = calls {
            let request = post(&["transaction"], call.body.clone());
            let sent = connection.call_shared(deadline, &request, |_| true, is_wanted, goes_on);
            sent.instrument(call.span.clone()).await.map(|decision| vec![Ok(decision)])
        } else {
            let request =
                post(&["transaction", "batch"], batch_body(calls.iter().map(|it| &*it.body)));
            let is_complete = |outcomes: &Vec<Outcome>| outcomes.len() == calls.len();
            let sent = connection.call_shared(deadline, &request, is_complete, is_wanted, goes_on);
            sent.await.map(|outcomes| {
                let url = connection.current_url();
                outcomes.iter().map(|outcome| outcome.decision(url)).collect()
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
        let Some(taken) = self.taken.take() else { return };
        let mut ended: Vec<u64> = taken.into_iter().collect();
        if self.role == Role::Repeats {
            ended.extend(self.commits.repeats.abandon().iter().flatten().map(|call| call.number));
        }
        let mut line = lock(&self.commits.line);
        line.senders -= usize::from(self.role == Role::NewCalls);
        // The last sender also fails the calls that no other one will send.
        while !ended.is_empty() || (line.senders == 0 && line.order.has_ready()) {
            ended.drain(..).for_each(|number| line.order.end(number));
            if line.senders == 0 {
                ended.extend(line.order.take(TRANSACTIONS_MAX).iter().map(|call| call.number));
            }
        }
    }
}
