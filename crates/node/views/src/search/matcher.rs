//! Decides whether a message matches a search.

use queen_api::{SearchQuery, StoredMessage};

pub(super) struct Matcher {
    transaction_id: Option<String>,
    lowercase_text: Option<String>,
}

impl Matcher {
    pub(super) fn new(query: &SearchQuery) -> Self {
        Self {
            transaction_id: query.transaction_id.clone(),
            lowercase_text: query.text.as_deref().map(lowercase),
        }
    }

    pub(super) fn matches(&self, message: &StoredMessage) -> bool {
        self.transaction_id.as_ref().is_none_or(|id| id.as_bytes() == message.transaction_id)
            && self.lowercase_text.as_ref().is_none_or(|text| contains(&message.data, text))
    }
}

/// Searches the payload as it was pushed, and its strings as they read: many clients write `ü` as `\u00fc`.
fn contains(payload: &[u8], lowercase_text: &str) -> bool {
    let json = String::from_utf8_lossy(payload);
    let has_text = |text: &str| lowercase(text).contains(lowercase_text);
    let decoded = |literal| serde_json::from_str::<String>(literal).ok();
    has_text(&json)
        || json.contains('\\')
            && string_literals(&json).filter_map(decoded).any(|text| has_text(&text))
}

/// Unlike `str::to_lowercase`, this maps a letter the same way at any position in a word.
fn lowercase(text: &str) -> String {
    if text.is_ascii() {
        return text.to_ascii_lowercase();
    }
    text.chars().flat_map(char::to_lowercase).map(|c| if c == 'ς' { 'σ' } else { c }).collect()
}

/// The strings of a JSON document, with their quotes.
fn string_literals(json: &str) -> impl Iterator<Item = &str> {
    let mut bytes = json.bytes().enumerate();
    std::iter::from_fn(move || {
        let (start, _) = bytes.find(|(_, byte)| *byte == b'"')?;
        loop {
            match bytes.next()? {
                (_, b'\\') => _ = bytes.next(),
                (end, b'"') => return json.get(start..=end),
                _ => {}
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_matches_in_any_case_and_through_escapes() {
        for (payload, text, expected) in [
            (r#"{"city":"München"}"#, "MÜNCHEN", true),
            (r#"{"a":"\\","city":"M\u00fcnchen"}"#, "münchen", true),
            (r#"{"face":"\ud83d\ude00"}"#, "😀", true),
            (r#"{"say":"a \"b\" c"}"#, r#"a "b""#, true),
            (r#"{"id":42}"#, r#""id":42"#, true),
            (r#""ΟΔΟΣ""#, "οδος", true),
            (r#"{"city":"M\u00fcnchen"}"#, "munchen", false),
            (r#""unterminated\"#, "x", false),
        ] {
            assert_eq!(contains(payload.as_bytes(), &lowercase(text)), expected, "{payload}");
        }
    }
}
