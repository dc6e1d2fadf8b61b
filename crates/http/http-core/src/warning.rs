//! Warnings about input that is accepted but unknown, out of range or without effect.
//!
//! Parsers and handlers call [`warn`]. The response carries each text in a `Queen-Warning` header, and the log gets it at a limited
//! rate. On a destructive route, input that would be ignored is an error instead.

use std::cell::RefCell;
use std::fmt::Display;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use hyper::header::{HeaderName, HeaderValue};
use queen_shell::QUOTED_CHARS_MAX;
pub use queen_shell::abridged as quoted;
use tokio::time::Instant;

use crate::near_miss::letters;

const HEADER: HeaderName = HeaderName::from_static("queen-warning");
/// Warnings of one response, and bytes of each. Together they fit the 4 KiB header buffer of common proxies.
const WARNINGS_MAX: usize = 12;
const WARNING_BYTES_MAX: usize = 240;
/// A text is logged once in this period, and so many texts at most.
const LOG_PERIOD: Duration = Duration::from_mins(1);
const LOGGED_MAX: usize = 30;

struct Collector {
    is_destructive: bool,
    texts: RefCell<Vec<String>>,
}

tokio::task_local! {
    static COLLECTOR: Collector;
}

/// Runs one step of a request, and adds its warnings to `texts`.
pub fn collect<T>(is_destructive: bool, texts: &mut Vec<String>, step: impl FnOnce() -> T) -> T {
    COLLECTOR.sync_scope(Collector { is_destructive, texts: std::mem::take(texts).into() }, || {
        let result = step();
        *texts = COLLECTOR.with(|collector| collector.texts.take());
        result
    })
}

/// Parses stored data, whose problems are not those of the current request.
pub fn muted<T>(parse: impl FnOnce() -> T) -> T {
    COLLECTOR.sync_scope(Collector { is_destructive: false, texts: RefCell::default() }, parse)
}

/// Adds a warning to the current request. Does nothing outside a request.
pub fn warn(text: impl Into<String>) {
    let add = |collector: &Collector| {
        let (mut texts, text) = (collector.texts.borrow_mut(), text.into());
        match texts.len() {
            _ if texts.contains(&text) => {}
            ..WARNINGS_MAX => texts.push(text),
            WARNINGS_MAX => texts.push("further warnings are omitted".to_owned()),
            _ => {}
        }
    };
    COLLECTOR.try_with(add).unwrap_or_default();
}

/// Reports input that the route does not use.
///
/// # Errors
/// The text of the refusal, on a destructive route: the input may have been meant to narrow the request.
pub fn ignored(subject: impl Display) -> Result<(), String> {
    if COLLECTOR.try_with(|collector| collector.is_destructive).unwrap_or(false) {
        return Err(format!("{subject}: nothing was changed"));
    }
    warn(format!("ignored {subject}"));
    Ok(())
}

/// Limits a value to a range, with a warning if that changes it.
pub fn clamp<T: Ord + Copy + Display>(name: &str, value: T, min: T, max: T) -> T {
    let used = value.clamp(min, max);
    if used != value {
        warn(format!("{name} is outside the range {min} to {max}: using {used}"));
    }
    used
}

/// An unknown name in quotes, followed by the known name that it resembles, if any.
pub fn with_suggestion<'k>(name: &str, known: impl Iterator<Item = &'k str>) -> String {
    let plain = |name: &str| letters(&name[..name.floor_char_boundary(QUOTED_CHARS_MAX)]);
    let wanted = plain(name);
    let distances = known.map(|known| (strsim::osa_distance(&wanted, &plain(known)), known));
    match distances.min().filter(|(distance, _)| *distance <= wanted.len() / 4) {
        Some((_, known)) => format!("{} (did you mean {known}?)", quoted(name)),
        None => quoted(name),
    }
}

/// The one of `others` that is spelt most like `name`.
pub fn nearest<'o>(name: &str, others: &'o [String]) -> Option<&'o str> {
    others.iter().map(String::as_str).min_by_key(|other| strsim::osa_distance(name, other))
}

/// Publishes warnings, and remembers which were logged recently.
#[derive(Debug, Default)]
pub struct Publisher(Mutex<Vec<(Instant, String)>>);

impl Publisher {
    pub fn publish<B>(&self, texts: &[String], route: &str, response: &mut hyper::Response<B>) {
        for text in texts {
            let text = printable(text);
            if self.should_log(&text) {
                tracing::warn!(route, "request warning: {text}");
            }
            if let Ok(value) = HeaderValue::try_from(text) {
                response.headers_mut().append(HEADER, value);
            }
        }
    }

    fn should_log(&self, text: &str) -> bool {
        let (mut logged, now) =
            (self.0.lock().unwrap_or_else(PoisonError::into_inner), Instant::now());
        logged.retain(|(at, _)| now - *at < LOG_PERIOD);
        let is_new = logged.len() < LOGGED_MAX && logged.iter().all(|(_, known)| known != text);
        logged.extend(is_new.then(|| (now, text.to_owned())));
        is_new
    }
}

/// The text in printable ASCII, which is valid in a header and harmless in a log.
fn printable(text: &str) -> String {
    let mut out = String::new();
    for letter in text.chars().take(WARNING_BYTES_MAX) {
        match letter {
            ' '..='~' => out.push(letter),
            _ => out.extend(letter.escape_default()),
        }
    }
    out.truncate(WARNING_BYTES_MAX);
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn warnings_are_bounded_and_cannot_break_a_header() {
        let mut texts = Vec::new();
        for n in 0..1000 {
            collect(false, &mut texts, || {
                warn(format!("{}\r\nSet-Cookie: {}", n / 2, "é".repeat(500)));
            });
        }
        let mut response = crate::error::no_content();
        Publisher::default().publish(&texts, "/", &mut response);
        let headers: Vec<_> = response
            .headers()
            .get_all(HEADER)
            .iter()
            .map(|value| value.to_str().unwrap())
            .collect();
        assert_eq!(headers.len(), WARNINGS_MAX + 1);
        assert!(
            headers[1].starts_with(r"1\r\nSet-Cookie: \u{e9}")
                && headers[1].len() == WARNING_BYTES_MAX
        );
    }

    #[tokio::test(start_paused = true)]
    async fn the_log_is_rate_limited() {
        let publisher = Publisher::default();
        assert_eq!([publisher.should_log("a"), publisher.should_log("a")], [true, false]);
        assert_eq!(
            (0..100).filter(|n| publisher.should_log(&n.to_string())).count(),
            LOGGED_MAX - 1
        );
        tokio::time::advance(LOG_PERIOD).await;
        assert!(publisher.should_log("a"));
    }
}
