//! Gives errors that differ only in numbers, IDs and dates the same text.

use queen_record::ids::Uuid;

use crate::error_summary;

const SIGNATURE_CHARS: usize = 120;
/// A word of so many hexadecimal digits is an ID.
const ID_DIGITS: usize = 20;

/// An error without its stack, and without what differs from one message to the next.
pub fn error_signature(error: &str) -> String {
    let mut text = String::new();
    let mut word = String::new();
    for c in error_summary(error).trim().chars().chain([' ']) {
        if c.is_alphanumeric() || c == '-' {
            word.push(c);
            continue;
        }
        text.push_str(&folded(&word));
        word.clear();
        if !c.is_whitespace() {
            text.push(c);
        } else if !text.ends_with(' ') {
            text.push(' ');
        }
    }
    let text: String = text.trim_end().chars().take(SIGNATURE_CHARS).collect();
    if text.is_empty() { "(no message)".to_owned() } else { text }
}

/// A word, or what kind of word it is.
fn folded(word: &str) -> String {
    if Uuid::parse(word).is_some() {
        return "<id>".to_owned();
    }
    let date = word.get(..10).filter(|date| is_date(date));
    if let Some(rest) = date.and_then(|_| word.get(10..)) {
        // A time may follow, up to its first colon.
        return if rest.is_empty() || rest.starts_with('T') { "<date>" } else { word }.to_owned();
    }
    let part = |part: &str| {
        let is_number = !part.is_empty() && part.chars().all(|c| c.is_ascii_digit());
        let is_id = part.len() >= ID_DIGITS && part.chars().all(|c| c.is_ascii_hexdigit());
        if is_id {
            "<id>"
        } else if is_number {
            "<n>"
        } else {
            part
        }
        .to_owned()
    };
    word.split('-').map(part).collect::<Vec<_>>().join("-")
}

/// `2026-01-31`.
fn is_date(text: &str) -> bool {
    text.chars().enumerate().all(|(at, c)| match at {
        4 | 7 => c == '-',
        _ => c.is_ascii_digit(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_that_differ_in_numbers_only_are_one() {
        for (error, expected) in [
            ("", "(no message)"),
            ("  \n ", "(no message)"),
            ("timeout after 30 s", "timeout after <n> s"),
            ("order 7f1c0f6e-2d1b-4c7e-9a53-0b6f3e5d8c21 is gone", "order <id> is gone"),
            ("hash 0123456789abcdef0123", "hash <id>"),
            ("since 2026-01-31, twice", "since <date>, twice"),
            ("a\t\t b   c:5", "a b c:<n>"),
            ("x-1 is no id: abc1 f00", "x-<n> is no id: abc1 f00"),
        ] {
            assert_eq!(error_signature(error), expected, "{error:?}");
        }
        assert_eq!(error_signature(&"é ".repeat(300)).chars().count(), SIGNATURE_CHARS);
    }
}
