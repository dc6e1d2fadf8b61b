//! What a JSON answer takes up: counted where it is decided what the answer holds, and reserved before it is rendered.

use queen_record::headers::{HeaderBlock, is_reserved};
use queen_record::job::JobHeaders;

/// Bytes of a delivered message in a JSON answer at most, its payload, its texts and the names around it aside.
pub const MESSAGE_JSON_MAX: u64 = 384;

/// Bytes of a text inside a JSON string: control characters take six, quotes and backslashes two.
#[must_use]
pub fn escaped_len(text: impl AsRef<[u8]>) -> u64 {
    // One more, or five more; without a branch, in sums of a byte that cannot overflow: several bytes are one instruction.
    let more = |byte: u8| {
        let is_short = u8::from(matches!(byte, b'"' | b'\\' | b'\n' | b'\r' | b'\t'));
        let is_long = u8::from(byte < 0x20) & !is_short;
        is_short | is_long | is_long << 2
    };
    let of_chunk =
        |chunk: &[u8]| chunk.iter().fold(0_u8, |sum, byte| sum.wrapping_add(more(*byte)));
    let text = text.as_ref();
    text.len() as u64 + text.chunks(32).map(|chunk| u64::from(of_chunk(chunk))).sum::<u64>()
}

/// Bytes of a message's `headers` field at most.
#[must_use]
#[inline]
pub fn headers_json_len(headers: HeaderBlock<'_>) -> u64 {
    if headers.is_empty() {
        return 0;
    }
    16 + headers
        .iter()
        .map(|(name, value)| 6 + name.len() as u64 + value_len(name, value))
        .sum::<u64>()
}

/// The broker's own headers are shown as fields, which are longer.
fn value_len(name: &str, value: &str) -> u64 {
    if JobHeaders::is_error_header(name) {
        // It may have yet to be decrypted.
        6 * value.len() as u64
    } else if is_reserved(name) {
        96 + escaped_len(value)
    } else {
        escaped_len(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_are_counted() {
        assert_eq!(escaped_len("plain é"), 8);
        assert_eq!(escaped_len("\"\\\n\r\t"), 10);
        assert_eq!(escaped_len("\u{0}\u{1f}\u{7f}"), 13);
        assert_eq!(escaped_len("\u{1}".repeat(1000)), 6000);
    }
}
