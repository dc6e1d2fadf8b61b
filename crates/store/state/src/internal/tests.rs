//! Releases have stored these bytes, so none of them may change.

use std::fmt::Debug;
use std::num::NonZeroU32;

use queen_model::{Effect, Erasure, KvPut, Partitions, Quota, Removed};
use queen_record::hash::tx_hash;
use queen_record::ids::{Offset, PartitionId, Tenant, TxHash, Uuid};

use super::*;
use crate::clock::Step;
use crate::{GroupNumber, QueueNumber, fixtures};

const ONE: Uuid = Uuid([1; 16]);
const TWO: Uuid = Uuid([2; 16]);
const QUEUE: QueueNumber = QueueNumber(NonZeroU32::new(7).unwrap());

fn le(numbers: &[i64]) -> Vec<u8> {
    numbers.iter().flat_map(|number| number.to_le_bytes()).collect()
}

/// `place` is the namespace and the stored key, with a colon between them.
fn check<'a, T: InternalTable>(key: T::Key<'a>, value: T::Value<'a>, place: &str, bytes: &'a [u8])
where
    T::Value<'a>: PartialEq + Debug,
{
    let change = T::put(key, &value);
    assert_eq!(format!("{}:{}", change.namespace, change.key), place);
    assert_eq!(change.value.as_deref(), Some(bytes), "{place}");
    assert_eq!(T::decode(bytes), Some(value), "{place}");
}

fn check_listed<'a, T: ListedTable>(
    key: T::Key<'a>,
    value: T::Value<'a>,
    place: &'a str,
    bytes: &'a [u8],
) where
    T::Key<'a>: PartialEq + Debug,
    T::Value<'a>: PartialEq + Debug,
{
    check::<T>(key, value, place, bytes);
    assert_eq!(T::decode_key(place.split_once(':').unwrap().1), Some(key));
}

#[test]
fn the_tables_of_queues_keep_their_bytes() {
    check::<ConsumptionTable>(QUEUE, Consumption::Whole, "consumed-queues:7", b"true");
    check::<ConsumptionTable>(QUEUE, Consumption::Partial(Micros(12)), "consumed-queues:7", b"12");
    let reads =
        PartialReaders::Counting(PartialReads { first: Micros(1), latest: Micros(2), count: 3 });
    check::<PartialReadTable>(QUEUE, reads, "consumed-queues:7/partial", b"1 2 3");
    check::<PartialReadTable>(QUEUE, PartialReaders::Steady, "consumed-queues:7/partial", b"true");
    check_listed::<SuspensionTable>(QUEUE, (), "suspended-expiry:7", b"true");

    let name = QueueName { tenant: Tenant(ONE), queue: "a/b" };
    check_listed::<DeletedEncryptedTable>(
        name,
        (),
        &format!("deleted-encrypted:{ONE}/a/b"),
        b"true",
    );
    let place = format!("deleted job queues:{ONE}/{}", Uuid(tx_hash("a/b").0));
    check::<DeletedJobQueueTable>(name, (), &place, b"true");

    let import = ImportKey { queue: ONE, export: TWO };
    check::<ImportPositionTable>(import, "3:9", &format!("imports:{ONE}{TWO}"), b"3:9");
    let terms =
        ImportTerms { began: Micros(5), keeps_groups: true, hidden: [TxHash(ONE.0)].into() };
    let text = format!("5 keeps-groups {ONE}");
    check::<ImportTermsTable>(import, terms, &format!("imports:{ONE}{TWO}/terms"), text.as_bytes());
}

#[test]
fn the_tables_of_jobs_keep_their_bytes() {
    let limits = LimitKey::new(ONE, "g");
    let row = format!("{ONE}{}", Uuid(tx_hash("g").0));
    check_listed::<LimitTable>(limits, b"x", &format!("limits:{row}"), b"x");
    check_listed::<LimitChunkTable>(
        ChunkKey { limits, chunk: 10 },
        b"x",
        &format!("limit-chunks:{row}0a"),
        b"x",
    );
    let delay = KeyDelayKey { group: limits, key: TxHash(TWO.0) };
    check_listed::<KeyDelayTable>(delay, Micros(9), &format!("key-delays:{row}{TWO}"), &le(&[9]));

    let group = GroupNumber(QUEUE.0);
    let key = NoteKey {
        partition: PartitionId(3),
        group,
        offset: Offset(40),
        kind: NoteKind::Checkpoint,
    };
    let note = StoredNote { data: b"{}", is_encrypted: true };
    check_listed::<JobNoteTable>(key, note, "job notes:3/7/40/checkpoint", b"\x01{}");

    let transaction = OutcomeKey { owner: Tenant(ONE), digest: TWO };
    let outcome = StoredOutcome { request: [b'r'; 16], outcome: b"o" };
    check::<IdempotencyTable>(
        transaction,
        outcome,
        &format!("idempotency keys:{TWO}"),
        b"rrrrrrrrrrrrrrrro",
    );
    let key = CancelledTimerKey { transaction, position: 2 };
    let timer =
        CancelledTimer { tenant: Tenant(TWO), queue: "q", partition: "", transaction_id: "id" };
    let bytes = [&TWO.0[..], b"\x01\0\0\0q\0\0\0\0\x02\0\0\0id"].concat();
    check::<CancelledTimerTable>(key, timer, &format!("cancelled timers:{TWO}/2"), &bytes);
    assert_eq!(IdempotencyTable::delete(transaction).tenant, Tenant(ONE));
    assert_eq!(CancelledTimerTable::delete(key).tenant, Tenant(ONE));
}

