//! Cron schedules in a time zone, evaluated by croner with the time zone database that is built into the program.
//!
//! Left alone, croner searches until the year 5000, and second by second through a daylight-saving gap. A search here runs on the
//! core thread, so [`Schedule::new`] refuses dates that do not exist, and [`Candidate`] ends a search early.

use std::cmp::Ordering;
use std::fmt;

use croner::parser::{CronParser, FixedTimeRule, Seconds, Year};
use croner::time::days_in_month;
use croner::{CivilDateTime, Cron, CronDateTime, CronError, JobType, Resolution, Weekday};
use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{Timestamp, ZonedDateTime};
use queen_record::ids::Micros;

use super::SECOND_US;

const CRON_BYTES_MAX: usize = 256;
const ZONE_BYTES_MAX: usize = 64;
/// The longest wait for a date that exists: 29 February on a given weekday, across a century.
const SEARCH_YEARS: i32 = 40;
/// The fields from last to first, each with the number of its values and their range.
const FIELDS: [(&str, u32, &str); 6] = [
    ("day of week", 7, "0 to 7 or SUN to SAT, with #1 to #5 for one week of the month"),
    ("month", 12, "1 to 12 or JAN to DEC"),
    ("day of month", 31, "1 to 31 or L"),
    ("hour", 24, "0 to 23"),
    ("minute", 60, "0 to 59"),
    ("second", 60, "0 to 59"),
];

/// The bytes that [`occurrence_id`] appends.
pub const OCCURRENCE_SUFFIX_BYTES: usize = 21;

/// The transactionId of one occurrence, such as `report@2027-01-04T08:00:00Z`.
pub fn occurrence_id(prefix: &str, time: Micros) -> String {
    let mut text = Vec::new();
    super::iso0(&mut text, time);
    format!("{prefix}@{}", String::from_utf8_lossy(&text))
}

/// The time in a transactionId that [`occurrence_id`] made.
pub fn occurrence_time(id: &str) -> Option<Micros> {
    super::parse(id.rsplit_once('@')?.1)
}

/// A cron expression in a time zone.
///
/// ```
/// use queen_time::{Schedule, parse};
///
/// let schedule = Schedule::new("0 9 * * MON", "Europe/Rome").unwrap();
/// let friday = parse("2027-01-01T00:00:00Z").unwrap();
/// assert_eq!(schedule.next_after(friday).ok(), parse("2027-01-04T08:00:00Z"));
/// ```
#[derive(Clone, Debug)]
pub struct Schedule {
    cron: Cron,
    text: String,
    zone: TimeZone,
}

/// Why a schedule is invalid. The message names the field, `cron` or `timezone`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScheduleError {
    /// The expression is invalid or has no occurrence.
    Cron(String),
    /// The time zone is unknown.
    Timezone(String),
}

impl fmt::Display for ScheduleError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Cron(text) | Self::Timezone(text)) = self;
        out.write_str(text)
    }
}

impl std::error::Error for ScheduleError {}

impl Schedule {
    /// Parses five fields, six with seconds first, or a name such as `@daily`, and an IANA time zone name.
    ///
    /// # Errors
    /// Either is invalid, or no date matches the expression.
    pub fn new(cron: &str, timezone: &str) -> Result<Self, ScheduleError> {
        if cron.len() > CRON_BYTES_MAX {
            let text = format!("cron is {} bytes long: the limit is {CRON_BYTES_MAX}", cron.len());
            return Err(ScheduleError::Cron(text));
        }
        let text = cron.split_whitespace().collect::<Vec<_>>().join(" ");
        let parsed = parse(&text)
            .map_err(|reason| ScheduleError::Cron(format!("invalid cron {cron:?}: {reason}")))?;
        let schedule = Self { cron: parsed, text, zone: zone(timezone)? };
        if schedule.has_date() { Ok(schedule) } else { Err(schedule.never()) }
    }

    /// The expression, with single spaces between its fields.
    pub fn cron(&self) -> &str {
        &self.text
    }

    /// The name of the time zone, as the database spells it.
    pub fn timezone(&self) -> &str {
        self.zone.iana_name().unwrap_or("UTC")
    }

    /// Whether both have the same fields and time zone, however they are written.
    pub fn is_same(&self, other: &Self) -> bool {
        self.cron == other.cron && self.timezone() == other.timezone()
    }

