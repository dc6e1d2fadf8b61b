//! The request body: bounded in bytes and in time, alone and together with all others.
//!
//! What bodies take together is reserved before it is read: the declared length at once, a body without one
//! in steps. The reservation is kept until the request is answered, because the handler works on the bytes.
//!
//! The first bytes of a body that waits are in a buffer already: the socket's, or that of its HTTP/2 stream. They have a second
//! budget of the same size, for which nothing waits.

pub mod gzip;

use std::fmt::Display;
use std::future::Future;
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use hyper::HeaderMap;
use hyper::body::Body;
use hyper::header::{HeaderValue, TRANSFER_ENCODING};
use queen_api::offload::offload;
use queen_api::request_memory::{RequestMemory, WriteSize};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::error::ApiError;

/// Bytes that a client may send on an HTTP/2 stream before they are read.
pub const STREAM_WINDOW_BYTES: u32 = 256 << 10;
/// Bytes of all bodies together at least; twice the limit of one body when that is more.
const BODIES_BYTES_MIN: usize = 256 << 20;
/// Bytes of every body that are not counted: acks are let through while pushes fill the budget.
const FREE_BYTES: usize = 16 << 10;
/// Bytes that a body of unknown length reserves at a time.
const STEP_BYTES: usize = 1 << 20;
/// How long a body waits for room.
const ROOM_WAIT: Duration = Duration::from_secs(15);
/// Bytes of one permit.
const UNIT_BYTES: usize = 1024;

/// How a body is limited.
#[derive(Clone, Copy, Debug)]
pub struct BodyLimit {
    pub bytes_max: usize,
    pub timeout: Duration,
}

/// The bytes that all bodies in flight may take together.
#[derive(Debug)]
pub struct BodyBudget {
    units: Semaphore,
    /// For the buffered bytes of bodies that wait.
    unread_units: Semaphore,
    /// The most that one reservation counts.
    units_max: usize,
    wait: Duration,
    /// The memory for carrying out one write.
    pub memory: Option<RequestMemory>,
}

/// A part of the budget; given back when dropped.
pub type Room<'a> = Option<SemaphorePermit<'a>>;

/// A whole body and its part of the budget.
#[derive(Debug)]
pub struct Received<'a> {
    pub bytes: Bytes,
    pub room: Room<'a>,
}

impl BodyBudget {
    /// A budget for bodies of at most `body_bytes_max` each.
    pub fn new(body_bytes_max: usize) -> Self {
        let bytes = body_bytes_max.saturating_mul(2).max(BODIES_BYTES_MIN);
        Self::of(bytes, ROOM_WAIT)
    }

    fn of(bytes: usize, wait: Duration) -> Self {
        let units = bytes.div_ceil(UNIT_BYTES).min(Semaphore::MAX_PERMITS);
        let (units, unread_units) = (Semaphore::new(units), Semaphore::new(units));
        Self { units, unread_units, units_max: usize::MAX, wait, memory: None }
    }

    /// Shrinks the budget to `bytes`. One reservation counts at most half of it, so that a body of any size can still be
    /// read and decompressed.
    pub fn at_most(self, bytes: u64) -> Self {
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        let units = (bytes / UNIT_BYTES).min(self.units.available_permits());
        Self { units_max: units / 2, ..Self::of(units * UNIT_BYTES, self.wait) }
    }

    /// Whether a body of this size matters for the memory limit. Its buffer then gets its final
    /// capacity at once: untouched pages are free, but the copies of a growing one stay resident.
    pub fn is_large(&self, bytes: usize) -> bool {
        self.memory.is_some_and(|memory| memory.is_large(bytes))
    }

    /// Refuses a write that the process would not survive. `is_copied`: its parser does not borrow.
    ///
    /// # Errors
    /// 413 if it can never fit, and 503 if it does not fit now.
    pub fn check_body(&self, body: &[u8], is_copied: bool) -> Result<(), ApiError> {
        let Some(memory) = self.memory.filter(|it| it.is_large(body.len())) else { return Ok(()) };
        let mut size = offload(body.len(), || WriteSize::sample(body).with_jobs_of(body));
        size.other_bytes = if is_copied { body.len() } else { 0 };
        self.check_size(size)?;
        if memory.fits_now(size) {
            return Ok(());
        }
        let text = "too little memory is free for a request of this size: split it, or retry later";
        Err(ApiError::unavailable("memory_pressure", text.to_owned()))
    }