#[test]
fn the_tables_of_ended_jobs_keep_their_bytes() {
    let letter = LetterKey { partition: PartitionId(3), id: TWO };
    let (note, place) =
        (StoredNote { data: b"{}", is_encrypted: true }, format!("letter checkpoints:3/{TWO}"));
    check_listed::<LetterCheckpointTable>(letter, Some(note), &place, b"\x01{}");
    check_listed::<LetterCheckpointTable>(letter, None, &place, b"");

    let key = EndedTimerKey::new(Tenant(ONE), "q", "id", "p", "kind");
    let [id, rest] = [&*format!("36:{ONE}1:q2:id"), "1:p4:kind"].map(|text| Uuid(tx_hash(text).0));
    let timer = EndedTimer {
        is_replaced: true,
        message_id: TWO,
        tenant: Tenant(ONE),
        queue: "q",
        partition: "p",
        kind: "k",
        producer: "",
    };
    let bytes =
        [b"\x01", &TWO.0[..], &ONE.0, b"\x01\0\0\0q\x01\0\0\0p\x01\0\0\0k\0\0\0\0"].concat();
    check_listed::<EndedTimerTable>(key, timer, &format!("ended timers:{id}/{rest}"), &bytes);
}

#[test]
fn the_tables_of_the_cluster_keep_their_bytes() {
    check::<HistoryIdTable>((), ONE, "backups:history", &ONE.0);
    check::<VerifiedBackupTable>((), (), "backups:verified", b"");
    check_listed::<ForeignBackupTable>("b1", 2, "foreign-backups:b1", &[2, 0, 0, 0]);
    check_listed::<TruncationTable>(Micros(15), (), "truncations:00000000000000000015", b"true");
    check_listed::<LinkedClusterTable>(171, "east", "linked-clusters:000000ab", b"east");
    check::<ClockDoubtTable>(
        (),
        Doubt { after: Micros(4), lead_us: 5 },
        "clock:doubt",
        &le(&[4, 5]),
    );
    let steps = Steps::default().with(Step { after: Micros(1), until: Micros(2), by_us: 3 });
    check::<ClockStepTable>((), steps, "clock:steps", &le(&[1, 2, 3]));

    let counts = Removed { messages: 3, ..Removed::default() };
    let erasure = Erasure::new((Tenant(TWO), "q".to_owned(), Partitions::All), counts, Micros(1));
    let bytes = erasure.to_bytes();
    check_listed::<ErasureTable>(ONE, erasure.clone(), &format!("erasures:{ONE}"), &bytes);
    check::<ErasedTable>(ONE, erasure, &format!("erased:{ONE}"), &bytes);
    let mut bytes = le(&[8]);
    counts.encode(&mut bytes);
    check::<PurgeTable>(ONE, Purge { cutoff: Micros(8), counts }, &format!("purges:{ONE}"), &bytes);
    let quota = Quota::default();
    check_listed::<QuotaTable>(Tenant(ONE), quota, &format!("quotas:{ONE}"), &quota.to_bytes());
}

#[test]
fn a_prefix_selects_only_its_own_rows() {
    let key = |partition| NoteKey {
        partition: PartitionId(partition),
        group: GroupNumber(QUEUE.0),
        offset: Offset(0),
        kind: NoteKind::Progress,
    };
    let note = StoredNote { data: b"1", is_encrypted: false };
    let put = |(partition, version)| {
        Effect::KvPut(KvPut { version, ..JobNoteTable::stored(key(partition), &note, Micros(1)) })
    };
    let mut state = State::new();
    let effects = [1, 10, 2].into_iter().zip(state.kv_version_next()..).map(put).collect();
    state.apply(state.applied().next(), 1, &fixtures::first_entry(Micros(1), effects)).unwrap();

    let of_first = state.rows(JobNoteTable::of_partition(PartitionId(1)));
    assert_eq!(of_first.map(|(key, _)| key).collect::<Vec<_>>(), [key(1)]);
    let later = state.rows_from::<JobNoteTable>(Some(key(10)));
    assert_eq!(later.map(|(key, _)| key).collect::<Vec<_>>(), [key(10), key(2)]);
    assert_eq!(state.value::<JobNoteTable>(key(2)), Some(note));
    assert!(!state.has_rows(JobNoteTable::of_partition(PartitionId(3))));
}
