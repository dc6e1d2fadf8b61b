//! Runs there and back, their size, and damaged ones.

use proptest::prelude::*;

use super::*;

const NOW: Micros = Micros(1_792_836_718_160_000);

fn stored(effects: &[Effect]) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode(effects, NOW, &mut bytes);
    bytes
}

fn read(bytes: &[u8]) -> Result<Vec<Effect>, DecodeError> {
    let (mut take, mut effects) = (Take::new(bytes), Vec::new());
    take.list("effects", 8, |take| decode(take, NOW, &mut effects))?;
    take.end("effects").map(|()| effects)
}

fn append(id: u64, base: u64, created: i64, hashes: Vec<TxHash>) -> Effect {
    let (id, base, created) = (PartitionId(id), Offset(base), Micros(created));
    let payload = AppendPayload::Elsewhere { retained: 350 };
    Effect::Append(Append { id, bucket: 0, base, created, hashes, payload })
}

fn any_effect() -> impl Strategy<Value = Effect> {
    let name = || prop::sample::select(vec![String::new(), "é".into(), "n".repeat(513)]);
    let id = || (0..3_u8).prop_map(|byte| Uuid([byte; 16]));
    let (partition, offset, time) = (
        || any::<u64>().prop_map(PartitionId),
        || any::<u64>().prop_map(Offset),
        || any::<i64>().prop_map(Micros),
    );
    let lease = (id(), offset(), time(), time(), any::<bool>()).prop_map(
        |(worker, batch_end, expires, acquired, conflated)| Lease {
            worker,
            batch_end,
            expires,
            acquired,
            conflated,
        },
    );
    let released =
        (id(), offset(), offset()).prop_map(|(worker, low, high)| Released { worker, low, high });
    let optional =
        (prop::option::of(lease), prop::option::of(released), prop::option::of(offset()));
    let cursor = (partition(), name(), any::<(i64, u32, u32, u64)>(), time(), optional, 0..8);
    let hashes = prop::collection::vec(any::<[u8; 16]>().prop_map(TxHash), 1..3);
    prop_oneof![
        Just(Effect::Noop),
        (any::<(u64, u64, i64)>(), hashes)
            .prop_map(|((id, base, created), hashes)| append(id, base, created, hashes)),
        (partition(), id(), id(), name(), name(), time()).prop_map(
            |(id, uuid, tenant, queue, partition, created)| {
                let tenant = Tenant(tenant);
                Effect::PartitionCreate(PartitionCreate {
                    id,
                    uuid,
                    tenant,
                    queue,
                    partition,
                    created,
                })
            }
        ),
        (partition(), name(), name()).prop_map(|(id, group, holder)| {
            ExtensionEffect::LeaseHolder { id, group: group.into(), holder: holder.into() }.into()
        }),
        cursor.prop_map(|(id, group, counts, created, optional, note)| {
            let ((committed, retries, attempts, consumed), (lease, released, attempt_offset)) =
                (counts, optional);
            let metadata = if note == 0 { "note".to_owned() } else { String::new() };
            Effect::CursorSet(CursorSet {
                id,
                group,
                committed,
                lease,
                retries,
                attempt_offset,
                attempts,
                consumed,
                created,
                metadata,
                released,
            })
        }),
    ]
}

#[test]
fn the_bytes_of_a_run_are_as_documented() {
    let hash = TxHash([9; 16]);
    let effects = [append(300, 0, NOW.0, vec![hash]), append(299, 1, NOW.0 + 1, vec![hash])];
    let head = [1, 0, 0, 0, 0x00, 0x82, 0x00, 0x80, 47, 0, 0, 0];
    let first = [APPEND, 0xd8, 0x04, 0, 0, 0xde, 0x02, 1];
    let second = [APPEND, 1, 1, 2, 0xde, 0x02, 1];
    assert_eq!(stored(&effects), [&head[..], &first, &hash.0, &second, &hash.0].concat());
}

proptest! {
    #[test]
    fn effects_come_back(effects in prop::collection::vec(any_effect(), 0..30)) {
        prop_assert_eq!(read(&stored(&effects)), Ok(effects));
    }

    #[test]
    fn a_changed_byte_gives_an_error_or_effects_that_can_be_stored_again(
        effects in prop::collection::vec(any_effect(), 2..10),
        (at, to) in any::<(prop::sample::Index, u8)>(),
    ) {
        let mut bytes = stored(&effects);
        *at.get_mut(&mut bytes) = to;
        if let Ok(effects) = read(&bytes) {
            prop_assert_eq!(read(&stored(&effects)), Ok(effects));
        }
    }
}
