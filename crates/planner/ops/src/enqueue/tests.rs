//! The names that stored jobs have, and the fields that are refused.

use queen_model::Line;

use super::*;

fn job() -> NewJob<'static> {
    NewJob { queue: "q", kind: "mail", id: "welcome-ada", key: Some("acme"), ..NewJob::default() }
}

fn nightly() -> NewJob<'static> {
    let schedule = TimerSchedule::new("@daily".to_owned(), "UTC".to_owned());
    NewJob { id: "nightly", start: JobStart::Recurring(schedule), ..job() }
}

fn debounced(name: &str, delay_us: i64) -> NewJob<'_> {
    NewJob { debounce: Some(name), start: JobStart::After(delay_us), ..job() }
}

const BEFORE_LINES: Features = Features::of(15);
const WITH_LINES: Features = Features::of(16);

fn placed(job: &NewJob<'_>) -> PlacedJob {
    job.place(Some("/"), BEFORE_LINES).unwrap()
}

fn placed_with_lines(job: &NewJob<'_>) -> PlacedJob {
    job.place(Some("/"), WITH_LINES).unwrap()
}

fn timer(job: &NewJob<'_>) -> JobTimer {
    *placed(job).terms.timer.unwrap()
}

/// The expected names come from the Python library of 0.8.0.
#[test]
fn stored_jobs_keep_their_names() {
    assert_eq!(placed(&job()).partition, "acme/spread-15");
    assert_eq!(placed(&NewJob { key: None, ..job() }).partition, "spread-847");
    assert_eq!(
        NewJob { partition: Some("17"), ..job() }.place(Some("::"), WITH_LINES).unwrap().partition,
        "acme::17"
    );
    assert_eq!(timer(&debounced("a/b%", 1)).key, "acme/spread-59/debounce:mail:a%2Fb%25");
    assert_eq!(timer(&nightly()).key, "acme/spread-62/nightly");
    assert_eq!(timer(&NewJob { key: None, ..nightly() }).key, "nightly");
    assert_eq!(timer(&NewJob { partition: Some("17"), ..nightly() }).key, "acme/17/nightly");
}

#[test]
fn each_kind_customer_and_name_has_an_ordered_partition() {
    let unique = |kind, key, name| placed(&NewJob { kind, key, unique: Some(name), ..job() });
    let first = unique("ab", Some("acme"), "c");
    assert_eq!(first.partition, "acme/spread-one-bc134e432b70f66fcc6d6db34d23386d");
    assert!(first.terms.traits.conflates && !first.terms.is_deduplicated);
    assert!(!PartitionName::new(&first.partition).is_spread());
    for other in
        [unique("a", Some("acme"), "bc"), unique("ab", Some("other"), "c"), unique("ab", None, "c")]
    {
        assert_ne!(other.partition, first.partition);
    }
    assert!(!placed(&nightly()).terms.traits.conflates, "no occurrence is dropped");
    let ordered = NewJob { partition: Some("17"), ..debounced("a", 1) };
    assert!(!placed(&ordered).terms.traits.conflates, "the partition has other jobs");
}

#[test]
fn the_longest_wait_is_ten_delays_by_default() {
    let longest = |delay_us, max_wait_us| {
        timer(&NewJob { max_wait_us, ..debounced("a", delay_us) }).max_wait_us
    };
    assert_eq!([longest(2, None), longest(2, Some(5))], [20, 5].map(Some));
    for max_wait_us in [None, Some(5)] {
        let job = NewJob { max_wait_us, start: JobStart::At(Micros(9)), ..debounced("a", 0) };
        assert_eq!(timer(&job).max_wait_us, max_wait_us);
    }
}

#[test]
fn contradictions_are_refused() {
    let cases = [
        (NewJob { kind: "", ..job() }, Some("/"), "kind must not be empty"),
        (
            NewJob { unique: Some("a"), partition: Some("p"), ..job() },
            Some("/"),
            "cannot be unique",
        ),
        (NewJob { debounce: Some("a"), ..job() }, Some("/"), "debounce needs"),
        (NewJob { max_wait_us: Some(1), ..job() }, Some("/"), "needs debounce"),
        (NewJob { key: Some("a/b"), ..job() }, Some("/"), "cannot contain"),
        (NewJob { key: Some("a:"), ..job() }, Some("::"), "cannot contain"),
        (job(), None, "has no separator"),
    ];
    for (job, separator, text) in cases {
        let error = job.place(separator, WITH_LINES).unwrap_err().to_string();
        assert!(error.contains(text), "{error}");
    }
}

fn identity(partition: &str, level: Priority) -> PartIdentity {
    PartIdentity::new("q", partition, level, "parse", "7")
}

