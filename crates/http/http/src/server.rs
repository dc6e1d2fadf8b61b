//! The accept loop: connections counted, heads bounded, and a stop that ends.
//!
//! A stop has four steps:
//!
//! 1. The listener closes.
//! 2. Connections drain. An HTTP/1 client cannot tell a connection that closed under its request from a failed request, so an
//!    idle connection stays open for [`App::with_drain`], and its next response has `Connection: close`.
//! 3. Every connection finishes its request and closes. A request that has not arrived as a whole is not waited for.
//! 4. After `stop_timeout`, the rest are dropped.
//!
//! Parked pops end at once because the broker answers them.

pub(crate) mod overflow;
mod signal;
pub(crate) mod tls;

use std::convert::Infallible;
use std::future::{Future, poll_fn};
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::header::{CONNECTION, HeaderValue};
use hyper::service::service_fn;
use hyper::{Request, StatusCode, Version};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use queen_http_core::attempt;
use queen_http_core::body::STREAM_WINDOW_BYTES;
use queen_http_core::options::ServeOptions;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio_util::either::Either;
use tracing::{debug, warn};

use self::signal::Signal;
use self::tls::{HttpTls, Opened};
use crate::app::App;
use crate::conn::{Activity, Deadlines, TimedStream};
use crate::delivery;
use crate::link::{Link, Phase};
use crate::service::Service;
use overflow::{Overflowed, SILENCE_MAX, Slot, Slots};

/// Bytes of a request head at most; more is answered 431.
const HEAD_BYTES_MAX: usize = 64 * 1024;
/// Streams of one HTTP/2 connection: the requests of a busy client, each of which may be a parked pop.
const HTTP2_STREAMS_MAX: u32 = 1024;
/// Window of a connection. hyper returns window only for bytes that are read, so with any less, the streams that wait could
/// use it up and stall the others. `BodyBudget` bounds the memory.
const HTTP2_CONNECTION_WINDOW: u32 = HTTP2_STREAMS_MAX * STREAM_WINDOW_BYTES;
/// How often a silent HTTP/2 connection is asked whether its client is still there.
const HTTP2_PING: Duration = Duration::from_secs(20);
/// How long to wait when the process has no file descriptor left for a connection.
const ACCEPT_BACK_OFF: Duration = Duration::from_millis(100);

/// Paths of the requests that wait for messages.
const POPS: &str = "/api/v1/pop/";

impl App {
    /// Sets how long idle keep-alive connections stay open at a stop. The default is zero.
    #[must_use]
    pub fn with_drain(mut self, drain: Duration) -> Self {
        self.drain = drain;
        self
    }
}

