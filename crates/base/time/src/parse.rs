//! The one parser for times in requests.

use jiff::civil::{Date, Time, date};
use queen_record::ids::Micros;

use super::SECOND_US;

/// Bytes of the longest accepted text.
const TEXT_BYTES_MAX: usize = 256;
/// `HH:MM:SS.uuuuuu`.
const CLOCK_BYTES_MAX: usize = 15;

/// Zone abbreviations that `date` prints, with minutes east of UTC. `CST` and `IST` each name several large zones and are refused.
#[rustfmt::skip]
const ZONES: &[(&str, i64)] = &[
    ("", 0), ("Z", 0), ("UT", 0), ("WET", 0), ("WEST", 60), ("BST", 60), ("CET", 60), ("CEST", 120), ("EET", 120), ("EEST", 180),
    ("MSK", 180), ("WAT", 60), ("CAT", 120), ("SAST", 120), ("EAT", 180), ("IDT", 180), ("PKT", 300), ("WIB", 420), ("HKT", 480),
    ("JST", 540), ("KST", 540), ("AWST", 480), ("ACST", 570), ("ACDT", 630), ("AEST", 600), ("AEDT", 660), ("NZST", 720),
    ("NZDT", 780), ("NST", -210), ("NDT", -150), ("AST", -240), ("ADT", -180), ("EST", -300), ("EDT", -240), ("CDT", -300),
    ("MST", -420), ("MDT", -360), ("PST", -480), ("PDT", -420), ("AKST", -540), ("AKDT", -480), ("HST", -600),
];

/// Reads a time as RFC 3339, `date`, `psql`, Python or JavaScript write it, or as Unix time. `None` for anything else.
///
/// A time without a zone is UTC. The `+` of an offset may have become a space in a query string. Digits below the microsecond are cut.
///
/// ```
/// use queen_record::ids::Micros;
/// use queen_time::parse;
///
/// let time = Some(Micros(1_790_072_130_000_000));
/// assert_eq!(parse("2026-09-22T12:15:30+02:00"), time);
/// assert_eq!(parse("1790072130"), time);
/// assert_eq!(parse("20260922"), None);
/// ```
#[must_use]
pub fn parse(text: &str) -> Option<Micros> {
    let text = Some(text.trim()).filter(|text| text.len() <= TEXT_BYTES_MAX)?;
    if let Some(time) = unix(text) {
        return Some(time);
    }
    let (day, time, offset_s) = numeric(text).or_else(|| with_month_name(text))?;
    let local = day.to_datetime(time).duration_since(date(1970, 1, 1).to_datetime(Time::MIN));
    Some(Micros(i64::try_from(local.as_micros()).ok()? - offset_s * SECOND_US))
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// The number of digits tells the unit. Other lengths are refused, so that `20260131` is not taken for a day in 1970.
fn unix(text: &str) -> Option<Micros> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let digits = match whole.len() {
        _ if !is_digits(whole) || !is_digits(fraction) => return None,
        9 => 15,
        10 | 13 | 16 | 19 => 16,
        _ => return (text == "0").then_some(Micros(0)),
    };
    format!("{whole}{fraction}000000").get(..digits)?.parse().ok().map(Micros)
}

/// `2026-01-31`, then optionally `T` or a space and a time of day, then optionally a zone.
fn numeric(text: &str) -> Option<(Date, Time, i64)> {
    let (day, rest) = text.split_at_checked(10)?;
    let day = day.parse().ok()?;
    let is_clock = |rest: &&str| rest.starts_with(|letter: char| letter.is_ascii_digit());
    let Some(rest) = rest.strip_prefix(['T', 't', ' ']).filter(is_clock) else {
        return Some((day, Time::MIN, offset(rest).filter(|_| !is_clock(&rest.trim()))?));
    };
    let zone = rest.trim_start_matches(|letter| matches!(letter, '0'..='9' | ':' | '.' | ','));
    Some((day, clock(rest.strip_suffix(zone)?)?, offset(zone)?))
}

