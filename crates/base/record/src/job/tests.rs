//! The stored form of a job's headers, and what each accessor makes of odd values.

use super::*;
use crate::headers::BLOCK_BYTES_MAX;

const BATCH: Uuid = Uuid([0xab; 16]);
const BATCH_TEXT: &str = "abababab-abab-abab-abab-abababababab";
const DEAD: Uuid = Uuid([0x01; 16]);
const DEAD_TEXT: &str = "01010101-0101-0101-0101-010101010101";
const ENDED: BatchResult = BatchResult {
    reason: BatchEnd::Deadline,
    counts: BatchCounts { total: 10, completed: 4, failed: 2, cancelled: 1 },
};
const FAILURE: NewFailure<'_> =
    NewFailure { letter: DEAD, group: "g", error: "boom", is_expired: true };

fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn stored(pairs: &[(&str, &str)]) -> Headers {
    JobHeaders::of(&map(pairs)).encode().unwrap()
}

fn names(headers: &Headers) -> Vec<&str> {
    headers.block().iter().map(|(name, _)| name).collect()
}

/// A part with every term, whose producer has set the headers `kind` and `trace`.
fn part() -> Headers {
    let given = stored(&[("kind", "replaced"), ("trace", "t")]);
    let mut job = JobHeadersBuilder::new("bill", given.block(), HeaderLimits::default()).unwrap();
    job.part_of(BATCH).unwrap();
    job.group("g").unwrap();
    job.on_failure("undo").unwrap();
    job.expiry_ms(1500).unwrap();
    job.finish()
}

/// A job whose producer has filled the block.
fn full() -> Headers {
    let with =
        |filler: &str| stored(&[("kind", "k"), ("queen-on-failure", "undo"), ("filler", filler)]);
    with(&"x".repeat(BLOCK_BYTES_MAX - with("").block().as_bytes().len()))
}

#[test]
fn the_stored_form_of_a_part_is_fixed() {
    let headers = part().job().with_enqueued(Micros(-7)).unwrap();
    let headers = headers.job().with_late_ms(20).unwrap();
    let expected = b"\x08\x00\
        \x04kind\x04\x00bill\
        \x0equeen-enqueued\x02\x00-7\
        \x0cqueen-expiry\x04\x001500\
        \x0bqueen-group\x01\x00g\
        \x0aqueen-late\x02\x0020\
        \x10queen-on-failure\x04\x00undo\
        \x0dqueen-part-of\x24\x00abababab-abab-abab-abab-abababababab\
        \x05trace\x01\x00t";
    assert_eq!(headers.block().as_bytes(), expected);

    let job = headers.job();
    assert_eq!(
        (job.kind(), job.group(), job.on_failure()),
        (Some("bill"), Some("g"), Some("undo"))
    );
    assert_eq!((job.expiry_us(), job.late_us()), (Some(1_500_000), Some(20_000)));
    assert_eq!((job.part_of(), job.batch(), job.finishes()), (Some(BATCH), Some(BATCH), None));
    assert_eq!(job.enqueued(), Some(Micros(-7)));
    assert_eq!(
        job.fields().collect::<Vec<_>>(),
        [JobField::Enqueued(Micros(-7)), JobField::PartOf(BATCH_TEXT)]
    );
}

#[test]
fn the_stored_form_of_a_finishing_job_is_fixed() {
    let mut job =
        JobHeadersBuilder::new("done", HeaderBlock::default(), HeaderLimits::default()).unwrap();
    job.finishes(BATCH).unwrap();
    let waiting = job.finish();
    assert!(waiting.job().awaits_batch());

    let headers = waiting.job().with_result(ENDED).unwrap();
    let expected = b"\x03\x00\
        \x04kind\x04\x00done\
        \x0equeen-finishes\x24\x00abababab-abab-abab-abab-abababababab\
        \x0cqueen-result\x11\x00deadline 10 4 2 1";
    assert_eq!(headers.block().as_bytes(), expected);

    let job = headers.job();
    assert!(!job.awaits_batch());
    assert_eq!(
        (job.finishes(), job.batch(), job.result()),
        (Some(BATCH), Some(BATCH), Some(ENDED))
    );
    assert_eq!(job.fields().collect::<Vec<_>>(), [JobField::Result(ENDED)]);
}