    /// Refuses a write that can never fit, with 413.
    pub fn check_size(&self, size: WriteSize) -> Result<(), ApiError> {
        self.memory.map_or(Ok(()), |memory| memory.check(size)).map_err(|reason| {
            ApiError::too_large(format!("{reason} (QUEEN_MAX_BODY_BYTES replaces this limit)"))
        })
    }

    fn units_for(&self, bytes: usize) -> usize {
        bytes.div_ceil(UNIT_BYTES).min(self.units_max)
    }

    /// Makes a part as large as this, at once or not at all: who holds a part already must not wait for others that do.
    ///
    /// # Errors
    /// 429 when there is no room.
    pub fn grow<'a>(&'a self, room: &mut Room<'a>, bytes: usize) -> Result<(), ApiError> {
        let held = room.as_ref().map_or(0, SemaphorePermit::num_permits);
        let missing = u32::try_from(self.units_for(bytes).saturating_sub(held));
        let missing = missing.unwrap_or(u32::MAX);
        if missing == 0 {
            return Ok(());
        }
        let more = self.units.try_acquire_many(missing);
        let more = more.map_err(|_| ApiError::bodies_overloaded())?;
        match room {
            Some(room) => room.merge(more),
            None => *room = Some(more),
        }
        Ok(())
    }

    /// Runs `wait` while a body of so many bytes stays unread. If it does wait, the body's buffered bytes count meanwhile.
    ///
    /// # Errors
    /// Those of `wait`, and 429 when too many bodies wait.
    pub fn while_unread<'a, T>(
        &'a self,
        bytes: usize,
        mut wait: Pin<&'a mut impl Future<Output = Result<T, ApiError>>>,
    ) -> impl Future<Output = Result<T, ApiError>> {
        let mut buffered = None;
        std::future::poll_fn(move |context| {
            let poll = wait.as_mut().poll(context);
            if poll.is_pending() && bytes > FREE_BYTES && buffered.is_none() {
                let units = self.units_for(bytes.min(STREAM_WINDOW_BYTES as usize));
                let taken =
                    self.unread_units.try_acquire_many(u32::try_from(units).unwrap_or(u32::MAX));
                buffered = Some(taken.map_err(|_| ApiError::bodies_overloaded())?);
            }
            poll
        })
    }

    /// The first part of a body, waited for.
    async fn reserve(&self, bytes: usize) -> Result<SemaphorePermit<'_>, ApiError> {
        let units = u32::try_from(self.units_for(bytes)).unwrap_or(u32::MAX);
        let room = pin!(async {
            match tokio::time::timeout(self.wait, self.units.acquire_many(units)).await {
                Ok(Ok(room)) => Ok(room),
                // The semaphore is never closed.
                Ok(Err(_)) | Err(_) => Err(ApiError::bodies_overloaded()),
            }
        });
        self.while_unread(bytes + FREE_BYTES, room).await
    }
}

/// Refuses a body that is coded in another way than in chunks: what stands in it could not be read.
///
/// # Errors
/// 400, and the connection ends.
pub fn check_coding(headers: &HeaderMap) -> Result<(), ApiError> {
    let mut codings = headers.get_all(TRANSFER_ENCODING).iter();
    let known =
        |coding: &HeaderValue| coding.as_bytes().trim_ascii().eq_ignore_ascii_case(b"chunked");
    match (codings.next(), codings.next()) {
        (None, _) => Ok(()),
        (Some(coding), None) if known(coding) => Ok(()),
        _ => Err(ApiError::body_broken(
            "unsupported Transfer-Encoding: use `chunked`, specified once",
        )),
    }
}

