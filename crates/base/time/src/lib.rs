//! Times as the API writes and reads them: UTC, to the microsecond.
//!
//! Read: see [`parse()`].
//! Written: `YYYY-MM-DDTHH:MM:SSZ` (iso0), `….mmmZ` (iso3) and `….uuuuuuZ` (iso6).
//! Durations for people: see [`span`].
//! Cron expressions and time zones: see [`Schedule`].
#![forbid(unsafe_code)]

mod parse;
mod schedule;

use jiff::SignedDuration;
use jiff::civil::date;
use queen_record::ids::Micros;

pub use parse::parse;
pub use schedule::{
    OCCURRENCE_SUFFIX_BYTES, Schedule, ScheduleError, occurrence_id, occurrence_time,
};

const SECOND_US: i64 = 1_000_000;
/// 0000-01-01T00:00:00Z; an earlier time has no four-digit year and is shown as this one.
const MICROS_MIN: i64 = -62_167_219_200_000_000;
/// 9999-12-31T23:59:59.999999Z; a later time is shown as this one.
const MICROS_MAX: i64 = 253_402_300_799_999_999;

/// Appends the time with whole seconds; finer digits are cut.
pub fn iso0(out: &mut Vec<u8>, time: Micros) {
    seconds(out, time);
    out.push(b'Z');
}

/// Appends the time with milliseconds; finer digits are cut.
///
/// ```
/// let mut out = b"at ".to_vec();
/// queen_time::iso3(&mut out, queen_record::ids::Micros(1_790_072_130_123_999));
/// assert_eq!(out, b"at 2026-09-22T10:15:30.123Z");
/// ```
pub fn iso3(out: &mut Vec<u8>, time: Micros) {
    let micros = seconds(out, time);
    out.push(b'.');
    digits(out, micros / 1000, 3);
    out.push(b'Z');
}

/// Appends the time with microseconds.
pub fn iso6(out: &mut Vec<u8>, time: Micros) {
    let micros = seconds(out, time);
    out.push(b'.');
    digits(out, micros, 6);
    out.push(b'Z');
}

/// Appends the time with the microsecond's digits that are not 0 at the end, and the offset `+00:00`.
pub fn iso_offset(out: &mut Vec<u8>, time: Micros) {
    let micros = seconds(out, time);
    if micros != 0 {
        out.push(b'.');
        digits(out, micros, 6);
        while out.last() == Some(&b'0') {
            out.pop();
        }
    }
    out.extend_from_slice(b"+00:00");
}

/// Formats seconds with their two largest units: `45s`, `3m 20s`, `2days 5h`.
pub fn span(seconds: u64) -> String {
    let text = humantime::format_duration(std::time::Duration::from_secs(seconds)).to_string();
    text.split(' ').take(2).collect::<Vec<_>>().join(" ")
}

/// Appends everything before the fraction; returns the microseconds within the second.
fn seconds(out: &mut Vec<u8>, time: Micros) -> i64 {
    let micros = time.0.clamp(MICROS_MIN, MICROS_MAX);
    // Not through `Timestamp`, whose range ends a day before the year 9999 does.
    let at = date(1970, 1, 1).at(0, 0, 0, 0).saturating_add(SignedDuration::from_micros(micros));
    digits(out, at.year().into(), 4);
    out.push(b'-');
    digits(out, at.month().into(), 2);
    out.push(b'-');
    digits(out, at.day().into(), 2);
    out.push(b'T');
    digits(out, at.hour().into(), 2);
    out.push(b':');
    digits(out, at.minute().into(), 2);
    out.push(b':');
    digits(out, at.second().into(), 2);
    micros.rem_euclid(SECOND_US)
}

/// Of one number.
const DIGITS_MAX: usize = 6;