/// Serves until `shutdown` completes and the connections are finished or dropped.
pub async fn serve(
    listener: TcpListener,
    app: Arc<App>,
    options: ServeOptions,
    shutdown: impl Future<Output = ()>,
) {
    let service = Arc::new(Service::new(Arc::clone(&app)));
    let mut slots = Slots::new(options.connections_max);
    let permits = Arc::clone(&slots.all);
    app.guard.connections_max.set(options.connections_max);
    let (phase, watched) = watch::channel(Phase::Serving);
    let (keep_alive, one_request) = (Arc::new(builder(true)), Arc::new(builder(false)));
    let total = slots.total;
    let mut start = |stream, permit| {
        let slot = slots.assign();
        let (builder, options) = if matches!(slot, Slot::Regular { .. }) {
            (&keep_alive, options)
        } else {
            app.guard.overflowed.increment(1);
            (&one_request, ServeOptions { head_timeout: SILENCE_MAX, ..options })
        };
        let connection = Connection {
            service: Arc::clone(&service),
            builder: Arc::clone(builder),
            phase: watched.clone(),
            options,
            permit,
            slot,
        };
        tokio::spawn(connection.run(stream));
    };
    let mut shutdown = pin!(shutdown);
    loop {
        let next = async {
            // The semaphore is never closed; without it the connection would only be uncounted.
            let permit = Arc::clone(&permits).acquire_owned().await.ok();
            (listener.accept().await, permit)
        };
        let (accepted, permit) = tokio::select! {
            next = next => next,
            () = &mut shutdown => break,
        };
        match accepted {
            Ok((stream, _)) => start(stream, permit),
            Err(error) if is_of_one_connection(&error) => {
                debug!(%error, "failed to accept a connection");
            }
            Err(error) => {
                warn!(%error, "cannot accept connections");
                tokio::time::sleep(ACCEPT_BACK_OFF).await;
            }
        }
    }
    // Closing a listener resets the connections that wait in its queue.
    if let Ok(listener) = listener.into_std() {
        while let Ok(permit) = Arc::clone(&permits).try_acquire_owned()
            && let Ok((stream, _)) = listener.accept()
        {
            match stream.set_nonblocking(true).and_then(|()| TcpStream::from_std(stream)) {
                Ok(stream) => start(stream, Some(permit)),
                Err(error) => debug!(%error, "failed to accept a connection"),
            }
        }
    }
    let all_closed = |limit| tokio::time::timeout(limit, permits.acquire_many(total));
    phase.send_replace(Phase::Draining);
    drop(all_closed(app.drain).await);
    phase.send_replace(Phase::Finishing);
    if all_closed(options.stop_timeout).await.is_err() {
        let left = total as usize - permits.available_permits();
        warn!(
            connections = left,
            "closing connections whose requests did not finish before the shutdown timeout"
        );
        phase.send_replace(Phase::Dropping);
    }
    app.deliveries.finish().await;
}

fn builder(keep_alive: bool) -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    // The timer is for HTTP/1 too: hyper panics when a default of its own needs one and there is none.
    builder
        .http1()
        .timer(TokioTimer::new())
        .keep_alive(keep_alive)
        .header_read_timeout(None)
        // Without pipeline_flush: it keeps an answer back while bytes of another request are there, also
        // the answer to a head that was refused, which then never leaves.
        .max_buf_size(HEAD_BYTES_MAX);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(HTTP2_STREAMS_MAX)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(HTTP2_CONNECTION_WINDOW)
        .max_header_list_size(64 * 1024)
        .keep_alive_interval(HTTP2_PING)
        .keep_alive_timeout(HTTP2_PING);
    builder
}

/// Whether an accept failed for the connection at hand only, so that the next may be fine.
fn is_of_one_connection(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::ConnectionRefused
    )
}

/// Opens a connection on a port with TLS. Gives up after the head timeout, counted from now, or when the server stops.
async fn handshake(
    tls: &HttpTls,
    stream: TcpStream,
    activity: &Arc<Activity>,
    deadlines: Deadlines,
    mut phase: watch::Receiver<Phase>,
) -> Option<Opened> {
    let opened = tokio::select! {
        opened = tokio::time::timeout(deadlines.head, tls.open(stream, activity, deadlines)) => opened,
        _ = phase.wait_for(|phase| *phase >= Phase::Finishing) => return None,
    };
    let opened = opened.unwrap_or_else(|elapsed| Err(elapsed.into()));
    opened.inspect_err(|error| debug!(%error, "connection closed before its first request")).ok()
}

struct Connection {
    service: Arc<Service>,
    builder: Arc<auto::Builder<TokioExecutor>>,
    phase: watch::Receiver<Phase>,
    options: ServeOptions,
    permit: Option<OwnedSemaphorePermit>,
    slot: Slot,
}

