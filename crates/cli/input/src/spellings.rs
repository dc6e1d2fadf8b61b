//! Finds partition values that were probably meant to be the same, such as `42`, `"42 "` and `42.0`.
//!
//! They are pushed as they are, but each spelling is its own partition, and there is no order between partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

/// Distinct values that are remembered, at most about 300 bytes each. Later ones are compared only with these.
const VALUES_MAX: usize = 100_000;
const SHOWN_CHARS_MAX: usize = 48;
const WARNINGS_MAX: usize = 10;

/// The first spelling of a value.
#[derive(Debug)]
struct First {
    hash: u64,
    line: u64,
    shown: Box<str>,
}

#[derive(Debug, Default)]
pub struct Spellings {
    /// By the hash of the normalized value.
    seen: BTreeMap<u64, First>,
    /// The hashes of the spellings that had a warning.
    warned: BTreeSet<u64>,
}

impl Spellings {
    /// Returns a warning for the first use of a suspicious spelling.
    pub fn check(&mut self, value: &str, line: u64) -> Option<String> {
        if self.warned.len() > WARNINGS_MAX {
            return None;
        }
        let (exact, key) = (hash(value), hash(&normalize(value)));
        let problem = match self.seen.get(&key) {
            Some(first) if first.hash == exact => return None,
            Some(first) => format!(
                "and partition {:?} on line {} differ only in white space, case or number format, but are separate partitions",
                first.shown, first.line
            ),
            None => {
                if self.seen.len() < VALUES_MAX {
                    self.seen.insert(key, First { hash: exact, line, shown: shown(value) });
                }
                // The other spelling can be in the queue from an earlier push.
                if value.trim_matches(is_blank) == value {
                    return None;
                }
                "has white space or an invisible character around it, which is part of the name"
                    .to_owned()
            }
        };
        self.warned.insert(exact).then(|| match self.warned.len() {
            ..=WARNINGS_MAX => {
                format!("warning: line {line}: partition {:?} {problem}", shown(value))
            }
            _ => format!(
                "warning: line {line}: further warnings about partition names are not shown"
            ),
        })
    }
}

fn hash(text: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    text.hash(&mut hasher);
    hasher.finish()
}

fn shown(value: &str) -> Box<str> {
    match value.char_indices().nth(SHOWN_CHARS_MAX).and_then(|(end, _)| value.get(..end)) {
        Some(start) => format!("{start}...").into(),
        None => value.into(),
    }
}

/// White space, the soft hyphen, zero-width characters, direction marks and the byte-order mark.
fn is_blank(letter: char) -> bool {
    letter.is_whitespace()
        || matches!(letter, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}' | '\u{feff}')
}

/// Lower case with single spaces. A whole number loses its plus sign, its leading zeros and a fraction of zeros.
fn normalize(value: &str) -> String {
    let words: Vec<&str> = value.split(is_blank).filter(|word| !word.is_empty()).collect();
    let text = words.join(" ").to_lowercase();
    let (whole, fraction) = text.split_once(['.', ',']).unwrap_or((&text, ""));
    // A spreadsheet marks a number as text with an apostrophe.
    let digits = whole.trim_start_matches(['+', '\'']);
    let is_whole_number = !digits.is_empty()
        && digits.bytes().all(|byte| byte.is_ascii_digit())
        && fraction.bytes().all(|byte| byte == b'0');
    if is_whole_number { format!("0{}", digits.trim_start_matches('0')) } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_and_warnings_are_bounded() {
        let mut spellings = Spellings::default();
        for number in 0..VALUES_MAX + 10 {
            assert_eq!(spellings.check(&number.to_string(), 1), None);
        }
        assert_eq!(spellings.seen.len(), VALUES_MAX);
        let warnings = (0..100).filter_map(|number| spellings.check(&format!("x{number} "), 2));
        assert_eq!(warnings.count(), WARNINGS_MAX + 1);
    }
}
