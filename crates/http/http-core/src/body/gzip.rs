//! Inflates request bodies with `Content-Encoding: gzip`, in steps that are bounded in input and output.

use std::io::{self, BufRead, ErrorKind, Read};

use flate2::bufread::MultiGzDecoder;
use hyper::HeaderMap;
use hyper::header::CONTENT_ENCODING;

use super::{BodyBudget, FREE_BYTES, Received};
use crate::error::ApiError;

const MAGIC: [u8; 2] = [0x1f, 0x8b];
/// Input of one step. Empty blocks and members produce no output, so the output alone does not bound the time.
const INPUT_STEP_BYTES: usize = 16 << 10;
const OUTPUT_STEP_BYTES: usize = 256 << 10;

/// Removes `Content-Encoding` if gzip is its only coding, so that a forwarded request matches its inflated body.
pub fn take_header(headers: &mut HeaderMap) -> bool {
    let mut codings = headers.get_all(CONTENT_ENCODING).iter();
    let (Some(coding), None) = (codings.next(), codings.next()) else { return false };
    let coding = coding.as_bytes().trim_ascii();
    let is_gzip = coding.eq_ignore_ascii_case(b"gzip") || coding.eq_ignore_ascii_case(b"x-gzip");
    is_gzip && headers.remove(CONTENT_ENCODING).is_some()
}

/// Whether the body starts as gzip does. Some gateways inflate a body and keep the header; such a body is used as it is.
pub fn is_compressed(body: &[u8]) -> bool {
    body.starts_with(&MAGIC)
}

/// Replaces a body with its inflated form.
///
/// # Errors
/// 413 above `bytes_max`, 429 if the budget has no room, 400 for corrupt, truncated or trailing data.
pub async fn inflate<'a>(
    Received { bytes: compressed, mut room }: Received<'a>,
    bytes_max: usize,
    budget: &'a BodyBudget,
) -> Result<Received<'a>, ApiError> {
    let mut decoder = MultiGzDecoder::new(Rationed { rest: &compressed, allowed: 0 });
    let (mut inflated, mut len) = (Vec::new(), 0);
    let (mut step_start, mut is_new_step) = (0, true);
    loop {
        if is_new_step {
            decoder.get_mut().allowed = INPUT_STEP_BYTES;
            step_start = len;
        }
        if len == inflated.len() {
            // One byte beyond the limit tells a body that exceeds it from one that meets it.
            let more = len.clamp(FREE_BYTES / 2, OUTPUT_STEP_BYTES);
            let size = (len + more).min(bytes_max.saturating_add(1));
            budget.grow(&mut room, (compressed.len() + size).saturating_sub(FREE_BYTES))?;
            if budget.is_large(size) {
                inflated.reserve_exact(bytes_max.saturating_add(1) - len);
            }
            inflated.resize(size, 0);
        }
        is_new_step = match decoder.read(inflated.get_mut(len..).unwrap_or_default()) {
            Ok(0) => break,
            Ok(read) => {
                len += read;
                len - step_start >= OUTPUT_STEP_BYTES
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => true,
            Err(error) => {
                return Err(ApiError::bad_body(format!(
                    "the request body is not valid gzip: {error}"
                )));
            }
        };
        if len > bytes_max {
            return Err(ApiError::body_too_large(bytes_max));
        }
        if is_new_step {
            tokio::task::yield_now().await;
        }
    }
    inflated.truncate(len);
    Ok(Received { bytes: inflated.into(), room })
}

/// Input that would block once the step's allowance is used.
struct Rationed<'a> {
    rest: &'a [u8],
    allowed: usize,
}

impl BufRead for Rationed<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.allowed == 0 && !self.rest.is_empty() {
            return Err(ErrorKind::WouldBlock.into());
        }
        Ok(self.rest.get(..self.allowed).unwrap_or(self.rest))
    }

    fn consume(&mut self, bytes: usize) {
        self.rest = self.rest.get(bytes..).unwrap_or_default();
        self.allowed = self.allowed.saturating_sub(bytes);
    }
}

impl Read for Rationed<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = self.fill_buf()?.read(into)?;
        self.consume(read);
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};
    use std::time::Duration;

    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::*;

    fn gzip(bytes: &[u8], level: u32) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::new(level));
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    }

    /// The body or the status, and the number of steps.
    fn run(body: &[u8], bytes_max: usize, budget_bytes: usize) -> (Result<Vec<u8>, u16>, usize) {
        let budget = BodyBudget::of(budget_bytes, Duration::ZERO);
        let received = Received { bytes: body.to_vec().into(), room: None };
        let mut inflating = pin!(inflate(received, bytes_max, &budget));
        let mut steps = 1;
        loop {
            match inflating.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Pending => steps += 1,
                Poll::Ready(Ok(received)) => return (Ok(received.bytes.to_vec()), steps),
                Poll::Ready(Err(error)) => return (Err(error.status()), steps),
            }
        }
    }

    fn outcome(body: &[u8]) -> Result<Vec<u8>, u16> {
        run(body, 4 << 20, 8 << 20).0
    }

    #[test]
    fn the_limit_and_the_budget_apply_to_the_inflated_size() {
        let text = vec![b' '; 1 << 20];
        let body = gzip(&text, 6);
        assert_eq!(run(&body, text.len(), 8 << 20).0, Ok(text.clone()));
        assert_eq!(run(&body, text.len() - 1, 8 << 20).0, Err(413));
        assert_eq!(run(&body, text.len(), 512 << 10).0, Err(429));
        assert_eq!(run(&gzip(b"{}", 6), 1024, 0), (Ok(b"{}".to_vec()), 1));
    }

    #[test]
    fn damaged_truncated_and_trailing_data_are_refused() {
        let body = gzip(b"some text, some text", 6);
        for len in MAGIC.len()..body.len() {
            assert_eq!(outcome(&body[..len]), Err(400), "{len}");
        }
        for tail in [&b"\0"[..], b"trailing garbage", &MAGIC] {
            assert_eq!(outcome(&[&body, tail].concat()), Err(400), "{tail:?}");
        }
        for at in [12, body.len() - 5, body.len() - 1] {
            let mut damaged = body.clone();
            damaged[at] ^= 1;
            assert_eq!(outcome(&damaged), Err(400), "{at}");
        }
    }

    #[test]
    fn a_step_may_end_anywhere_between_two_members() {
        for len in INPUT_STEP_BYTES - 60..INPUT_STEP_BYTES {
            let first = vec![b'a'; len];
            let body = [gzip(&first, 0), gzip(b"second", 6)].concat();
            assert_eq!(outcome(&body), Ok([&first[..], b"second"].concat()), "{len}");
        }
    }

    #[test]
    fn much_input_or_much_output_takes_many_steps() {
        let empty = gzip(b"", 6).repeat(4000);
        let (body, steps) = run(&empty, 1024, 8 << 20);
        assert_eq!(body, Ok(Vec::new()));
        assert!(steps >= empty.len() / INPUT_STEP_BYTES, "{steps}");
        let (_, steps) = run(&gzip(&vec![0; 4 << 20], 6), 4 << 20, 8 << 20);
        assert!(steps >= 8, "{steps}");
    }
}
