//! Finds partition names or customer keys that were probably meant to be the same, such as `42`,
//! `"42 "` and `42.0`.
//!
//! They are sent as they are, so each spelling is a partition or a customer of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use unicode_normalization::UnicodeNormalization;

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

#[derive(Debug)]
pub struct Spellings {
    /// What a value is, such as `partition`.
    noun: &'static str,
    /// By the hash of the normalized value.
    seen: BTreeMap<u64, First>,
    /// The hashes of the spellings that had a warning.
    warned: BTreeSet<u64>,
}

impl Spellings {
    /// The warnings call each value a `noun`.
    pub fn of(noun: &'static str) -> Self {
        Self { noun, seen: BTreeMap::new(), warned: BTreeSet::new() }
    }

    /// Returns a warning for the first use of a suspicious spelling.
    pub fn check(&mut self, value: &str, line: u64) -> Option<String> {
        if self.warned.len() > WARNINGS_MAX {
            return None;
        }
        let noun = self.noun;
        let (exact, key) = (hash(value), hash(&normalize(value)));
        let problem = match self.seen.get(&key) {
            Some(first) if first.hash == exact => return None,
            Some(first) => format!(
                "and {noun} {:?} on line {} differ only in white space, case, Unicode form or \
                 number format, but are separate {noun}s",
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
                format!("warning: line {line}: {noun} {:?} {problem}", shown(value))
            }
            _ => format!("warning: line {line}: further warnings about {noun}s are not shown"),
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

/// The text in lower case, and in one Unicode form: `é` can also be an `e` with a combining accent.
pub(crate) fn folded(text: &str) -> String {
    if text.is_ascii() {
        return text.to_ascii_lowercase();
    }
    text.nfkc().collect::<String>().to_lowercase()
}

/// Folded, with single spaces. A whole number loses its plus sign, its leading zeros and a fraction of zeros.
fn normalize(value: &str) -> String {
    let words: Vec<&str> = value.split(is_blank).filter(|word| !word.is_empty()).collect();
    let text = folded(&words.join(" "));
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
    fn two_unicode_forms_of_a_value_get_a_warning() {
        for (first, second) in [
            ("Caf\u{e9}", "Cafe\u{301}"),
            ("CAFE\u{301}", "caf\u{e9}"),
            ("\u{d55c}", "\u{1112}\u{1161}\u{11ab}"),
            ("42", "\u{ff14}\u{ff12}"),
        ] {
            let mut spellings = Spellings::of("customer key");
            assert_eq!(spellings.check(first, 1), None);
            let warning = spellings.check(second, 2).unwrap();
            assert!(warning.ends_with("but are separate customer keys"), "{warning}");
        }
        let mut spellings = Spellings::of("customer key");
        assert_eq!(["Cafe", "Caf\u{e9}"].map(|it| spellings.check(it, 1)), [None, None]);
    }

    #[test]
    fn memory_and_warnings_are_bounded() {
        let mut spellings = Spellings::of("partition");
        for number in 0..VALUES_MAX + 10 {
            assert_eq!(spellings.check(&number.to_string(), 1), None);
        }
        assert_eq!(spellings.seen.len(), VALUES_MAX);
        let warnings = (0..100).filter_map(|number| spellings.check(&format!("x{number} "), 2));
        assert_eq!(warnings.count(), WARNINGS_MAX + 1);
    }
}
