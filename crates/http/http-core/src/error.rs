//! The one table of failures: status, code, headers and body shape.

mod access;
mod ephemeral;
mod pop;

use bytes::Bytes;
use hyper::header::{
    ALLOW, CONNECTION, CONTENT_TYPE, HeaderName, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE,
};
use hyper::{Response, StatusCode};
use queen_access::Error;
use queen_api::{CallError, Unserved};
use queen_model::{Flag, Refusal};

use crate::answer::AnswerBody;
use crate::budget::Room;
use crate::json::Json;
use crate::query::BadQuery;

/// Tells those whose cancels were refused with what they set.
const TIMERS_HINT: HeaderName = HeaderName::from_static("x-queen-timers-hint");

/// The code with which a standby or demoted cluster refuses a write.
const STANDBY: &str = "standby";

/// Every answer.
pub type Answer = Response<AnswerBody>;

/// What a handler returns.
pub type Handled = Result<Answer, ApiError>;

/// How the body of a failure is written.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Shape {
    /// `{"error","code"}`.
    Coded(&'static str),
    /// `{"error"}`.
    Bare,
    /// The text alone.
    Plain,
    /// `{"success":false,"error","messages":[]}`.
    Pop,
    /// `{"success":false,"error"}`.
    Unsuccessful,
    /// `{"ok":false,"code","error"}`.
    NotOk(&'static str),
    /// `{"code":"no_such_route","error","path"}`.
    NoRoute(String),
    /// `{"error":code,"reason","detail"}`, as the routes of keys have it.
    Reasoned(&'static str, &'static str),
    /// The same, with the reason repeated in `code`.
    ReasonAsCode(&'static str, &'static str),
}

/// A request that is not carried out.
#[derive(Clone, Debug)]
pub struct ApiError {
    status: StatusCode,
    shape: Shape,
    text: String,
    retry_after_s: Option<u32>,
    /// The rest of the request was not read, so the connection cannot be used again.
    close: bool,
    /// Nothing was done, and another member may do it.
    unplaced: bool,
    /// Nobody here knows whether it was done.
    unknown: bool,
    text_field: pop::TextField,
    /// How the timers of the call can be taken back all the same.
    hint: Option<&'static str>,
    /// The methods that the path has instead.
    allow: String,
}

impl ApiError {
    fn new(status: StatusCode, shape: Shape, text: impl Into<String>) -> Self {
        Self {
            status,
            shape,
            text: text.into(),
            retry_after_s: None,
            close: false,
            unplaced: false,
            unknown: false,
            text_field: pop::TextField::Error,
            hint: None,
            allow: String::new(),
        }
    }

    /// `{"error","code"}` with any status.
    pub fn coded(status: StatusCode, code: &'static str, text: impl Into<String>) -> Self {
        Self::new(status, Shape::Coded(code), text)
    }

    /// 400: the body is not this route's shape.
    pub fn bad_body(text: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, Shape::Coded("bad_body"), text)
    }

    /// 400: a field or parameter is missing or invalid.
    pub fn bad_request(text: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, Shape::Coded("bad_request"), text)
    }

    /// 409: the request contradicts what is stored.
    pub fn conflict(code: &'static str, text: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, Shape::Coded(code), text)
    }

    /// 400 without a code.
    pub fn bare_bad_request(text: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, Shape::Bare, text)
    }

    /// 400 of a pop that is refused for its parameters.
    pub fn bad_pop(text: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, Shape::Pop, text)
    }

    /// 400 with `success`.
    pub fn unsuccessful(text: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, Shape::Unsuccessful, text)
    }

    /// 404 with `success`.
    pub fn unsuccessful_missing(text: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, Shape::Unsuccessful, text)
    }

    /// Any failure of a route about the membership.
    pub fn not_ok(status: StatusCode, code: &'static str, text: impl Into<String>) -> Self {
        let error = Self::new(status, Shape::NotOk(code), text);
        if status == StatusCode::SERVICE_UNAVAILABLE { error.retry_after(1) } else { error }
    }

    /// The same of a failure that any route may have, in the words of those about the membership.
    pub fn into_not_ok(mut self) -> Self {
        let Shape::Coded(code) = self.shape else { return self };
        self.shape = Shape::NotOk(if code == "bad_body" { "bad_request" } else { code });
        self
    }

    /// A call that was handed on and has no answer, in those words.
    pub fn into_leader_silent(mut self) -> Self {
        match self.shape {
            Shape::Coded("retry" | "outcome_unknown") => {
                self.shape = Shape::NotOk("leader_unreachable");
            }
            Shape::Coded("timeout") => {
                self.shape = Shape::NotOk("timeout");
                self.status = StatusCode::GATEWAY_TIMEOUT;
            }
            _ => {}
        }
        self
    }

    /// 400 of a call about keys.
    pub fn bad_kv(reason: &'static str, detail: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, Shape::Reasoned("kv_bad_request", reason), detail)
    }

    /// 400 of a call about locks.
    pub fn bad_locks(reason: &'static str, detail: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, Shape::Reasoned("locks_bad_request", reason), detail)
    }

    /// 400 of a call about timers.
    pub fn bad_timers(reason: &'static str, detail: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, Shape::Reasoned("timers_bad_request", reason), detail)
    }

    /// 403 of a timer that is due too far away.
    pub fn timer_too_far(detail: impl Into<String>) -> Self {
        let shape = Shape::Reasoned("timer_horizon_exceeded", "timers_horizon");
        Self::new(StatusCode::FORBIDDEN, shape, detail)
    }

    /// A failure that any route may have, in the words of those about timers.
    pub fn into_timers(mut self) -> Self {
        let Shape::Coded(code) = self.shape else { return self };
        let (error, reason) = match code {
            "timeout" => ("timers_unavailable", "timers_timeout"),
            "no_leader" => ("timers_unavailable", "timers_no_leader"),
            "retry" | "outcome_unknown" => ("timers_unavailable", "timers_retry"),
            "bad_body" | "bad_request" => ("timers_bad_request", "timers_bad_body"),
            "internal" => ("timers_error", ""),
            STANDBY => return self.with_standby_code(),
            other => (other, other),
        };
        self.shape = Shape::Reasoned(error, reason);
        self
    }

    /// 413 of a call about keys.
    pub fn kv_too_large(reason: &'static str, detail: impl Into<String>) -> Self {
        let shape = Shape::Reasoned("payload_too_large", reason);
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, shape, detail)
    }

    /// A failure that any route may have, in the words of those about keys.
    pub fn into_kv(mut self) -> Self {
        let Shape::Coded(code) = self.shape else { return self };
        let (error, reason) = match code {
            "timeout" => ("kv_unavailable", "kv_timeout"),
            "no_leader" => ("kv_unavailable", "kv_no_leader"),
            "retry" | "outcome_unknown" => ("kv_unavailable", "kv_retry"),
            "bad_body" | "bad_request" => ("kv_bad_request", "kv_bad_body"),
            "internal" => ("kv_error", ""),
            STANDBY => return self.with_standby_code(),
            other => (other, other),
        };
        self.shape = Shape::Reasoned(error, reason);
        self
    }

    /// 403: a page of another site asked a browser for this.
    pub fn cross_site() -> Self {
        let text = "cross-origin requests that modify data are not allowed";
        Self::new(StatusCode::FORBIDDEN, Shape::Bare, text)
    }

    /// A request for a name that is not this node's.
    pub fn foreign_host() -> Self {
        let text = "the Host header is not allowed: list this name, and every other name by which \
                    clients reach the node, in QUEEN_ALLOWED_HOSTS. A program needs that too \
                    if its headers are like those of a browser";
        Self::new(StatusCode::MISDIRECTED_REQUEST, Shape::Bare, text)
    }

    /// 404 of a read route.
    pub fn not_found(text: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, Shape::Bare, text)
    }

    /// 404 of a path that is no route.
    pub fn no_such_route(path: &str) -> Self {
        let pops_next =
            ["/api/v1/ack/pop", "/api/v1/transaction/pop", "/api/v1/transaction/batch/pop"]
                .iter()
                .any(|start| path.starts_with(start));
        let text = if pops_next {
            "not found: the path ends with /pop/{queue}, and a partition is the query parameter `partition`"
        } else {
            "not found"
        };
        Self::new(StatusCode::NOT_FOUND, Shape::NoRoute(path.to_owned()), text)
    }

    /// 405 of a route that exists for these other methods.
    pub fn method_not_allowed(allowed: &[&str]) -> Self {
        let (shape, allow) = (Shape::Coded("method_not_allowed"), allowed.join(", "));
        let text = format!("method not allowed for this path: use {allow}");
        Self { allow, ..Self::new(StatusCode::METHOD_NOT_ALLOWED, shape, text) }
    }

    /// 413 in plain text: the body is or would be longer than the limit.
    pub fn body_too_large(bytes_max: usize) -> Self {
        let text = format!("the request body is larger than {bytes_max} bytes");
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, Shape::Plain, text).closing()
    }

    /// 408: the body did not arrive in time.
    pub fn body_too_slow() -> Self {
        let text = "timeout: the request body did not arrive in time";
        Self::new(StatusCode::REQUEST_TIMEOUT, Shape::Coded("timeout"), text).closing()
    }

    /// 429: bodies in flight leave no room for this one.
    pub fn bodies_overloaded() -> Self {
        let shape = Shape::Coded("overloaded");
        let text = "overloaded: too many request bodies are in flight; retry later";
        Self::new(StatusCode::TOO_MANY_REQUESTS, shape, text).retry_after(1).closing()
    }

    /// 413: a call with more elements than it may have.
    pub fn too_many(what: &str, max: usize) -> Self {
        let text = format!("the limit is {max} {what} per request: split the request");
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, Shape::Coded("too_large"), text)
    }

    /// 413: the answer would have an element for each of the request, and be too large.
    pub fn answer_too_large(bytes: u64, max: u64) -> Self {
        let text = format!(
            "the response could reach {bytes} bytes and the limit is {max}: nothing was changed; split the request"
        );
        Self::too_large(text)
    }

    /// 413: something of the request is larger than it may be.
    pub fn too_large(text: impl Into<String>) -> Self {
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, Shape::Coded("too_large"), text)
    }

    /// 429: answers that their clients do not take leave no room for another.
    pub fn answers_overloaded() -> Self {
        Self::overloaded("too many large responses are waiting for slow clients; retry later")
    }

    /// 429: a tenant calls more often than it may.
    pub fn rate_limited(text: String, retry_after_s: u32) -> Self {
        let shape = Shape::Coded("rate_limited");
        Self::new(StatusCode::TOO_MANY_REQUESTS, shape, text).retry_after(retry_after_s.max(1))
    }

    /// 429 for another lack of memory.
    pub fn overloaded(text: &str) -> Self {
        let shape = Shape::Coded("overloaded");
        Self::new(StatusCode::TOO_MANY_REQUESTS, shape, format!("overloaded: {text}"))
            .retry_after(1)
    }

    /// 503: a stop does not wait for a body; nothing of the request was accepted.
    pub fn stopping() -> Self {
        let text = "the node is shutting down and did not accept the request; retry it";
        Self::unavailable("retry", text.to_owned()).closing()
    }

    /// 400: the body broke off or its framing is wrong.
    pub fn body_broken(text: impl Into<String>) -> Self {
        Self::bad_body(text).closing()
    }

    /// 500: a handler panicked.
    pub fn panicked() -> Self {
        let shape = Shape::Coded("internal");
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, shape, "internal error")
    }

    /// A refusal for a parameter, in the shape that a pop has for it; anything else as it is.
    pub fn of_pop(error: impl Into<Error>) -> Self {
        match error.into() {
            Error::Broker(CallError::Refused(it)) if !it.is_about_size() => {
                Self::bad_pop(it.to_string())
            }
            error => Self::from(error),
        }
    }

    /// A failure of a transaction: a part of it that is switched off makes it forbidden.
    pub fn of_transaction(error: impl Into<Error>) -> Self {
        match error.into() {
            error @ Error::Broker(CallError::Disabled(_)) => {
                let (status, retry_after_s) = (StatusCode::FORBIDDEN, None);
                Self { status, retry_after_s, ..Self::from(error) }
            }
            error => Self::from(error),
        }
    }

    /// 503 of what an operator has switched off, in the words of its family.
    fn disabled(flag: Flag, text: String) -> Self {
        let shape = match flag {
            Flag::Kv => Shape::Reasoned("kv_disabled", ""),
            Flag::TimersSchedule | Flag::TimersFire => Shape::Reasoned("timers_disabled", ""),
            Flag::Ephemeral => Shape::Coded("ephemeral_disabled"),
        };
        Self::new(StatusCode::SERVICE_UNAVAILABLE, shape, text).retry_after(1)
    }

    /// Whether the call was refused for what it asks.
    pub fn is_callers(&self) -> bool {
        self.status.is_client_error() && self.status != StatusCode::TOO_MANY_REQUESTS
    }

    /// Says where timers are taken back whatever is refused.
    pub fn hinting_at_cancels(mut self) -> Self {
        self.hint =
            Some("cancel with DELETE /api/v1/timers/{queue}/{timerKey}, which is always allowed");
        self
    }

    /// Ends the connection with this answer: the rest of the request was not read.
    pub fn closing(mut self) -> Self {
        self.close = true;
        self
    }

    /// Tells a member that handed the call on that it may hand it to another: nothing was done here.
    pub fn unplaced(mut self) -> Self {
        self.unplaced = true;
        self
    }

    /// Whether the call may have been carried out, and another member knows.
    pub fn is_unknown(&self) -> bool {
        self.unknown
    }

    /// Whether it says that there is no leader, and so that nothing was done.
    pub fn is_no_leader(&self) -> bool {
        matches!(self.shape, Shape::Coded("no_leader"))
    }

    fn unknown(mut self) -> Self {
        self.unknown = true;
        self
    }

    /// For transactions, where clients display only `error` and `code`. On the KV and timer routes they match on `code` before
    /// `error`, so those must not have one.
    pub fn with_reason_as_code(mut self) -> Self {
        if let Shape::Reasoned(error, reason) = self.shape
            && !reason.is_empty()
        {
            self.shape = Shape::ReasonAsCode(error, reason);
        }
        self
    }

    /// Whether the cluster refused a write because of its role.
    pub fn is_standby(&self) -> bool {
        matches!(self.shape, Shape::Coded(STANDBY) | Shape::ReasonAsCode(STANDBY, _))
    }

    /// A standby's refusal has the same `code` on every route. Here `error` has that value too, so clients may match on either.
    fn with_standby_code(self) -> Self {
        Self { shape: Shape::ReasonAsCode(STANDBY, STANDBY), ..self }
    }

    fn retry_after(mut self, seconds: u32) -> Self {
        self.retry_after_s = Some(seconds);
        self
    }

    pub fn unavailable(code: &'static str, text: String) -> Self {
        // H4: without this word a consumer of the released clients stops.
        let text = if text.contains("timeout") { text } else { format!("timeout: {text}") };
        Self::new(StatusCode::SERVICE_UNAVAILABLE, Shape::Coded(code), text).retry_after(1)
    }

    pub fn is_memory_pressure(&self) -> bool {
        self.shape == Shape::Coded("memory_pressure")
    }

    fn body(&self) -> Bytes {
        let mut json = Json::with_capacity(self.text.len() + 64);
        let (error, detail) = self.error_and_detail();
        json.raw("{");
        match &self.shape {
            Shape::Plain => return Bytes::from(self.text.clone()),
            Shape::Bare => json.field("error").string(error),
            Shape::Coded(code) => json.field("error").string(error).field("code").string(code),
            Shape::Pop => {
                json.field("success").bool(false).field("error").string(error);
                json.field("messages").raw("[]")
            }
            Shape::Unsuccessful => {
                json.field("success").bool(false).field("error").string(&self.text)
            }
            Shape::NotOk(code) => {
                json.field("ok").bool(false).field("code").string(code);
                json.field("error").string(&self.text)
            }
            Shape::Reasoned(code, reason) => {
                json.field("error").string(code);
                if !reason.is_empty() {
                    json.field("reason").string(reason);
                }
                json.field("detail").string(&self.text)
            }
            Shape::ReasonAsCode(error, reason) => {
                json.field("error").string(error).field("code").string(reason);
                json.field("reason").string(reason).field("detail").string(&self.text)
            }
            Shape::NoRoute(path) => {
                json.field("code").string("no_such_route").field("error").string(&self.text);
                json.field("path").string(path)
            }
        };
        if let Some(detail) = detail {
            json.field("detail").string(detail);
        }
        json.raw("}");
        json.bytes()
    }

    /// The status of its answer.
    pub fn status(&self) -> u16 {
        self.status.as_u16()
    }

    /// The code that the body has, if it has one.
    #[must_use]
    pub fn code(&self) -> Option<&'static str> {
        match self.shape {
            Shape::Coded(code)
            | Shape::NotOk(code)
            | Shape::Reasoned(code, _)
            | Shape::ReasonAsCode(_, code) => Some(code),
            Shape::NoRoute(_) => Some("no_such_route"),
            Shape::Bare | Shape::Plain | Shape::Pop | Shape::Unsuccessful => None,
        }
    }

    /// The message for a person.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    pub fn into_answer(self) -> Answer {
        let body = self.body();
        let kind = if self.shape == Shape::Plain { "text/plain; charset=utf-8" } else { JSON };
        let mut answer = answer(self.status, kind, body);
        if let Some(seconds) = self.retry_after_s {
            answer.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds));
        }
        if self.status == StatusCode::UNAUTHORIZED {
            answer.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        if self.close {
            answer.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        if self.unplaced {
            answer.headers_mut().insert(crate::attempt::UNPLACED, HeaderValue::from_static("1"));
        }
        if self.unknown {
            answer.headers_mut().insert(crate::attempt::UNKNOWN, HeaderValue::from_static("1"));
        }
        if let Some(allow) = Some(self.allow).filter(|allow| !allow.is_empty())
            && let Ok(allow) = HeaderValue::try_from(allow)
        {
            answer.headers_mut().insert(ALLOW, allow);
        }
        if let Some(hint) = self.hint {
            answer.headers_mut().insert(TIMERS_HINT, HeaderValue::from_static(hint));
        }
        answer
    }
}