impl Connection {
    async fn run(self, stream: TcpStream) {
        let Self { service, builder, mut phase, options, permit, slot } = self;
        let app = &service.app;
        let open = app.guard.connections.clone();
        open.increment(1);
        let kind = &slot;
        if let Err(error) = stream.set_nodelay(true) {
            // The client is gone already; the first read says so too.
            debug!(%error, "failed to set TCP_NODELAY");
        }
        let peer = stream.peer_addr().ok();
        let ends = stream.local_addr().ok().zip(peer);
        let is_local = ends.is_some_and(|(local, peer)| queen_access::is_this_machine(local, peer));
        let client = peer.and_then(|address| {
            let address = std::net::SocketAddr::new(address.ip().to_canonical(), address.port());
            HeaderValue::try_from(address.to_string()).ok()
        });
        let activity = Arc::new(Activity::default());
        if let Some(client) = client {
            activity.client.get_or_init(|| client);
        }
        let deadlines = Deadlines {
            linger_bytes: app.options.body_bytes_max,
            head: options.head_timeout,
            idle: options.idle_timeout,
        };
        let opened = if app.tls.is_enabled() {
            // Boxed, so that the state of a handshake is not part of every connection's task.
            Box::pin(handshake(&app.tls, stream, &activity, deadlines, phase.clone())).await
        } else {
            let stream = TimedStream::new(stream, Arc::clone(&activity), deadlines);
            Some(Opened { transport: Either::Left(stream), may_forward: true })
        };
        let Some(Opened { transport, may_forward }) = opened else {
            open.decrement(1);
            return;
        };
        let (told, of_service) = (phase.clone(), Arc::clone(&activity));
        let service = service_fn(move |mut request: Request<Incoming>| {
            if !may_forward {
                attempt::unmark(request.headers_mut());
            }
            if of_service.is_new() && attempt::is_forwarded(request.headers()) {
                of_service.is_peer.store(true, Ordering::Relaxed);
            }
            let is_http2 = request.version() == Version::HTTP_2;
            let mut turns = None;
            if let Slot::Overflow(shared) = kind {
                request.extensions_mut().insert(Overflowed);
                turns = (!overflow::is_probe(request.uri().path())).then(|| Arc::clone(shared));
            }
            if is_http2
                && (matches!(kind, Slot::Overflow(_))
                    || of_service.is_draining.load(Ordering::Relaxed))
            {
                of_service.finish.notify_one();
            }
            let waits = request.uri().path().starts_with(POPS);
            let running = of_service.start(is_http2, waits);
            let (service, told) = (Arc::clone(&service), told.clone());
            let activity = Arc::clone(&of_service);
            async move {
                let link = Link { activity: Arc::clone(&activity), phase: told, is_local };
                let handled = pin!(service.call(request.map(axum::body::Body::new), link));
                let mut answer = match &turns {
                    Some(turns) => Box::pin(overflow::in_turn(turns, handled)).await,
                    None => handled.await,
                };
                if answer.headers().contains_key(CONNECTION) {
                    activity.leaves_unread.store(true, Ordering::Relaxed);
                    // hyper drops the header from an HTTP/2 response. An unread body needs no more than the stream's reset.
                    if is_http2 && answer.status() == StatusCode::SERVICE_UNAVAILABLE {
                        activity.finish.notify_one();
                    }
                } else if !is_http2 && activity.is_draining.load(Ordering::Relaxed) {
                    answer.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
                }
                drop(running);
                Ok::<_, Infallible>(delivery::track(answer, activity))
            }
        });
        let mut connection = pin!(builder.serve_connection(TokioIo::new(transport), service));
        loop {
            let mut next = pin!(signal::next(&activity, &mut phase));
            let event =
                poll_fn(|context| match signal::poll_if_woken(next.as_mut(), &activity, context) {
                    Poll::Ready(signal) => Poll::Ready(Ok(signal)),
                    Poll::Pending => connection.as_mut().poll(context).map_ok(|()| Signal::Close),
                });
            match event.await {
                Ok(Signal::Finish) => connection.as_mut().graceful_shutdown(),
                Ok(Signal::Close) => break,
                Err(error) => {
                    debug!(%error, "connection closed");
                    break;
                }
            }
        }
        open.decrement(1);
        drop(permit);
    }
}