    /// Refuses an expression on whose days cron programs disagree.
    ///
    /// If a day field begins with `*/` and the other is restricted too, cronie needs both to match,
    /// and croner either. [`Schedule::new`] accepts such an expression, because timers with one are
    /// stored. It may therefore also replace `stored`, if that is written in the same way.
    ///
    /// # Errors
    /// The expression is ambiguous. The message has a spelling for each meaning.
    pub fn check_days(&self, stored: Option<&Self>) -> Result<(), ScheduleError> {
        let is_stored = |it: &Self| it.cron == self.cron && it.day_spellings().is_some();
        let Some([either, both]) = self.day_spellings().filter(|_| !stored.is_some_and(is_stored))
        else {
            return Ok(());
        };
        // The two fields may have no day in common.
        let alternative = match Self::new(&both, self.timezone()) {
            Ok(_) => format!(", or {both:?} for the days that match both"),
            Err(_) => String::new(),
        };
        Err(ScheduleError::Cron(format!(
            "cron {:?} is ambiguous: write {either:?} for the days that match either the day of \
             month or the day of week{alternative}",
            self.text
        )))
    }

    /// If the day fields are ambiguous, the expression for the days that match either, and that for
    /// the days that match both.
    fn day_spellings(&self) -> Option<[String; 2]> {
        let fields: Vec<_> = self.text.rsplitn(4, ' ').collect();
        let &[weekday, month, day, time] = &fields[..] else { return None };
        let is_unrestricted = |field: &str| matches!(field.split(',').next(), Some("*" | "?"));
        let has_step = day.starts_with("*/") || weekday.starts_with("*/");
        if !has_step || is_unrestricted(day) || is_unrestricted(weekday) || weekday.starts_with('+')
        {
            return None;
        }
        let (days, weekdays) = (day.replace("*/", "1-31/"), weekday.replace("*/", "0-7/"));
        Some([
            format!("{time} {days} {month} {weekdays}"),
            format!("{time} {day} {month} +{weekday}"),
        ])
    }

    /// The last occurrence that is later than `after`, and not later than `until`.
    pub fn last_between(&self, after: Micros, until: Micros) -> Option<Micros> {
        let next = |time: Micros| self.search(time).filter(|next| *next <= until);
        let (mut last, mut end) = (next(after)?, until);
        // A binary search, because an outage can cover very many. None lies after `end`.
        while end.0 - last.0 >= SECOND_US {
            let middle = Micros(last.0.midpoint(end.0));
            match next(middle) {
                Some(later) => last = later,
                None => end = middle,
            }
        }
        Some(last)
    }

    /// The first occurrence later than `time`. It is a whole second.
    ///
    /// # Errors
    /// There is none in the next 40 years.
    pub fn next_after(&self, time: Micros) -> Result<Micros, ScheduleError> {
        self.search(time).ok_or_else(|| self.never())
    }

    fn search(&self, time: Micros) -> Option<Micros> {
        let start = Timestamp::from_second(time.0.div_euclid(SECOND_US) + 1).ok()?;
        let time = start.to_zoned_datetime(self.zone.clone());
        let mut from = Candidate {
            last_year: i32::from(time.year()) + SEARCH_YEARS,
            skips_gaps: self.cron.determine_job_type() == JobType::IntervalWildcard,
            in_gap: None,
            time,
        };
        loop {
            from = self.cron.find_next_occurrence(&from, true).ok()?;
            if from.in_gap.take().is_none() {
                return Some(Micros(from.time.timestamp().as_microsecond()));
            }
        }
    }

    /// Whether the day, month and weekday fields agree on any date, in a leap year or another.
    fn has_date(&self) -> bool {
        let pattern = &self.cron.pattern;
        let months = (1..=12).map(|month| (2001, month)).chain([(2000, 2)]);
        months.filter(|(_, month)| pattern.month_match(*month) == Ok(true)).any(|(year, month)| {
            (1..=days_in_month(year, month)).any(|day| {
                let mut weekdays = (0..7).map(Weekday::from_days_from_sunday);
                weekdays.any(|weekday| pattern.day_match(year, month, day, weekday) == Ok(true))
            })
        })
    }

    fn never(&self) -> ScheduleError {
        ScheduleError::Cron(format!(
            "cron {:?} never fires in {}: use a date and time that exist",
            self.text,
            self.timezone()
        ))
    }
}