/// A response could not be serialized.
impl From<serde_json::Error> for ApiError {
    fn from(error: serde_json::Error) -> Self {
        tracing::error!("cannot serialize a response: {error}");
        Self::panicked()
    }
}

impl From<BadQuery> for ApiError {
    fn from(error: BadQuery) -> Self {
        Self::bad_request(error.0)
    }
}

impl From<Refusal> for ApiError {
    fn from(refusal: Refusal) -> Self {
        let status = match refusal {
            _ if refusal.kind().is_cap() => StatusCode::TOO_MANY_REQUESTS,
            Refusal::NameTooLong { .. } => StatusCode::PAYLOAD_TOO_LARGE,
            _ => StatusCode::BAD_REQUEST,
        };
        Self::new(status, Shape::Coded(refusal.code()), refusal.to_string())
    }
}

impl From<CallError> for ApiError {
    fn from(error: CallError) -> Self {
        let text = error.to_string();
        match error {
            CallError::Refused(refusal) => Self::from(refusal),
            CallError::Timeout(_) => Self::unavailable("timeout", text),
            CallError::NoLeader => Self::unavailable("no_leader", text),
            CallError::LeadLost => Self::unavailable("outcome_unknown", text).unknown(),
            // For good: whoever asks again learns no more.
            CallError::Forgotten => Self::unavailable("outcome_unknown", text),
            // Of the same call, which has not ended yet.
            CallError::UnderWay => Self::unavailable("retry", text).unplaced(),
            CallError::NotServing(reason @ Unserved::Standby) => {
                Self::unavailable(STANDBY, reason.to_string())
            }
            // The code for "this node could not bring the call to a leader": ask another, or again.
            CallError::NotServing(Unserved::MemoryPressure) => {
                // Random, so that refused clients do not all return at once.
                let seconds = 1 + u32::from(crate::attempt::new_id().0[15]) % 5;
                Self::unavailable("memory_pressure", text).retry_after(seconds)
            }
            CallError::NotServing(reason @ (Unserved::KeysDiffer | Unserved::NoKey)) => {
                Self::unavailable("retry", reason.to_string())
            }
            // A client behind a load balancer reaches another node only on a new connection.
            CallError::NotServing(_) => Self::unavailable("retry", text).closing(),
            CallError::Overloaded { retry_after_s } => {
                let status = StatusCode::TOO_MANY_REQUESTS;
                let seconds = retry_after_s.clamp(1, 5);
                Self::new(status, Shape::Coded("overloaded"), text).retry_after(seconds)
            }
            CallError::BackupRunning => {
                Self::new(StatusCode::CONFLICT, Shape::Coded("backup_running"), text)
            }
            CallError::Disabled(flag) => Self::disabled(flag, text),
            CallError::StorageFull | CallError::NoRoom(_) => {
                Self::new(StatusCode::INSUFFICIENT_STORAGE, Shape::Coded("storage_full"), text)
            }
            CallError::Internal(_) => {
                Self::new(StatusCode::INTERNAL_SERVER_ERROR, Shape::Coded("internal"), text)
            }
        }
    }
}

