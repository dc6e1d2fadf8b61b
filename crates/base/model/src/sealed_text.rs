//! The form of an encrypted error text. It needs cluster version 14.
//!
//! The planner shortens error texts and joins them with its own words, and it has no key. So a text
//! is encrypted in pieces that can be dropped: each is [`START`], base64 and [`END`]. Both marks
//! are Unicode noncharacters, and are replaced in every text that a client sends.

/// Begins a piece.
pub const START: char = '\u{fdd0}';
/// Ends a piece.
pub const END: char = '\u{fdd1}';
/// The most plain text in a piece, in bytes.
pub const PIECE_BYTES: usize = 256;

/// Whether a stored text has an encrypted piece.
pub fn is_sealed(text: &str) -> bool {
    text.contains(START)
}