/// Reads the whole body.
///
/// Shape: a body in one frame is not copied.
/// # Errors
/// 413 before anything is read when the declared length is over the limit, or as soon as the bytes read are;
/// 429 when there is no room for it; 408 past the time limit; 503 once `stopping` completes; 400 when the
/// framing is wrong or the client went away. Each closes the connection.
pub async fn read<B>(
    body: B,
    limit: BodyLimit,
    budget: &BodyBudget,
    stopping: impl Future<Output = ()>,
) -> Result<Received<'_>, ApiError>
where
    B: Body<Data = Bytes>,
    B::Error: Display,
{
    let declared = body.size_hint().lower();
    if declared > u64::try_from(limit.bytes_max).unwrap_or(u64::MAX) {
        return Err(ApiError::body_too_large(limit.bytes_max));
    }
    if body.is_end_stream() {
        return Ok(Received { bytes: Bytes::new(), room: None });
    }
    let declared = usize::try_from(declared).unwrap_or(usize::MAX);
    let received = async {
        let room = match declared.checked_sub(FREE_BYTES) {
            None | Some(0) => None,
            Some(counted) => Some(budget.reserve(counted).await?),
        };
        let reserved = declared.max(FREE_BYTES);
        let collected = Collected { declared, reserved, room, ..Collected::default() };
        let collecting = collected.collect(body, limit.bytes_max, budget);
        tokio::select! {
            biased;
            result = collecting => result,
            () = if_late(async { tokio::time::sleep(limit.timeout).await }) => {
                Err(ApiError::body_too_slow())
            }
        }
    };
    tokio::select! {
        biased;
        received = received => received,
        () = if_late(stopping) => Err(ApiError::stopping()),
    }
}

/// Starts a wait that runs beside the read of a body only at the second poll.
///
/// hyper ends even a buffered chunked body only after the handler's first poll. It then needs no timer and no stop listener.
pub async fn if_late(wait: impl Future<Output = ()>) {
    let mut is_first_poll = true;
    std::future::poll_fn(|context| {
        if std::mem::take(&mut is_first_poll) {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        Poll::Ready(())
    })
    .await;
    wait.await;
}

/// Reads a body to its end and keeps nothing; whether it ended well within `bytes_max`.
pub async fn discard<B>(body: B, bytes_max: usize) -> bool
where
    B: Body<Data = Bytes>,
{
    let mut body = pin!(body);
    let mut left = bytes_max;
    while !body.is_end_stream()
        && let Some(frame) = body.frame().await
    {
        let Ok(frame) = frame else { return false };
        let Some(rest) = left.checked_sub(frame.data_ref().map_or(0, Bytes::len)) else {
            return false;
        };
        left = rest;
    }
    true
}

/// What has come of a body.
#[derive(Default)]
struct Collected<'a> {
    declared: usize,
    /// Bytes that have room, the free ones among them.
    reserved: usize,
    first: Bytes,
    rest: BytesMut,
    room: Room<'a>,
}