#[test]
fn the_stored_form_of_a_failure_job_is_fixed() {
    let headers = part().job().for_failure_job(&FAILURE).unwrap();
    let expected = b"\x07\x00\
        \x04kind\x04\x00undo\
        \x0bqueen-error\x04\x00boom\
        \x0dqueen-expired\x00\x00\
        \x11queen-failed-kind\x04\x00bill\
        \x0bqueen-group\x01\x00g\
        \x0cqueen-letter\x24\x0001010101-0101-0101-0101-010101010101\
        \x05trace\x01\x00t";
    assert_eq!(headers.block().as_bytes(), expected);

    let cause = FailureCause { letter: DEAD, kind: "bill", error: "boom", is_expired: true };
    assert_eq!(headers.job().failure(), Some(cause));
    assert_eq!(headers.job().fields().collect::<Vec<_>>(), [JobField::Failure(cause)]);
    assert_eq!(headers.job().with_error("other").unwrap().job().error(), Some("other"));

    let failed =
        part().job().for_failure_job(&NewFailure { is_expired: false, ..FAILURE }).unwrap();
    assert_eq!(failed.job().failure(), Some(FailureCause { is_expired: false, ..cause }));
}

#[test]
fn a_malformed_value_is_present_but_has_no_value() {
    let headers = stored(&[
        ("queen-enqueued", "soon"),
        ("queen-expiry", "1.5"),
        ("queen-finishes", BATCH_TEXT),
        ("queen-letter", "x"),
        ("queen-part-of", "y"),
        ("queen-result", "done 1"),
    ]);
    let job = headers.job();
    assert!(job.has_expiry() && job.is_failure_job() && !job.awaits_batch());
    assert_eq!((job.expiry_us(), job.enqueued()), (None, None));
    assert_eq!((job.failure(), job.result()), (None, None));
    assert_eq!((job.part_of(), job.batch(), job.finishes()), (None, None, Some(BATCH)));
    assert_eq!(job.fields().collect::<Vec<_>>(), [JobField::PartOf("y")]);
}

#[test]
fn a_duration_saturates_and_keeps_its_sign() {
    let headers = stored(&[("queen-expiry", &i64::MAX.to_string()), ("queen-late", "-3")]);
    assert_eq!((headers.job().expiry_us(), headers.job().late_us()), (Some(i64::MAX), Some(-3000)));
}

#[test]
fn a_full_block_loses_the_headers_of_its_producer_only_where_the_job_needs_the_room() {
    let headers = full();
    assert!(headers.job().with_enqueued(Micros(1)).is_err());
    assert!(headers.job().with_late_ms(1).is_err());
    assert_eq!(
        names(&headers.job().with_result(ENDED).unwrap()),
        ["kind", "queen-on-failure", "queen-result"]
    );
    assert!(!names(&headers.job().for_failure_job(&FAILURE).unwrap()).contains(&"filler"));
}

#[test]
fn a_copy_loses_what_belongs_to_the_original() {
    let headers = part().job().with_late_ms(20).unwrap();
    assert_eq!(headers.job().without_lateness(), part());
    assert_eq!(
        names(&headers.job().for_other_place()),
        ["kind", "queen-group", "queen-late", "trace"]
    );
}

#[test]
fn a_part_has_another_digest_than_a_job_of_its_kind() {
    let bill = KindHash::of("bill");
    assert_eq!(stored(&[("kind", "bill")]).job().kind_hash(), bill);
    assert_eq!(part().job().kind_hash(), bill.of_part());
    assert_eq!(stored(&[("queen-part-of", BATCH_TEXT)]).job().kind_hash(), KindHash::NONE);
}

#[test]
fn only_the_kind_counts_towards_the_limits_of_the_producer() {
    let limits = HeaderLimits::new(1, 100);
    let given = stored(&[("trace", "t")]);
    let refused = JobHeadersBuilder::new("k", given.block(), limits).err();
    assert_eq!(refused, Some(HeaderError::TooMany(1)));
    let mut job = JobHeadersBuilder::new("k", HeaderBlock::default(), limits).unwrap();
    assert_eq!(job.group("g"), Ok(()));
}

#[test]
fn a_map_is_read_like_a_block() {
    let mut headers = map(&[("kind", "undo"), ("queen-letter", DEAD_TEXT), ("queen-error", "a")]);
    JobHeaders::error_mut(&mut headers).unwrap().push('b');
    let job = JobHeaders::of(&headers);
    let cause = FailureCause { letter: DEAD, kind: "", error: "ab", is_expired: false };
    assert_eq!((job.kind(), job.failure()), (Some("undo"), Some(cause)));
    assert_eq!(job.encode().unwrap().job().failure(), Some(cause));
}
