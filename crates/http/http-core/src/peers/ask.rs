//! Requests for another member's own status or history.
//!
//! The timeout measures silence, not total time: a history can be megabytes, which takes many round trips on a distant link.

use std::error::Error;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::body::Body;
use hyper::header::AUTHORIZATION;
use hyper::{HeaderMap, Request, StatusCode, Uri};
use tokio::time::timeout;

use super::{Peers, Progress, cause};
use crate::{attempt, tenancy};

/// The longest wait for the response head (two round trips on a new connection, four with TLS), and then for each part of the body.
const SILENCE_MAX: Duration = Duration::from_millis(1500);
/// Ends a response that trickles in, because a client is waiting.
const BODY_TIME_MAX: Duration = Duration::from_secs(30);

impl Peers {
    /// Sends `GET path` to the member at `host:port`, with the authorization and tenant in `headers`.
    ///
    /// # Errors
    /// A message that says why there is no response.
    pub async fn ask(
        &self,
        headers: &HeaderMap,
        address: &str,
        path: &str,
        bytes_max: usize,
    ) -> Result<Bytes, String> {
        self.reach(headers, address, path, bytes_max).await?
    }

    /// As [`Peers::ask`]. The outer error means that the member has not responded at all.
    pub async fn reach(
        &self,
        headers: &HeaderMap,
        address: &str,
        path: &str,
        bytes_max: usize,
    ) -> Result<Result<Bytes, String>, String> {
        let mut request = Request::new(Progress::new().upload(Bytes::new()));
        let uri = format!("http://{address}{path}").parse::<Uri>();
        *request.uri_mut() = uri.map_err(|error| format!("invalid address {address}: {error}"))?;
        if let Some(right) = headers.get(AUTHORIZATION) {
            request.headers_mut().insert(AUTHORIZATION, right.clone());
        }
        if let Some(tenant) = headers.get(tenancy::HEADER) {
            request.headers_mut().insert(tenancy::HEADER, tenant.clone());
        }
        tenancy::copy_group(headers, request.headers_mut());
        attempt::mark(request.headers_mut());
        let response = timeout(SILENCE_MAX, self.0.request(request))
            .await
            .map_err(|_| format!("{address} did not respond within {SILENCE_MAX:?}"))?
            .map_err(|error| format!("{address} cannot be reached: {}", cause(&error)))?;
        if response.status() != StatusCode::OK {
            return Ok(Err(format!("{address} responded with status {}", response.status())));
        }
        let body = read_body(Limited::new(response.into_body(), bytes_max)).await;
        Ok(body.map_err(|error| format!("the response from {address} is incomplete: {error}")))
    }

    /// Sends `POST path` without a body to the member at `host:port`, and expects 204. The caller bounds the time.
    pub async fn tell(&self, headers: HeaderMap, address: &str, path: &str) -> Result<(), String> {
        let request = Request::post(format!("http://{address}{path}"));
        let request = request.body(Progress::new().upload(Bytes::new()));
        let mut request = request.map_err(|error| format!("invalid address {address}: {error}"))?;
        *request.headers_mut() = headers;
        attempt::mark(request.headers_mut());
        match self.0.request(request).await.map_err(|error| cause(&error))?.status() {
            StatusCode::NO_CONTENT => Ok(()),
            status => Err(format!("{address} responded with status {status}")),
        }
    }
}

async fn read_body<B: Body<Error: Error + Send + Sync + 'static>>(
    body: Limited<B>,
) -> Result<Bytes, String> {
    let progress = Progress::new();
    let collect = body.inspect_frame(|_| progress.record()).collect();
    let collected = timeout(BODY_TIME_MAX, progress.timeout(SILENCE_MAX, collect))
        .await
        .map_err(|_| format!("the transfer did not finish within {BODY_TIME_MAX:?}"))?
        .ok_or_else(|| format!("no data received for {SILENCE_MAX:?}"))?;
    Ok(collected.map_err(|error| error.to_string())?.to_bytes())
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures_util::{StreamExt, stream};
    use http_body_util::StreamBody;
    use hyper::body::Frame;

    use super::*;

    async fn read(parts: usize, gap_ms: u64) -> Result<usize, String> {
        let frames = stream::iter(0..parts).then(|_| async move {
            tokio::time::sleep(Duration::from_millis(gap_ms)).await;
            Ok::<_, Infallible>(Frame::data(Bytes::from_static(b"x")))
        });
        read_body(Limited::new(StreamBody::new(frames), parts)).await.map(|body| body.len())
    }

    #[tokio::test(start_paused = true)]
    async fn a_response_may_be_slow_but_not_silent_or_endless() {
        assert_eq!(read(20, 200).await, Ok(20));
        assert_eq!(read(1, 2000).await.unwrap_err(), "no data received for 1.5s");
        assert_eq!(read(1000, 200).await.unwrap_err(), "the transfer did not finish within 30s");
    }
}
