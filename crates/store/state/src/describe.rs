//! A stored row as names and values, for people who look into a checkpoint. Nothing in the program reads this form.

use queen_model::{DlqInsert, EphemeralSet, KvPut};
use queen_model::{OptionValue, QUEUE_OPTIONS, QueueOptions};
use queen_record::ids::PartitionId;

use crate::addressed::has_suffix;
use crate::cursor::Cursor;
use crate::ephemeral;
use crate::flags;
use crate::keyspace::Keyspace;
use crate::rows::{self, RowError};
use crate::streams;
use crate::tables::{LOGS_KEY, SCALARS_KEY};
use crate::{compaction, gaps, transactions};

/// The value of one field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FieldValue {
    /// A number.
    Number(i128),
    /// A text; it may hold anything.
    Text(String),
    /// A yes or no.
    Flag(bool),
}

/// Name and value.
pub type Field = (&'static str, FieldValue);

pub(crate) fn number(value: impl Into<i128>) -> FieldValue {
    FieldValue::Number(value.into())
}

#[expect(clippy::needless_pass_by_value, reason = "whatever can be shown, by value or not")]
pub(crate) fn text(value: impl ToString) -> FieldValue {
    FieldValue::Text(value.to_string())
}

/// The fields of a row, those of its key first.
///
/// Shape: as stored; a payload is only measured. The logs' own record in `meta` is opaque here: its length.
///
/// # Errors
/// When the row is newer than this build, or is none.
pub fn describe_row(keyspace: Keyspace, key: &[u8], row: &[u8]) -> Result<Vec<Field>, RowError> {
    match keyspace {
        Keyspace::Meta => meta(key, row),
        Keyspace::Queues => queue(key, row),
        Keyspace::Groups if crate::catalog::kinds::is_key(key) => {
            let (queue, name) =
                (rows::split_u32(key)?.0, crate::catalog::kinds::name_from_row(row)?);
            Ok(vec![("queue", number(queue)), ("jobKind", text(name))])
        }
        Keyspace::Groups => group(key, row),
        Keyspace::Partitions => partition(key, row),
        Keyspace::Cursors => of_cursors(key, row),
        Keyspace::DeadLetters => dead_letter(row),
        Keyspace::Kv => kv(key, row),
        Keyspace::Queries | Keyspace::QueryState => {
            streams::describe(keyspace, &rows::kv_from_row(key, row)?)
        }
        Keyspace::Timers => {
            let put = rows::timer_from_row(key, row)?;
            Ok(vec![
                ("tenant", text(put.tenant)),
                ("queue", text(&put.namespace)),
                ("key", text(&put.key)),
                ("dueUs", number(put.expires.unwrap_or_default().0)),
                ("bytes", number(put.value.len() as u64)),
            ])
        }
        Keyspace::Ephemeral => Ok(describe_ephemeral(&ephemeral::from_row(key, row)?)),
        Keyspace::Flags => {
            let flag = flags::from_row(key, row)?;
            Ok(vec![("flag", text(flag.name())), ("on", FieldValue::Flag(false))])
        }
    }
}

/// The table `cursors` has many kinds of rows, which their keys tell apart.
fn of_cursors(key: &[u8], row: &[u8]) -> Result<Vec<Field>, RowError> {
    match key {
        _ if crate::addressed::is_key(key) => {
            let (id, offset, group) = crate::addressed::from_row(key, row)?;
            Ok(vec![partition_of(id), ("offset", number(offset.0)), ("onlyGroup", text(group))])
        }
        _ if crate::span_rows::is_key(key) => {
            let (id, group) = crate::passed::split_key(key)?;
            let spans = text(format_args!("{:?}", crate::span_rows::from_row(key, row)?));
            Ok(vec![partition_of(id), ("group", number(group.0.get())), ("spans", spans)])
        }
        _ if crate::batches::is_key(key) => {
            Ok(vec![("batch", text(format_args!("{:?}", crate::batches::Stored::read(key, row)?)))])
        }
        _ if crate::ahead::is_key(key) => {
            let ((id, group), ahead) = crate::ahead::from_row(key, row)?;
            let ahead = text(format_args!("{ahead:?}"));
            Ok(vec![
                ("partition", number(id.0)),
                ("group", number(group.0.get())),
                ("ahead", ahead),
            ])
        }
        _ if has_suffix(key, crate::ahead::SUPERSEDED_SUFFIX) => {
            let (id, offset) = crate::addressed::split_key(key)?;
            Ok(vec![("partition", number(id.0)), ("superseded", number(offset.0))])
        }
        _ if has_suffix(key, crate::cancelled::KEY_SUFFIX) => {
            let (id, offset) = crate::addressed::split_key(key)?;
            Ok(vec![("partition", number(id.0)), ("cancelled", number(offset.0))])
        }
        _ if crate::passed::is_key(key) => {
            let ((id, group), ranges) = crate::passed::from_row(key, row)?;
            Ok(vec![
                partition_of(id),
                ("group", number(group.0.get())),
                ("passed", text(format_args!("{ranges:?}"))),
            ])
        }
        _ if crate::matches::is_key(key) => matches(key, row),
        _ if crate::copies::is_key(key) => {
            let ((id, original), copy) = crate::copies::from_row(key, row)?;
            Ok(vec![
                partition_of(id),
                ("offset", number(original.0)),
                ("copyOffset", number(copy.offset.0)),
            ])
        }
        _ if has_suffix(key, compaction::KEY_SUFFIX) => {
            let (id, marks) = compaction::from_row(key, row)?;
            Ok(vec![partition_of(id), ("compaction", text(format_args!("{marks:?}")))])
        }
        _ if has_suffix(key, crate::offset_reads::KEY_SUFFIX) => {
            Ok(vec![partition_of(crate::purged::from_row(key, row)?), ("read", text("by offset"))])
        }
        _ if has_suffix(key, crate::purged::KEY_SUFFIX) => {
            let id = crate::purged::from_row(key, row)?;
            Ok(vec![partition_of(id), ("purged", text("up to the log start"))])
        }
        _ if has_suffix(key, gaps::KEY_SUFFIX) => {
            let ((id, block), bitmap) = gaps::from_row(key, row)?;
            Ok(vec![partition_of(id), ("offset", number(block.0)), ("gaps", number(bitmap.len()))])
        }
        _ if has_suffix(key, transactions::RUN_SUFFIX) => {
            let ((id, first), (end, transaction)) = transactions::run_from_row(key, row)?;
            Ok(vec![
                partition_of(id),
                ("offset", number(first.0)),
                ("end", number(end.0)),
                ("transaction", number(transaction.0)),
            ])
        }
        _ if has_suffix(key, transactions::TRANSACTION_SUFFIX) => {
            let (id, open) = transactions::from_row(key, row)?;
            Ok(vec![
                ("transaction", number(id.0)),
                ("tenant", text(open.tenant)),
                ("owner", text(&open.owner)),
                ("deadlineUs", number(open.deadline.0)),
                ("positions", number(open.positions().len() as u64)),
            ])
        }
        _ => {
            let cursor = rows::cursor_from_row(row)?;
            let mut fields = vec![partition_of(rows::split_partition(key)?.0)];
            cursor_fields(&cursor, &mut fields);
            Ok(fields)
        }
    }
}

fn kv(key: &[u8], row: &[u8]) -> Result<Vec<Field>, RowError> {
    let put = rows::kv_from_row(key, row)?;
    Ok(describe_kv(&put))
}

/// The fields of a key; its value is only measured.
///
/// Shape: as [`describe_row`].
pub fn describe_kv(put: &KvPut) -> Vec<Field> {
    let mut fields = vec![
        ("tenant", text(put.tenant)),
        ("namespace", text(&put.namespace)),
        ("key", text(&put.key)),
        ("version", number(put.version)),
        ("createdUs", number(put.created.0)),
        ("updatedUs", number(put.updated.0)),
        ("valueBytes", number(put.value.len() as u64)),
    ];
    if let Some(expires) = put.expires {
        fields.push(("expiresUs", number(expires.0)));
    }
    fields
}

/// The fields of an ephemeral queue's declaration.
pub fn describe_ephemeral(set: &EphemeralSet) -> Vec<Field> {
    vec![
        ("tenant", text(set.tenant)),
        ("queue", text(&set.queue)),
        ("options", text(format_args!("{:?}", set.options))),
    ]
}

fn partition_of(id: PartitionId) -> Field {
    ("partition", number(id.0))
}

fn meta(key: &[u8], row: &[u8]) -> Result<Vec<Field>, RowError> {
    let name = ("row", text(String::from_utf8_lossy(key)));
    if key == LOGS_KEY {
        return Ok(vec![name, ("bytes", number(row.len() as u64))]);
    }
    if key != SCALARS_KEY {
        return Err(RowError(format!("meta row {:?} is not known to this build", name.1)));
    }
    let scalars = rows::scalars_from_row(row)?;
    let mut fields = vec![
        name,
        ("applied", number(scalars.applied)),
        ("term", number(scalars.term)),
        ("nextPartition", number(scalars.next_partition)),
        ("nextQueue", number(scalars.next_queue)),
        ("nextKeyVersion", number(scalars.kv_version_next)),
        ("lastNowUs", number(scalars.last_now.0)),
        ("maxCreatedUs", number(scalars.max_created.0)),
        ("catalogue", number(scalars.catalogue)),
    ];
    if let Some(link) = &scalars.link {
        fields.push(("linkRole", FieldValue::Text(format!("{:?}", link.role).to_lowercase())));
        fields.push(("linkPosition", number(link.position.index)));
    }
    if let Some(fence) = scalars.fence {
        fields.push(("linkFence", FieldValue::Text(format!("{fence:?}").to_lowercase())));
    }
    Ok(fields)
}

fn queue(key: &[u8], row: &[u8]) -> Result<Vec<Field>, RowError> {
    let number_of = nonzero(rows::split_u32(key)?.0)?;
    let queue = crate::catalog::rows::queue_from_row(number_of, row)?;
    Ok(vec![
        ("queueNumber", number(number_of.get())),
        ("tenant", text(queue.tenant)),
        ("queue", text(&queue.name)),
        ("id", text(queue.id)),
        ("createdUs", number(queue.created.0)),
        ("deleted", FieldValue::Flag(queue.is_deleted())),
        ("options", text(format_args!("{:?}", queue.options))),
    ])
}

/// The basic or the extended options, as an effect stores them.
pub fn describe_options(options: &QueueOptions, are_extended: bool) -> Field {
    let stored = QUEUE_OPTIONS.iter().filter(|option| option.is_extended == are_extended);
    let mut values: Vec<_> = stored
        .map(|option| match option.value(options) {
            OptionValue::Boolean(value) => format!("{}={value}", option.name),
            OptionValue::Number(value) => format!("{}={}", option.name, option.number_text(value)),
            OptionValue::Text(value) => format!("{}={value:?}", option.name),
        })
        .collect();
    if options.is_delay_explicit {
        values.push("retryDelay is explicit".to_owned());
    }
    ("options", text(values.join(", ")))
}

fn group(key: &[u8], row: &[u8]) -> Result<Vec<Field>, RowError> {
    let (queue, rest) = rows::split_u32(key)?;
    let group_number = crate::GroupNumber(nonzero(rows::split_u32(rest)?.0)?);
    let group = crate::catalog::rows::group_from_row(group_number, row)?;
    let mut fields = vec![
        ("queueNumber", number(queue)),
        ("groupNumber", number(group_number.0.get())),
        ("group", text(&group.name)),
        ("deleted", FieldValue::Flag(group.is_deleted())),
    ];
    if let Some(subscription) = &group.subscription {
        fields.push(("subscription", text(format_args!("{:?}", subscription.mode))));
        fields.push(("subscribeAtUs", number(subscription.subscribe_at.0)));
    }
    fields.extend(group.filter().map(|filter| ("where", text(filter.current()))));
    Ok(fields)
}

fn matches(key: &[u8], row: &[u8]) -> Result<Vec<Field>, RowError> {
    let ((id, group, first), block) = crate::matches::from_row(key, row)?;
    Ok(vec![
        partition_of(id),
        ("groupNumber", number(group.0.get())),
        ("offset", number(first.0)),
        ("evaluated", number(block.evaluated.len())),
        ("matches", number(block.matches.len())),
    ])
}

fn partition(key: &[u8], row: &[u8]) -> Result<Vec<Field>, RowError> {
    let partition = rows::partition_from_row(row)?;
    let name = &partition.name;
    let mut fields = vec![
        partition_of(rows::split_partition(key)?.0),
        ("queueNumber", number(partition.queue.0.get())),
        ("name", text(name)),
        ("uuid", text(partition.uuid)),
        ("lastOffset", number(partition.last_offset)),
        ("createdUs", number(partition.created.0)),
        ("lastCreatedUs", number(partition.last_created.0)),
        ("retainedBytes", number(partition.retained_bytes)),
    ];
    if let Some(marks) = &partition.marks {
        fields.extend([
            ("logStart", number(marks.log_start)),
            ("txnsStart", number(marks.txns_start)),
            ("rowsStart", number(marks.rows_start)),
        ]);
        if let Some(oldest) = marks.oldest {
            fields.push(("oldestUs", number(oldest.0)));
        }
    }
    if let Some(cursor) = &partition.cursor {
        cursor_fields(cursor, &mut fields);
    }
    Ok(fields)
}

fn cursor_fields(cursor: &Cursor, fields: &mut Vec<Field>) {
    fields.extend([
        ("groupNumber", number(cursor.group.0.get())),
        ("committed", number(cursor.committed)),
        ("consumed", number(cursor.consumed)),
    ]);
    if let Some(lease) = cursor.lease() {
        fields.extend([
            ("leaseWorker", text(lease.worker)),
            ("leaseEnd", number(lease.batch_end.0)),
            ("leaseExpiresUs", number(lease.expires.0)),
        ]);
    }
    fields.extend(
        cursor.busy.as_ref().and_then(|busy| busy.retry.as_deref()).map(crate::retry::field),
    );
    fields.extend(cursor.holder().map(|holder| ("holder", text(holder))));
    fields
        .extend(cursor.failures().map(|failures| ("failures", text(format_args!("{failures:?}")))));
    if !cursor.metadata().is_empty() {
        fields.push(("metadata", text(cursor.metadata())));
    }
}

fn dead_letter(row: &[u8]) -> Result<Vec<Field>, RowError> {
    Ok(describe_letter(&crate::letters::from_row(row)?.0.letter))
}

/// The fields of a dead letter; its payload is measured, not shown.
pub fn describe_letter(letter: &DlqInsert) -> Vec<Field> {
    vec![
        ("id", text(letter.id)),
        partition_of(letter.partition),
        ("queue", text(&letter.queue)),
        ("group", text(&letter.group)),
        ("offset", number(letter.offset)),
        ("transactionId", text(&letter.transaction_id)),
        ("payloadBytes", number(letter.payload.len() as u64)),
        ("encrypted", FieldValue::Flag(letter.encrypted)),
        ("error", text(&letter.error)),
        ("retries", number(letter.retries)),
        ("failedUs", number(letter.failed.0)),
    ]
}

fn nonzero(value: u32) -> Result<std::num::NonZeroU32, RowError> {
    std::num::NonZeroU32::new(value).ok_or_else(|| RowError("a number in the key is 0".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cursor::GroupNumber;

    #[test]
    fn rows_have_names_and_what_is_none_is_refused() {
        let cursor = Cursor {
            group: GroupNumber(std::num::NonZeroU32::MIN),
            committed: -1,
            consumed: 7,
            created: queen_record::ids::Micros(1),
            released: None.into(),
            busy: None,
        };
        let key = rows::key_partition(PartitionId(300), &[0, 0, 0, 1]);
        let row = rows::cursor_row(&cursor);
        let fields = describe_row(Keyspace::Cursors, &key, &row).unwrap();
        let expected = [
            ("partition", FieldValue::Number(300)),
            ("groupNumber", FieldValue::Number(1)),
            ("committed", FieldValue::Number(-1)),
            ("consumed", FieldValue::Number(7)),
        ];
        assert_eq!(fields, expected);
        for keyspace in Keyspace::ALL {
            assert!(describe_row(keyspace, b"", &[]).is_err());
            assert!(describe_row(keyspace, &key, &[9, 9]).is_err());
        }
    }
}
