//! One request with the acks and pops of several workers (rule W30).

use std::time::Duration;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::gate::Pass;
use super::line::{Batch, Item};
use super::next_pop::{self, NextPop, Response};
use super::poll::{self, Popped};
use super::settle::{self, Ack, AckResult, attempt_timeout};
use crate::connection::Connection;
use crate::error::Error;
use crate::push::not_json;
use crate::transport::Request;

/// One worker's share of the request.
struct Part {
    batch: Batch<Ack>,
    pop: Option<Popping>,
}

struct Popping {
    pop: NextPop,
    query: String,
    pass: Pass,
}

/// What a part would have received in a request of its own.
#[derive(Deserialize)]
struct Outcome {
    status: u16,
    body: Body,
}

/// The fields of a success and of a refusal, so that the payloads are parsed only once.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Body {
    #[serde(default)]
    result: Vec<AckResult>,
    next: Option<Popped>,
    next_error: Option<IgnoredAny>,
    error: Option<String>,
    code: Option<String>,
}

/// Makes one attempt. `on_response` gets a failure of the whole request before any ack is repeated.
pub(super) async fn send(
    connection: &Connection,
    batches: Vec<Batch<Ack>>,
    on_response: impl FnOnce(Option<&Error>),
) {
    let parts: Vec<Part> = batches.into_iter().map(Part::begin).collect();
    let outcomes = attempt(connection, &parts).await;
    on_response(outcomes.as_ref().err());
    // Each part ends in its own task, because its worker's `on_event` can panic.
    match outcomes {
        Ok(outcomes) => {
            for (part, outcome) in parts.into_iter().zip(outcomes) {
                tokio::spawn(part.end(outcome));
            }
        }
        Err(error) => {
            for part in parts {
                tokio::spawn(part.fail(error.clone()));
            }
        }
    }
}

async fn attempt(connection: &Connection, parts: &[Part]) -> Result<Vec<Outcome>, Error> {
    #[derive(Serialize)]
    struct Parts<T> {
        parts: Vec<T>,
    }
    let body = serde_json::to_string(&Parts { parts: parts.iter().map(Part::fields).collect() });
    let mut request = Request::post(&["ack", "parts"]).text(body.map_err(|it| not_json(&it))?);
    request.headers.push((poll::UNORDERED_HEADER, "true".to_owned()));
    // The header applies to every pop, and a batch must not be separated.
    if parts.iter().all(|part| part.pop.is_none() || poll::separates_jobs(&part.batch.worker)) {
        request.headers.push((poll::SEPARATE_JOBS_HEADER, "true".to_owned()));
    }
    let timeouts = parts.iter().map(|part| attempt_timeout(&part.batch.worker));
    let timeout = timeouts.fold(connection.options.timeout, Duration::min);
    let is_complete = |(part, outcome): (&Part, &Outcome)| {
        outcome.status != 200 || outcome.body.result.len() == settle::item_count(&part.batch.items)
    };
    let are_complete = |outcomes: &Vec<Outcome>| {
        outcomes.len() == parts.len() && parts.iter().zip(outcomes).all(is_complete)
    };
    connection.attempt(&request, timeout, are_complete).await
}

impl Part {
    fn begin(mut batch: Batch<Ack>) -> Self {
        let Batch { worker, items, slots, .. } = &mut batch;
        let pop = next_pop::pass(worker, slots).map(|pass| {
            let (pop, request) = NextPop::begin(worker, Request::post(&[]), slots, items.len());
            Popping { pop, query: request.query_string(), pass }
        });
        Self { batch, pop }
    }

    fn fields(&self) -> impl Serialize {
        #[derive(Serialize)]
        struct Fields<'a, T> {
            queue: &'a str,
            #[serde(flatten)]
            pop: Option<PopFields<'a>>,
            body: T,
        }
        #[derive(Serialize)]
        #[serde(rename_all = "camelCase")]
        struct PopFields<'a> {
            query: &'a str,
            pop_key: &'a str,
            consumer: &'a str,
            spare_leases: bool,
            may_wait: bool,
        }
        let Batch { worker, items, .. } = &self.batch;
        let pop = self.pop.as_ref().map(|Popping { pop, query, .. }| PopFields {
            query,
            pop_key: pop.key.text(),
            consumer: &worker.options.consumer_name,
            spare_leases: poll::takes_spares(worker),
            may_wait: pop.may_wait,
        });
        Fields { queue: &worker.options.queue, pop, body: settle::fields(worker, items) }
    }

    /// Ends a part that has an outcome of its own.
    async fn end(self, Outcome { status, body }: Outcome) {
        let Body { result, next, next_error, error, code } = body;
        let response = if status == 200 {
            Ok(Response { result, next, next_error })
        } else {
            Err(Error::from_status(status, code, true, error.unwrap_or_default()))
        };
        match self.end_pop(response) {
            (batch, Ok(results)) => {
                batch.worker.report_success();
                batch.reply(results.into_iter().map(Ok).collect());
            }
            (batch, Err(refusal)) => send_again(batch, &refusal).await,
        }
    }

    /// Ends a part of a request that has failed as a whole.
    async fn fail(self, error: Error) {
        let (batch, _same_error) = self.end_pop(Err(error.clone()));
        if error.is_transient() {
            let results = batch.items.iter().map(|_| Err(error.clone())).collect();
            batch.reply(results);
        } else {
            send_again(batch, &error).await;
        }
    }

    fn end_pop(
        self,
        response: Result<Response<Vec<AckResult>>, Error>,
    ) -> (Batch<Ack>, Result<Vec<AckResult>, Error>) {
        let Self { mut batch, pop } = self;
        let results = match pop {
            Some(Popping { pop, pass, .. }) => {
                let results = pop.end(&batch.worker, response, &mut batch.slots);
                drop(pass);
                results
            }
            None => response.map(|it| it.result),
        };
        (batch, results)
    }
}

/// Only a refusal by a worker's own route can end that worker, or pause the client.
async fn send_again(batch: Batch<Ack>, refusal: &Error) {
    tracing::debug!("a shared ack was refused: {refusal}; sending it by its worker's route");
    // Without slots it does not pop, because each repetition could lease more.
    let results = Ack::send(&batch.worker, &batch.items, &mut Vec::new()).await;
    batch.reply(results);
}