#[test]
fn a_part_has_one_identity_at_every_level_and_another_in_each_ordered_partition() {
    for separator in ["/", "::"] {
        let [high, normal, low] = Priority::ALL.map(|priority| {
            let placed = NewJob { priority, ..job() }.place(Some(separator), WITH_LINES).unwrap();
            identity(placed.former_partition(), priority)
        });
        assert_eq!([high, low], [normal; 2]);
    }
    let names = ["bedspread-1", "bedspread-2", "bedspread-1000001", "bedspread-", "a/spread-"];
    let all = names.into_iter().chain(["a/spread-1"]).map(|it| identity(it, Priority::Normal));
    let all: Vec<_> = all.collect();
    for (at, one) in all.iter().enumerate() {
        for other in all.iter().skip(at + 1) {
            assert!(one.digest != other.digest && Some(one.digest) != other.before_version_16);
            assert_ne!(one.before_version_16, Some(other.digest));
        }
    }
}

#[test]
fn a_batch_of_cluster_version_15_still_recognizes_its_parts() {
    for (partition, stored) in [
        ("acme/spread-3", "1:12:5:qacme/spread-parse7"),
        ("acme/17", "1:7:5:qacme/17parse7"),
        ("acme::spread-3", "1:13:5:qacme::spread-parse7"),
        ("bedspread-1", "1:10:5:qbedspread-parse7"),
    ] {
        let (identity, stored) =
            (identity(partition, Priority::Normal), queen_record::hash::tx_hash(stored));
        assert_eq!(identity.before_version_16.unwrap_or(identity.digest), stored);
        assert_eq!(identity.stored(Features::of(15)), stored);
        assert_eq!(identity.stored(Features::of(16)), identity.digest);
    }
}

#[test]
fn an_unordered_job_has_six_partitions_in_both_versions() {
    let all = [
        "acme/spread-1000015",
        "acme/spread-15",
        "acme/spread-2000015",
        "acme/spread-high-mail",
        "acme/spread-low-mail",
        "acme/spread-normal-mail",
    ];
    for features in [BEFORE_LINES, WITH_LINES] {
        for priority in Priority::ALL {
            let placed = NewJob { priority, ..job() }.place(Some("/"), features).unwrap();
            let mut names: Vec<_> =
                placed.other_partitions().chain([placed.partition.clone()]).collect();
            names.sort();
            assert_eq!(names, all);
        }
    }
    let ordered = placed_with_lines(&NewJob { partition: Some("bedspread-1"), ..job() });
    assert_eq!(ordered.other_partitions().count(), 0);
}

#[test]
fn an_unordered_job_goes_into_its_line_and_keeps_its_former_names() {
    let delayed = || NewJob { start: JobStart::After(1), ..job() };
    let named = |key, name| NewJob { key, partition: Some(name), ..delayed() };
    for (job, separator, partition, line) in [
        (delayed(), "/", "acme/spread-normal-mail", Some(Line::OfCustomer)),
        (delayed(), ":", "acme:spread-normal-mail", Some(Line::OfCustomer)),
        (NewJob { key: None, ..delayed() }, "/", "spread-normal-mail", Some(Line::Keyless)),
        (named(None, "spread-7"), "/", "spread-normal-mail", Some(Line::Keyless)),
        (named(None, "acme/spread-7"), "/", "acme/spread-normal-mail", Some(Line::OfCustomer)),
        (named(Some("acme"), "spread-7"), ":", "acme:spread-normal-mail", Some(Line::OfCustomer)),
        (named(None, "spread-high-yield"), "/", "spread-high-yield", None),
    ] {
        let [old, new] =
            [BEFORE_LINES, WITH_LINES].map(|it| job.place(Some(separator), it).unwrap());
        assert_eq!((&*new.partition, new.terms.traits.line), (partition, line));
        assert_eq!((new.former_partition(), &new.terms.timer), (&*old.partition, &old.terms.timer));
        assert_eq!(old.terms.traits, PartitionTraits::default());
        assert_eq!(line_of_kind(partition, "mail"), line.map(|_| new.terms.traits));
    }
}

#[test]
fn a_job_stays_in_its_former_partition_if_the_name_of_its_line_is_too_long() {
    // The names of the queue and the partition may have 411 bytes together.
    for (length, is_line) in [(391, true), (392, false)] {
        let key = "k".repeat(length);
        let job = NewJob { key: Some(&key), ..job() };
        let new = placed_with_lines(&job);
        assert_eq!((new.terms.traits.is_line(), new == placed(&job)), (is_line, !is_line));
        let beside = place_beside(&format!("{key}/spread-normal-a"), &job);
        assert_eq!(beside, Some((new.partition, new.terms.traits)));
    }
}

#[test]
fn a_schedule_has_one_partition_at_every_level() {
    for priority in Priority::ALL {
        let job = NewJob { priority, ..nightly() };
        let (old, new) = (placed(&job), placed_with_lines(&job));
        assert_eq!(new.partition, placed(&nightly()).partition);
        assert_eq!(new.former_partition(), old.partition);
        assert!(new.terms.traits.sets_level && !old.terms.traits.sets_level);
    }
}