fn parse(text: &str) -> Result<Cron, String> {
    let fields = || text.rsplit(' ');
    if !text.starts_with('@') && !(5..=6).contains(&fields().count()) {
        let advice = "use 5 fields (minute, hour, day of month, month, day of week), or 6 with seconds first";
        return Err(advice.to_owned());
    }
    // croner reads `*/90` as `0`, which would fire every 60 minutes.
    for (field, (name, values, _)) in fields().zip(FIELDS) {
        let mut steps = field.split(',').filter_map(|part| part.split_once('/')?.1.parse().ok());
        if let Some(step) = steps.find(|step: &u32| *step > values) {
            return Err(format!("the step {step} is too large: the {name} has {values} values"));
        }
    }
    let parser = CronParser::builder()
        .seconds(Seconds::Optional)
        .year(Year::Disallowed)
        // Accepts `0/15`, as Quartz, Spring and Kubernetes do.
        .sloppy_ranges(true)
        .fixed_time_rule(FixedTimeRule::NoWildcard);
    let parser = parser.build();
    parser.parse(text).map_err(|error| {
        if text.starts_with('@') {
            return "use @hourly, @daily, @weekly, @monthly or @yearly".to_owned();
        }
        // croner does not say which field is wrong, so each is tried alone.
        let is_invalid = |at: usize, field: &str| {
            let alone: Vec<_> = (0..6).rev().map(|it| if it == at { field } else { "*" }).collect();
            parser.parse(&alone.join(" ")).is_err()
        };
        match fields().zip(FIELDS).enumerate().find(|(at, (field, _))| is_invalid(*at, field)) {
            Some((_, (field, (name, _, range)))) => {
                format!(
                    "the {name} is {field:?}: use {range}, and write a range in ascending order"
                )
            }
            None => error.to_string(),
        }
    })
}

fn zone(name: &str) -> Result<TimeZone, ScheduleError> {
    let found = TimeZoneDatabase::bundled().get(name).ok().filter(|zone| !zone.is_unknown());
    found.ok_or_else(|| {
        let name = name.get(..name.floor_char_boundary(ZONE_BYTES_MAX)).unwrap_or_default();
        ScheduleError::Timezone(format!(
            "unknown timezone {name:?}: use an IANA name such as Europe/Rome or UTC"
        ))
    })
}

/// A time that croner considers.
#[derive(Clone)]
struct Candidate {
    time: ZonedDateTime,
    /// A local time that does not exist. `time` is then the end of its gap, where the search must start again.
    in_gap: Option<CivilDateTime>,
    /// Whether occurrences in a gap are dropped. Otherwise croner moves them to its end.
    skips_gaps: bool,
    /// The search fails after this year.
    last_year: i32,
}

impl Candidate {
    fn at(&self, time: ZonedDateTime) -> Self {
        Self { time, in_gap: None, skips_gaps: self.skips_gaps, last_year: self.last_year }
    }

    fn end_of_gap(&self, local: CivilDateTime) -> Option<ZonedDateTime> {
        let Ok(Resolution::Single(local)) = self.time.datetime().resolve_civil(local) else {
            return None;
        };
        let zone = self.time.time_zone();
        let before = zone.to_ambiguous_zoned_datetime(local).earlier().ok()?;
        let end = zone.following(before.timestamp()).next()?.timestamp();
        (end > self.time.timestamp()).then(|| end.to_zoned_datetime(zone.clone()))
    }
}

impl CronDateTime for Candidate {
    fn to_civil(&self) -> CivilDateTime {
        self.in_gap.unwrap_or_else(|| self.time.to_civil())
    }

    fn civil_weekday(&self) -> Weekday {
        self.time.civil_weekday()
    }

    fn resolve_civil(&self, local: CivilDateTime) -> Result<Resolution<Self>, CronError> {
        if local.year() > self.last_year {
            return Err(CronError::TimeSearchLimitExceeded);
        }
        Ok(match self.time.resolve_civil(local)? {
            Resolution::Single(time) => Resolution::Single(self.at(time)),
            Resolution::Ambiguous(first, second) => {
                Resolution::Ambiguous(self.at(first), self.at(second))
            }
            Resolution::Gap if self.skips_gaps => {
                let end = self.end_of_gap(local).ok_or(CronError::InvalidTime)?;
                Resolution::Single(Self { in_gap: Some(local), ..self.at(end) })
            }
            Resolution::Gap => Resolution::Gap,
        })
    }

    fn checked_add_seconds(&self, seconds: i64) -> Option<Self> {
        self.time.checked_add_seconds(seconds).map(|time| self.at(time))
    }

