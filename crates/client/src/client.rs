//! The client and its options.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde::de::IgnoredAny;
use serde_json::{Value, json};

use crate::connection::Connection;
use crate::error::Error;
use crate::job_handle::Waits;
use crate::middleware::{Chain, Middleware};
use crate::producer::Producer;
use crate::producer::receipt::{Pushed, Receipt};
use crate::push::Push;
use crate::queue_options;
use crate::results::Results;
use crate::token::Callback;
use crate::transaction::commits::Commits;
use crate::transport::{Request, Transport};

/// The options of a [`Client`].
#[derive(Clone)]
#[must_use]
pub struct ClientOptions {
    pub(crate) token: Option<Callback>,
    pub(crate) timeout: Duration,
    pub(crate) deadline: Duration,
    pub(crate) max_pause: Duration,
    pub(crate) batch_size: usize,
    pub(crate) buffer_messages: u32,
    pub(crate) buffer_bytes: u32,
    pub(crate) middleware: Chain,
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            token: None,
            timeout: Duration::from_secs(10),
            deadline: Duration::from_mins(1),
            max_pause: Duration::from_secs(5),
            batch_size: 1000,
            buffer_messages: 10_000,
            buffer_bytes: 16 << 20,
            middleware: Chain::default(),
        }
    }
}

impl ClientOptions {
    /// The callback that supplies the bearer token: for the first request, and again after a 401.
    pub fn token<F, E>(self, callback: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<String, E>> + Send + 'static,
        E: fmt::Display,
    {
        let token: Callback = Arc::new(move || {
            let token = callback();
            Box::pin(async { token.await.map_err(|error| error.to_string()) })
        });
        Self { token: Some(token), ..self }
    }

    /// The limit for one attempt. The default is 10 seconds.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// How long a call is repeated, including its time in the buffer. The default is 60 seconds.
    pub fn deadline(self, deadline: Duration) -> Self {
        Self { deadline, ..self }
    }

    /// The longest pause after all URLs have failed. The default is 5 seconds.
    pub fn max_pause(self, max_pause: Duration) -> Self {
        Self { max_pause, ..self }
    }

    /// The most pushes, acks or transactions in one request. The default is 1,000. With 1, each of
    /// those and each lease is separate.
    pub fn batch_size(self, batch_size: usize) -> Self {
        Self { batch_size, ..self }
    }

    /// The limits for pushes that are not yet durable. The default is 10,000 messages and 16 MiB.
    pub fn buffer(self, messages: u32, bytes: u32) -> Self {
        Self { buffer_messages: messages, buffer_bytes: bytes, ..self }
    }

    /// Adds code around every push and handler. Middleware that was added earlier surrounds it.
    pub fn middleware(self, middleware: impl Middleware) -> Self {
        Self { middleware: self.middleware.with(Arc::new(middleware)), ..self }
    }

    /// The limit for concurrent requests of pushes, of transactions, and of a worker's acks.
    pub(crate) fn requests_max(&self) -> usize {
        if self.batch_size == 1 { usize::MAX } else { 2 }
    }
}

/// A client of one broker or cluster. Clones share its connections and its buffer. Its calls need a Tokio runtime.
#[derive(Clone)]
pub struct Client {
    pub(crate) connection: Arc<Connection>,
    producer: Arc<Producer>,
    /// Sends the jobs of a kind.
    jobs: Arc<Producer>,
    pub(crate) waits: Arc<Waits>,
    pub(crate) commits: Arc<Commits>,
    pub(crate) results: Arc<Results>,
}

impl Client {
    /// A client that sends its requests through `transport`.
    pub fn with_transport(
        urls: impl IntoIterator<Item = impl Into<String>>,
        options: ClientOptions,
        transport: impl Transport,
    ) -> Result<Self, Error> {
        let ClientOptions { timeout, deadline, batch_size, buffer_messages, buffer_bytes, .. } =
            options;
        if timeout.min(deadline).is_zero()
            || batch_size == 0
            || buffer_messages.min(buffer_bytes) == 0
        {
            return Err(Error::invalid("timeout, deadline, batch_size and buffer must be above 0"));
        }
        let urls = urls.into_iter().map(Into::into).collect();
        let connection = Connection::new(urls, options, Box::new(transport))?;
        let producer = Arc::new(Producer::new(Arc::clone(&connection)));
        let commits = Arc::new(Commits::new(Arc::clone(&connection)));
        let results = Arc::new(Results::new(Arc::clone(&connection)));
        let (jobs, waits) =
            (Arc::new(producer.for_jobs()), Arc::new(Waits::new(Arc::clone(&connection))));
        Ok(Self { connection, producer, jobs, waits, commits, results })
    }