impl<'a> Collected<'a> {
    async fn collect<B>(
        mut self,
        body: B,
        bytes_max: usize,
        budget: &'a BodyBudget,
    ) -> Result<Received<'a>, ApiError>
    where
        B: Body<Data = Bytes>,
        B::Error: Display,
    {
        let mut body = pin!(body);
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|error| ApiError::body_broken(format!("{error}")))?;
            let Ok(data) = frame.into_data() else { continue };
            let len = self.first.len() + self.rest.len() + data.len();
            if len > bytes_max {
                return Err(ApiError::body_too_large(bytes_max));
            }
            self.make_room(len, budget).await?;
            self.push(data);
            if !self.rest.is_empty() && budget.is_large(len) {
                let most = if self.declared > 0 { self.declared } else { bytes_max };
                self.rest.reserve(most.saturating_sub(len));
            }
            // hyper would report the end only after another poll of the connection.
            if body.is_end_stream() {
                break;
            }
        }
        let bytes = if self.rest.is_empty() { self.first } else { self.rest.freeze() };
        Ok(Received { bytes, room: self.room })
    }

    /// Reserves what `len` bytes need.
    async fn make_room(&mut self, len: usize, budget: &'a BodyBudget) -> Result<(), ApiError> {
        if len <= self.reserved {
            return Ok(());
        }
        self.reserved = len.max(self.reserved + STEP_BYTES);
        let counted = self.reserved - FREE_BYTES;
        if self.room.is_none() {
            self.room = Some(budget.reserve(counted).await?);
        }
        budget.grow(&mut self.room, counted)
    }

    fn push(&mut self, data: Bytes) {
        if self.first.is_empty() && self.rest.is_empty() {
            self.first = data;
            return;
        }
        if self.rest.is_empty() {
            // A declared length is trusted only up to a megabyte: the memory is taken when the bytes come.
            let least = self.first.len() + data.len();
            self.rest.reserve(self.declared.min(1 << 20).max(least));
            self.rest.extend_from_slice(&self.first);
            self.first = Bytes::new();
        }
        self.rest.extend_from_slice(&data);
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::pin::Pin;
    use std::task::{Context, Poll};

    use http_body_util::Full;
    use hyper::body::Frame;

    use super::*;

    const LIMIT: BodyLimit = BodyLimit { bytes_max: 8 << 20, timeout: Duration::from_secs(30) };

    /// Chunks of a mebibyte without a declared length; the last one never comes when `is_endless`.
    struct Chunks {
        left: usize,
        is_endless: bool,
    }

    impl Body for Chunks {
        type Data = Bytes;
        type Error = String;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, String>>> {
            if self.left == 0 {
                return if self.is_endless { Poll::Pending } else { Poll::Ready(None) };
            }
            self.left -= 1;
            Poll::Ready(Some(Ok(Frame::data(Bytes::from(vec![b' '; 1 << 20])))))
        }
    }

    fn full(bytes: usize) -> Full<Bytes> {
        Full::new(Bytes::from(vec![b' '; bytes]))
    }

    async fn status<B>(body: B, budget: &BodyBudget) -> Result<usize, u16>
    where
        B: Body<Data = Bytes>,
        B::Error: Display,
    {
        let received = read(body, LIMIT, budget, pending()).await;
        received
            .map(|received| received.bytes.len())
            .map_err(|error| error.into_answer().status().as_u16())
    }

    #[tokio::test]
    async fn bodies_share_one_budget() {
        let budget = BodyBudget::of(4 << 20, Duration::from_millis(20));
        let first = read(full(3 << 20), LIMIT, &budget, pending()).await.unwrap();
        assert_eq!(status(full(2 << 20), &budget).await, Err(429));
        assert_eq!(status(full(FREE_BYTES), &budget).await, Ok(FREE_BYTES));
        drop(first);
        assert_eq!(status(full(2 << 20), &budget).await, Ok(2 << 20));
        assert_eq!(budget.units.available_permits(), (4 << 20) / UNIT_BYTES);
    }

    #[tokio::test]
    async fn the_buffers_of_waiting_bodies_are_bounded() {
        let budget = BodyBudget::of(2 * STREAM_WINDOW_BYTES as usize, Duration::MAX);
        let body = || status(full(400 << 10), &budget);
        let first = read(full(400 << 10), LIMIT, &budget, pending()).await.unwrap();
        let one_too_many = async {
            assert_eq!(body().await, Err(429));
            drop(first);
        };
        let (second, third, ()) = tokio::join!(biased; body(), body(), one_too_many);
        assert_eq!([second, third], [Ok(400 << 10); 2]);
        assert_eq!(budget.unread_units.available_permits(), budget.units.available_permits());
    }

    #[tokio::test]
    async fn who_holds_room_does_not_wait_for_more() {
        // Nobody would wake it: it must not wait.
        let budget = BodyBudget::of(4 << 20, Duration::MAX);
        let mut first = read(full(1 << 20), LIMIT, &budget, pending()).await.unwrap().room;
        let mut second = None;
        budget.grow(&mut second, 3 << 20).unwrap();
        assert!(budget.grow(&mut first, 2 << 20).is_err());
        assert!(budget.grow(&mut second, (3 << 20) + FREE_BYTES + 1).is_err());
        // Many small parts are no more than their sum.
        budget.grow(&mut second, (3 << 20) + 1).unwrap();
        budget.grow(&mut second, (3 << 20) + UNIT_BYTES).unwrap();
        drop(first);
        budget.grow(&mut second, 4 << 20).unwrap();
        drop(second);
        assert_eq!(budget.units.available_permits(), (4 << 20) / UNIT_BYTES);
    }

    #[tokio::test]
    async fn a_body_of_unknown_length_reserves_in_steps() {
        let budget = BodyBudget::of(2 << 20, Duration::from_millis(20));
        let chunks = |left| Chunks { left, is_endless: false };
        assert_eq!(status(chunks(2), &budget).await, Ok(2 << 20));
        assert_eq!(status(chunks(4), &budget).await, Err(429));
        assert_eq!(budget.units.available_permits(), (2 << 20) / UNIT_BYTES);
    }

    #[tokio::test]
    async fn a_stop_does_not_wait_for_a_body() {
        let budget = BodyBudget::new(1024);
        let body = Chunks { left: 1, is_endless: true };
        let error = read(body, LIMIT, &budget, async {}).await.unwrap_err();
        assert_eq!(error.into_answer().status().as_u16(), 503);
        assert_eq!(budget.units.available_permits(), BODIES_BYTES_MIN / UNIT_BYTES);
    }
}
