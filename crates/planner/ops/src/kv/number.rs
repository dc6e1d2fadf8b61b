//! Numbers as JSON writes them, added exactly.

use std::str::FromStr;

use bigdecimal::BigDecimal;

/// Digits of a number, and its exponent, at most.
const DIGITS_MAX: usize = 1000;
/// Characters of a sum: as many digits before the point and behind it, and some for as many additions as there will be.
const SUM_DIGITS_MAX: usize = 2 * DIGITS_MAX + 64;

/// A decimal number.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Number(BigDecimal);

impl Number {
    /// Reads a JSON number; nothing for another text, or one of more than 1000 digits or places.
    pub fn parse(text: &str) -> Option<Self> {
        Self::within(text, DIGITS_MAX)
    }

    /// Reads one that is stored: it may be a sum of many.
    pub fn stored(text: &str) -> Option<Self> {
        Self::within(text, SUM_DIGITS_MAX)
    }

    fn within(text: &str, digits_max: usize) -> Option<Self> {
        let is_number =
            text.bytes().next().is_some_and(|byte| byte == b'-' || byte.is_ascii_digit());
        if !is_number || text.len() > digits_max {
            return None;
        }
        let (_, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let exponent: i64 = exponent.strip_prefix('+').unwrap_or(exponent).parse().ok()?;
        if exponent.unsigned_abs() > DIGITS_MAX as u64 {
            return None;
        }
        BigDecimal::from_str(text).ok().map(Self)
    }

    /// The sum.
    #[must_use]
    pub fn plus(&self, other: &Self) -> Self {
        Self(&self.0 + &other.0)
    }

    /// The shortest digits without an exponent.
    pub fn text(&self) -> String {
        self.0.normalized().to_plain_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sum(texts: &[&str]) -> String {
        let numbers = texts.iter().map(|text| Number::parse(text).unwrap());
        numbers.fold(Number::default(), |sum, number| sum.plus(&number)).text()
    }

    #[test]
    fn sums_are_exact_and_short() {
        for (parts, whole) in [
            (&["0.1", "0.2"][..], "0.3"),
            (&["1", "1"], "2"),
            (&["2.50", "0.5"], "3"),
            (&["1e2"], "100"),
            (&["1E+2", "-1e2"], "0"),
            (&["-0"], "0"),
            (&["-0.0", "0"], "0"),
            (&["9007199254740993", "1"], "9007199254740994"),
            (&["99999999999999999999", "1"], "100000000000000000000"),
            (&["1e-3", "5"], "5.001"),
            (&["-5", "2.25"], "-2.75"),
        ] {
            assert_eq!(sum(parts), whole, "{parts:?}");
        }
    }

    #[test]
    fn what_is_no_number_or_too_long_is_none() {
        let long = "9".repeat(DIGITS_MAX + 1);
        for text in
            ["", "true", "\"1\"", "[1]", "1e1001", "1e-1001", "1e99999999999999999999", "-", &long]
        {
            assert_eq!(Number::parse(text), None, "{text}");
        }
        let widest = Number::parse("1e1000").unwrap().plus(&Number::parse("1e-1000").unwrap());
        assert_eq!(widest.text().len(), 2002);
        let sum = Number::stored(&widest.text()).unwrap().plus(&widest);
        assert!(sum.text().starts_with('2') && Number::stored(&sum.text()).is_some());
    }
}