    /// Stores a message, and returns when it is durable. Concurrent calls share requests.
    ///
    /// Dropping the future withdraws the message, unless the broker may already have received it.
    pub async fn push(&self, message: Push) -> Result<Pushed, Error> {
        let middleware = &self.connection.options.middleware;
        if middleware.is_empty() {
            return self.send(message).await;
        }
        let message = middleware.prepare(message)?;
        middleware.push(&message, Box::pin(self.send(message.clone()))).await
    }

    fn send(&self, message: Push) -> impl Future<Output = Result<Pushed, Error>> {
        let producer = self.producer_of(&message);
        #[cfg(feature = "opentelemetry")]
        return crate::trace::in_producer_span(message, |message| producer.push(message));
        #[cfg(not(feature = "opentelemetry"))]
        producer.push(message)
    }

    fn producer_of(&self, message: &Push) -> &Arc<Producer> {
        if message.job.is_some() { &self.jobs } else { &self.producer }
    }

    /// Stores a delayed or recurring job. It has no offset yet, so no middleware surrounds it.
    pub(crate) async fn store_timer(&self, job: Push) -> Result<Pushed, Error> {
        self.jobs.push(self.connection.options.middleware.prepare(job)?).await
    }

    /// Waits only for room in the buffer. The message is then sent, whether or not the receipt is kept. The receipt
    /// resolves when it is durable.
    pub async fn enqueue(&self, message: Push) -> Result<Receipt, Error> {
        let message = self.connection.options.middleware.prepare(message)?;
        self.producer_of(&message).enqueue(message).await
    }

    /// Waits for the buffered pushes. Later pushes fail, also on clones.
    ///
    /// # Errors
    /// An enqueued push has failed, and nobody has read its receipt. The error is that of one such
    /// push, and its message has their number.
    pub async fn close(&self) -> Result<(), Error> {
        self.producer.close().await
    }

    /// Creates a queue, or changes the given options of an existing one. They have the names of the HTTP API.
    ///
    /// `{"preset": "jobs"}` makes [spread](Push::spread) jobs independent, and shares the workers'
    /// time between their [keys](Push::key).
    ///
    /// An unknown option is invalid, and so is a retention without `retentionEnabled`.
    pub async fn configure(&self, queue: &str, options: &Value) -> Result<(), Error> {
        #[derive(serde::Deserialize)]
        struct Response {
            #[serde(rename = "configured")]
            _configured: IgnoredAny,
        }
        queue_options::check(&self.connection, queue, options).await?;
        let body = json!({"queue": queue, "options": options});
        self.connection.call::<Response>(&Request::post(&["configure"]).json(&body)).await.map(drop)
    }

    /// Calls any route that responds with JSON. After an unknown outcome, only a [`Request::repeatable`] is repeated.
    pub async fn request(&self, request: &Request) -> Result<Value, Error> {
        self.connection.call(request).await
    }

    /// Calls any route, and returns the body unparsed. It tries each URL at most once, for up to `timeout`, and does not pause:
    /// the caller decides whether to repeat the call. It does not check the broker's release.
    pub async fn try_request(
        &self,
        request: &Request,
        timeout: Duration,
    ) -> Result<Vec<u8>, Error> {
        self.connection.try_each_url(request, timeout).await
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").finish_non_exhaustive()
    }
}