pub const JSON: &str = "application/json";

/// A JSON answer.
pub fn json(status: StatusCode, body: Json) -> Answer {
    answer(status, JSON, body.bytes())
}

/// 200 with a JSON body.
pub fn ok(body: Json) -> Answer {
    json(StatusCode::OK, body)
}

/// 200 with a JSON body for which room was reserved.
pub fn ok_in(room: Option<Room>, body: Json) -> Answer {
    json_in(StatusCode::OK, room, body)
}

/// A JSON answer for which room was reserved.
pub fn json_in(status: StatusCode, room: Option<Room>, body: Json) -> Answer {
    let mut answer = json(status, body);
    answer.body_mut().set_room(room);
    answer
}

/// 204: no body, no length, no content type.
pub fn no_content() -> Answer {
    let mut answer = Response::new(AnswerBody::default());
    *answer.status_mut() = StatusCode::NO_CONTENT;
    answer
}

/// An answer with a body of this content type.
pub fn answer(status: StatusCode, content_type: &'static str, body: Bytes) -> Answer {
    of_body(status, content_type, body.into())
}

/// An answer made of slices.
pub fn chunked(status: StatusCode, content_type: &'static str, chunks: Vec<Bytes>) -> Answer {
    of_body(status, content_type, AnswerBody::chunks(chunks))
}