/// `Sat Jan 31 10:00:00 UTC 2026`, `Sat, 31 Jan 2026 10:00:00 +0100`, `Sat Jan 31 2026 10:00:00 GMT+0100 (name)` and the like.
fn with_month_name(text: &str) -> Option<(Date, Time, i64)> {
    // The name in parentheses repeats the offset before it.
    let named =
        text.split_once(" (").filter(|(time, name)| time.contains("GMT") && name.ends_with(')'));
    let text = named.map_or(text, |(time, _)| time);
    let mut day: Vec<&str> = text.split([' ', ',']).filter(|word| !word.is_empty()).collect();
    let mut rest =
        day.split_off(day.iter().position(|word| word.contains(':')).unwrap_or(day.len()));
    let is_year = |word: &&str| word.len() == 4 && is_digits(word);
    if !day.last().is_some_and(is_year) {
        day.push(rest.pop().filter(is_year)?);
    }
    let (time, zone) = match &*rest {
        [] => (Time::MIN, &[][..]),
        [time, half @ ("AM" | "PM" | "am" | "pm"), zone @ ..] => {
            (Time::strptime("%I:%M:%S %p", format!("{time} {half}")).ok()?, zone)
        }
        [time, zone @ ..] => (clock(time)?, zone),
    };
    let day = day.join(" ");
    let formats = ["%a %b %d %Y", "%a %d %b %Y", "%b %d %Y", "%d %b %Y", "%A %d %B %Y"];
    Some((
        formats.iter().find_map(|format| Date::strptime(format, &day).ok())?,
        time,
        offset(&zone.join(" "))?,
    ))
}

fn clock(text: &str) -> Option<Time> {
    let (kept, cut) = text.split_at_checked(text.len().min(CLOCK_BYTES_MAX))?;
    let is_plain = kept.bytes().all(|byte| b"0123456789:.,".contains(&byte))
        && (cut.is_empty() || is_digits(cut));
    kept.parse().ok().filter(|_| is_plain)
}

/// Seconds east of UTC.
fn offset(zone: &str) -> Option<i64> {
    let zone = zone.trim().to_ascii_uppercase();
    let zone = zone.strip_prefix("GMT").or(zone.strip_prefix("UTC")).unwrap_or(&zone);
    if let Some((_, minutes)) = ZONES.iter().find(|(name, _)| *name == zone) {
        return Some(minutes * 60);
    }
    let sign = if zone.starts_with('-') { -1 } else { 1 };
    let amount = zone.strip_prefix(['+', '-', ' ']).unwrap_or(zone);
    let amount = match amount.split_at_checked(2) {
        Some((hours, minutes)) if is_digits(minutes) => clock(&format!("{hours}:{minutes}"))?,
        _ => clock(amount)?,
    };
    Some(sign * amount.duration_since(Time::MIN).as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_common_tools_print_is_read_also_from_a_query_string() {
        for text in [
            "Wed Jan  1 13:00:00 UTC 2020",
            "Wed Jan  1 14:00:00 CET 2020",
            "Wed Jan  1 16:00:00 +03 2020",
            "Wed Jan  1 01:00:00 PM UTC 2020",
            "Wed 01 Jan 2020 08:00:00 AM EST",
            "Wed  1 Jan 13:00:00 GMT 2020",
            "Wed, 01 Jan 2020 14:00:00 +0100",
            "2020-01-01T14+01:00",
            "2020-01-01T14:00:00,000000000+01:00",
            "2020-01-01T14:00:00+0100\n",
            "2020-01-01 14:00:00+01",
            "2020-01-01 18:30:00.000+05:30",
            "2020-01-01 08:00:00-05",
            "2020-01-01 13:00:00",
            "2020-01-01 13:00:00 UTC",
            "Wed Jan  1 13:00:00 2020",
            "Wed Jan 01 2020 14:00:00 GMT+0100 (Central European Standard Time)",
            "Wed, 01 Jan 2020 13:00:00 GMT",
            "1577883600",
            "1577883600.0000001",
            "1577883600000",
            "1577883600000000000",
        ] {
            for text in [text, &text.replace('+', " ")] {
                assert_eq!(parse(text), Some(Micros(1_577_883_600_000_000)), "{text}");
            }
        }
        assert_eq!(parse("1577883600.25"), Some(Micros(1_577_883_600_250_000)));
        assert_eq!(parse("Thu Jan 01 1970"), Some(Micros(0)));
    }

    #[test]
    fn an_ambiguous_time_is_refused() {
        for text in [
            "01/02/2020",
            "20200101",
            "202001011300",
            "2020-01-0113",
            "Wed Jan  1 13:00:00 CST 2020",
            "Mon Jan  1 13:00:00 2020",
            "Jan 1 13:00:00",
            "1 Jan 20",
            "Jan 1 2020 13:00+01",
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