/// Appends `value`, not negative, as exactly `width` digits.
fn digits(out: &mut Vec<u8>, value: i64, width: usize) {
    let (mut text, mut left) = ([b'0'; DIGITS_MAX], value);
    let used = text.get_mut(..width.min(DIGITS_MAX)).unwrap_or_default();
    for slot in used.iter_mut().rev() {
        *slot += u8::try_from(left % 10).unwrap_or(0);
        left /= 10;
    }
    out.extend_from_slice(used);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_form_cuts_zeros() {
        let text = |micros| {
            let mut out = Vec::new();
            iso_offset(&mut out, Micros(micros));
            String::from_utf8(out).unwrap()
        };
        assert_eq!(text(1_790_072_130_123_400), "2026-09-22T10:15:30.1234+00:00");
        assert_eq!(text(1_790_072_130_000_001), "2026-09-22T10:15:30.000001+00:00");
        assert_eq!(text(1_790_072_130_000_000), "2026-09-22T10:15:30+00:00");
    }

    fn text(render: fn(&mut Vec<u8>, Micros), micros: i64) -> String {
        let mut out = Vec::new();
        render(&mut out, Micros(micros));
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn a_span_has_at_most_two_units() {
        assert_eq!([0, 200, 3600, 190_861].map(span), ["0s", "3m 20s", "1h", "2days 5h"]);
    }

    #[test]
    fn known_instants() {
        assert_eq!(text(iso6, 0), "1970-01-01T00:00:00.000000Z");
        assert_eq!(text(iso0, 1_790_932_443_512_887), "2026-10-02T09:14:03Z");
        assert_eq!(text(iso3, 1_790_932_443_512_887), "2026-10-02T09:14:03.512Z");
        assert_eq!(text(iso6, 1_790_932_443_512_887), "2026-10-02T09:14:03.512887Z");
        assert_eq!(text(iso6, 951_782_400_000_000), "2000-02-29T00:00:00.000000Z");
        assert_eq!(text(iso6, -1), "1969-12-31T23:59:59.999999Z");
        assert_eq!(text(iso6, i64::MAX), "9999-12-31T23:59:59.999999Z");
        assert_eq!(text(iso6, i64::MIN), "0000-01-01T00:00:00.000000Z");
    }

    #[test]
    fn every_input_form() {
        let day = 1_790_899_200_000_000;
        let cases = [
            ("2026-10-02", 0),
            ("2026-10-02Z", 0),
            ("2026-10-02T09:14", 33_240_000_000),
            ("2026-10-02T09:14:03", 33_243_000_000),
            ("2026-10-02T09:14:03Z", 33_243_000_000),
            ("2026-10-02T09:14:03.5", 33_243_500_000),
            ("2026-10-02T09:14:03.512887Z", 33_243_512_887),
            ("2026-10-02T09:14:03.5128879Z", 33_243_512_887),
            ("2026-10-02T09:14:03+02:00", 33_243_000_000 - 7_200_000_000),
            ("2026-10-02T09:14-01:30", 33_240_000_000 + 5_400_000_000),
        ];
        for (input, expected) in cases {
            assert_eq!(parse(input), Some(Micros(day + expected)), "{input}");
        }
        for input in [
            "",
            "now",
            "2026",
            "2026-13-01",
            "2026-00-01",
            "2026-02-29",
            "2026-04-31",
            "2026-10-02T",
            "2026-10-02T9:14",
            "2026-10-02T24:00",
            "2026-10-02T09:60",
            "2026-10-02T09:14:61",
            "2026-10-02T09:14:03.",
            "2026-10-02T09:14:03+24:00",
            "2026-10-02T09:14:03Zx",
            "１２３４-10-02",
        ] {
            assert_eq!(parse(input), None, "{input}");
        }
    }

    proptest::proptest! {
        #[test]
        fn a_written_time_reads_back(micros in MICROS_MIN..=MICROS_MAX) {
            proptest::prop_assert_eq!(parse(&text(iso6, micros)), Some(Micros(micros)));
        }

        #[test]
        fn any_text_is_read_without_a_panic(text in "\\PC{0,40}") {
            proptest::prop_assert!(parse(&text).is_none() || text.contains(char::is_numeric));
        }
    }
}
