//! The names that stored jobs have, and the fields that are refused.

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

fn placed(job: &NewJob<'_>) -> PlacedJob {
    job.place(Some("/")).unwrap()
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
        NewJob { partition: Some("17"), ..job() }.place(Some("::")).unwrap().partition,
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
        (job(), None, "--preset jobs"),
    ];
    for (job, separator, text) in cases {
        let error = job.place(separator).unwrap_err().to_string();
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
            let placed = NewJob { priority, ..job() }.place(Some(separator)).unwrap();
            identity(&placed.partition, priority)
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
        assert_eq!(identity.stored(queen_model::Features::of(15)), stored);
        assert_eq!(identity.stored(queen_model::Features::of(16)), identity.digest);
    }
}

#[test]
fn only_a_spread_job_has_partitions_at_other_priorities() {
    let at = |priority| placed(&NewJob { priority, ..job() });
    let others: Vec<_> = at(Priority::High).other_partitions().collect();
    assert_eq!(others, [at(Priority::Normal).partition, at(Priority::Low).partition]);

    let ordered = placed(&NewJob { partition: Some("bedspread-1"), ..job() });
    assert_eq!(ordered.other_partitions().count(), 0);
}