/// An answer of this many bytes that is made while it is sent.
pub fn streamed(content_type: &'static str, body: AnswerBody) -> Answer {
    of_body(StatusCode::OK, content_type, body)
}

fn of_body(status: StatusCode, content_type: &'static str, body: AnswerBody) -> Answer {
    let mut answer = Response::new(body);
    *answer.status_mut() = status;
    answer.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    answer
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn check(error: CallError, status: u16, code: &str, retry_after: Option<&str>) {
        let error = ApiError::from(error);
        let body = String::from_utf8(error.body().to_vec()).unwrap();
        assert!(body.ends_with(&format!("\"code\":\"{code}\"}}")), "{body}");
        assert_eq!(body.contains("timeout"), status == 503, "{body}");
        let answer = error.into_answer();
        assert_eq!(answer.status().as_u16(), status);
        let header = answer.headers().get(RETRY_AFTER).map(|value| value.to_str().unwrap());
        assert_eq!(header, retry_after);
    }

    #[test]
    fn every_call_error_has_its_row() {
        let name = Refusal::NameTooLong { bytes: 500, max: 447 };
        check(name.into(), 413, "name_too_long", None);
        check(Refusal::TooLarge { bytes: 9, max: 8 }.into(), 400, "too_large", None);
        check(Refusal::BadRequest("no".into()).into(), 400, "bad_request", None);
        check(CallError::Timeout(Duration::from_secs(30)), 503, "timeout", Some("1"));
        check(CallError::Overloaded { retry_after_s: 0 }, 429, "overloaded", Some("1"));
        check(CallError::Overloaded { retry_after_s: 9 }, 429, "overloaded", Some("5"));
        check(CallError::StorageFull, 507, "storage_full", None);
        check(CallError::NoRoom(String::new()), 507, "storage_full", None);
        check(CallError::not_serving("loading"), 503, "retry", Some("1"));
        check(CallError::from(Unserved::Standby), 503, "standby", Some("1"));
        check(CallError::Internal("x".into()), 500, "internal", None);
    }

    #[test]
    fn an_unavailable_text_always_says_timeout() {
        let error = ApiError::unavailable("no_leader", "no leader".into());
        assert_eq!(error.text, "timeout: no leader");
    }
}