    fn cmp_instant(&self, other: &Self) -> Ordering {
        self.time.cmp_instant(&other.time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEW_YORK: &str = "America/New_York";

    /// Asserts that each time is the first occurrence after the one before it.
    #[track_caller]
    fn assert_sequence(cron: &str, timezone: &str, times: &[&str]) {
        let schedule = Schedule::new(cron, timezone).unwrap();
        for pair in times.windows(2) {
            let next = schedule.next_after(crate::parse(pair[0]).unwrap());
            assert_eq!(next, Ok(crate::parse(pair[1]).unwrap()), "{cron} after {}", pair[0]);
        }
    }

    #[test]
    fn a_fixed_time_fires_once_on_the_days_when_clocks_change() {
        let spring = ["2027-03-13T02:30-05", "2027-03-14T03:00-04", "2027-03-15T02:30-04"];
        assert_sequence("30 2 * * *", NEW_YORK, &spring);
        let autumn = ["2027-11-06T01:30-04", "2027-11-07T01:30-04", "2027-11-08T01:30-05"];
        assert_sequence("30 1 * * *", NEW_YORK, &autumn);
        assert_sequence("30 1,13 * * *", NEW_YORK, &["2027-11-07T01:30-04", "2027-11-07T13:30-05"]);
        assert_sequence("30 1 * * *", NEW_YORK, &["2027-11-07T01:10-05", "2027-11-08T01:30-05"]);
    }

    #[test]
    fn an_interval_follows_the_local_clock() {
        let spring = ["2027-03-14T01:30-05", "2027-03-14T03:00-04", "2027-03-14T03:30-04"];
        assert_sequence("*/30 * * * *", NEW_YORK, &spring);
        assert_sequence("* * 2 * * *", NEW_YORK, &["2027-03-13T03:00-05", "2027-03-15T02:00-04"]);
        let autumn = ["2027-11-07T01:30-04", "2027-11-07T01:00-05", "2027-11-07T01:30-05"];
        assert_sequence("*/30 * * * *", NEW_YORK, &autumn);
    }

    #[test]
    fn a_step_may_follow_a_single_number() {
        assert_sequence(
            "0/15 * * * *",
            "UTC",
            &["2027-01-01T00:30Z", "2027-01-01T00:45Z", "2027-01-01T01:00Z"],
        );
    }

    #[test]
    fn rare_dates_are_found() {
        assert_sequence("0 0 29 2 +MON", "UTC", &["2072-02-29", "2112-02-29"]);
        assert_sequence("0 0 L * *", "UTC", &["2028-02-01", "2028-02-29", "2028-03-31"]);
        assert_sequence("0 0 * * 5#L", "UTC", &["2027-01-01", "2027-01-29"]);
        assert_sequence("0 0 * * MON#2", "UTC", &["2027-01-01", "2027-01-11"]);
        assert_sequence("0 0 13 * FRI", "UTC", &["2027-01-08", "2027-01-13", "2027-01-15"]);
        assert_sequence("@yearly", "utc", &["2027-01-01T00:00:00.5", "2028-01-01"]);
        // In the other years, the whole hour is in the gap.
        let times = ["2024-03-25", "2030-03-24T02:00+01"];
        assert_sequence("* * 2 24-30 3 +SUN", "Europe/Berlin", &times);
    }

    #[test]
    fn an_error_names_the_field() {
        let now = crate::parse("2027-01-01").unwrap();
        let error = |cron: &str, zone: &str| {
            Schedule::new(cron, zone).and_then(|it| it.next_after(now)).unwrap_err().to_string()
        };
        for cron in ["0 0 30 2 *", "0 0 31 * +5#1", "* * 2 8-14 3 +SUN"] {
            assert!(error(cron, NEW_YORK).contains("never fires"), "{cron}");
        }
        for cron in ["", "* * * *", "0 0 0 1 1 * 2030", "60 * * * *", "*/90 * * * *", "@reboot"] {
            assert!(error(cron, "UTC").starts_with("invalid cron"), "{cron}");
        }
        for (cron, field) in
            [("0 25 * * *", "the hour is"), ("0 0 * * FRI-MON", "the day of week is")]
        {
            assert!(error(cron, "UTC").contains(field), "{cron}");
        }
        for zone in ["", "Mars/Base", "+02:00", "Etc/Unknown", "../UTC"] {
            assert!(error("@daily", zone).starts_with("unknown timezone"), "{zone}");
        }
    }

    #[test]
    fn spelling_does_not_change_a_schedule() {
        let of = |cron, zone| Schedule::new(cron, zone).unwrap();
        let monday = of("0 9 * * MON", "Europe/Rome");
        assert!(monday.is_same(&of(" 0  0 9 * * 1", "europe/rome")));
        assert!(!monday.is_same(&of("0 9 * * TUE", "Europe/Rome")));
        assert!(!monday.is_same(&of("0 9 * * MON", "UTC")));
    }

    #[test]
    fn ambiguous_days_are_refused_with_a_spelling_for_each_meaning() {
        let of = |cron: &str| Schedule::new(cron, "UTC").unwrap();
        let occurrences = |cron: &str| {
            let schedule = of(cron);
            let walk = std::iter::successors(Some(Micros(0)), |it| schedule.search(*it));
            walk.take(400).collect::<Vec<_>>()
        };
        // 1 January 2027 is a Friday.
        let cases = [
            ("0 0 */2 * 4", "0 0 1-31/2 * 4", "0 0 */2 * +4", ["2027-01-07", "2027-01-21"]),
            ("0 0 0 5 * */2", "0 0 0 5 * 0-7/2", "0 0 0 5 * +*/2", ["2027-01-05", "2027-06-05"]),
            ("0 0 */9 * */7", "0 0 1-31/9 * 0-7/7", "0 0 */9 * +*/7", ["2027-01-10", "2027-02-28"]),
        ];
        for (cron, either, both, days_of_both) in cases {
            let error = of(cron).check_days(None).unwrap_err().to_string();
            assert!(
                error.contains(&format!("{either:?} for the days that match either")),
                "{error}"
            );
            assert!(error.contains(&format!("{both:?} for the days that match both")), "{error}");
            assert_eq!([either, both].map(|it| of(it).check_days(None)), [Ok(()), Ok(())]);
            assert_eq!(occurrences(either), occurrences(cron), "{either}");
            assert_sequence(both, "UTC", &["2027-01-01", days_of_both[0], days_of_both[1]]);
            assert_eq!(of(cron).check_days(Some(&of(cron))), Ok(()));
            assert!(of(cron).check_days(Some(&of(either))).is_err(), "{either} is stored");
        }
        let error = of("0 0 */31 * 4#2").check_days(None).unwrap_err().to_string();
        assert!(!error.contains("both"), "{error}");
        for cron in ["0 0 */2 * *", "0 0 ? * */2", "*/5 */2 1 */2 4", "0 0 2,*/2 * 4", "@daily"] {
            assert_eq!(of(cron).check_days(None), Ok(()), "{cron}");
        }
    }

    proptest::proptest! {
        #[test]
        fn the_last_occurrence_is_that_of_a_walk(
            cron in "(0|\\*/20) (0|30|\\*/7) (2|1-3|\\*) \\* \\* \\*",
            after in 1_804_900_000_000_000..1_805_100_000_000_000_i64,
            length in 0..200_000_000_000_i64,
        ) {
            let schedule = Schedule::new(&cron, NEW_YORK).unwrap();
            let (after, until) = (Micros(after), Micros(after + length));
            let walk = std::iter::successors(schedule.search(after), |it| schedule.search(*it));
            let expected = walk.take_while(|it| *it <= until).last();
            proptest::prop_assert_eq!(schedule.last_between(after, until), expected);
        }

        #[test]
        fn any_expression_is_refused_or_moves_forward(
            cron in "((\\*|[0-9]{1,2}|[-0-9*/,#LW+?é]{1,5}) ){5,6}",
            micros in 0..4_000_000_000_000_000_i64,
        ) {
            let next = Schedule::new(&cron, NEW_YORK).and_then(|it| it.next_after(Micros(micros)));
            proptest::prop_assert!(next.ok().is_none_or(|next| next.0 > micros));
        }

        #[test]
        fn skipping_a_gap_gives_the_result_of_the_library(
            cron in "(0|\\*/20) (0|30|\\*/7|\\*) (1|2|3|1-3|\\*|\\*/2) \\* \\* \\*",
            change in proptest::sample::select(vec![1_805_007_600_i64, 1_825_567_200]),
            seconds in -9000..9000_i64,
        ) {
            let schedule = Schedule::new(&cron, NEW_YORK).unwrap();
            let from = Timestamp::from_second(change + seconds).unwrap();
            let zoned = from.to_zoned_datetime(schedule.zone.clone());
            let expected = schedule.cron.find_next_occurrence(&zoned, false).unwrap().timestamp();
            let found = schedule.next_after(Micros(from.as_microsecond()));
            proptest::prop_assert_eq!(found, Ok(Micros(expected.as_microsecond())));
        }
    }
}
