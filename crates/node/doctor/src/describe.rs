//! Records, frames and effects as names and values, for tables and JSON alike.

use queen_model::Effect;
use queen_qlog::DurablePoint;
use queen_record::frame::Frame;
use queen_record::record::{EntryBody, Kind, Record};
use queen_state::{Field, FieldValue, Keyspace, RowError};

/// Payload bytes that are shown.
const PREVIEW_MAX: usize = 200;
/// Key of the row in `meta` that the logs wrote.
const LOGS_KEY: &[u8] = b"logs";

/// What something is, and its fields in the order they are stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Described {
    /// Its kind.
    pub kind: &'static str,
    /// Its fields.
    pub fields: Vec<Field>,
}

fn number(value: impl Into<i128>) -> FieldValue {
    FieldValue::Number(value.into())
}

#[expect(clippy::needless_pass_by_value, reason = "whatever can be shown, by value or not")]
fn text(value: impl ToString) -> FieldValue {
    FieldValue::Text(value.to_string())
}

/// A verified record that starts at `at`.
pub fn describe_record(at: u64, record: &Record<'_>) -> Described {
    let head = &record.head;
    let mut fields = vec![
        ("at", number(at)),
        ("length", number(record.total_len() as u64)),
        ("entry", number(head.seq.0)),
    ];
    let Some(part) = record.entry_part() else {
        fields.extend([
            ("partition", number(head.partition.0)),
            ("base", number(head.base.0)),
            ("count", number(head.count)),
            ("createdUs", number(head.created.0)),
            ("compressed", FieldValue::Flag(head.compressed)),
            ("payloadBytes", number(record.payload.len() as u64)),
        ]);
        let kind = match head.kind {
            _ if record.is_stripped() => "IDs of expired messages",
            Kind::Message => "messages",
            _ => "messages of a transaction",
        };
        return Described { kind, fields };
    };
    fields.extend([
        ("copies", number(part.copies)),
        ("term", number(part.term)),
        ("nowUs", number(part.now.0)),
    ]);
    match part.body {
        EntryBody::Whole(bytes) => {
            fields.push(("entryBytes", number(bytes.len() as u64)));
            Described { kind: "entry", fields }
        }
        EntryBody::Stub { digest, len } => {
            fields.push(("digest", text(format_args!("{digest:016x}"))));
            fields.push(("entryBytes", number(len)));
            Described { kind: "stub", fields }
        }
    }
}

/// One message. An encrypted payload is not shown; another one up to a limit.
pub fn describe_message(offset: u64, frame: &Frame<'_>) -> Described {
    let mut fields = vec![
        ("offset", number(offset)),
        ("id", text(frame.id)),
        ("transactionId", text(frame.transaction_id)),
    ];
    if let Some(trace) = frame.trace {
        fields.push(("traceId", text(trace)));
    }
    if let Some(subject) = frame.producer_sub {
        fields.push(("producerSub", text(subject)));
    }
    if !frame.headers.is_empty() {
        let headers = frame.headers.iter().map(|(name, value)| format!("{name}={value:?}"));
        fields.push(("headers", text(headers.collect::<Vec<_>>().join(" "))));
    }
    fields.push(("bytes", number(frame.data.len() as u64)));
    fields.push(("encrypted", FieldValue::Flag(frame.encrypted)));
    if !frame.encrypted {
        fields.push(("payload", text(preview(frame.data))));
    }
    Described { kind: "message", fields }
}

fn preview(data: &[u8]) -> String {
    let shown = data.get(..PREVIEW_MAX).unwrap_or(data);
    let mut shown = String::from_utf8_lossy(shown).into_owned();
    if data.len() > PREVIEW_MAX {
        shown.push('…');
    }
    shown
}

/// One effect of an entry.
pub fn describe_effect(effect: &Effect) -> Described {
    let fields = match effect {
        Effect::Noop => vec![],
        Effect::QueueUpsert { tenant, queue, id, options, created } => vec![
            ("tenant", text(tenant)),
            ("queue", text(queue)),
            ("id", text(id)),
            ("createdUs", number(created.0)),
            queen_state::describe_options(options, false),
        ],
        Effect::QueueDelete { tenant, queue } | Effect::EphemeralDelete { tenant, queue } => {
            vec![("tenant", text(tenant)), ("queue", text(queue))]
        }
        Effect::GroupUpsert(group) => vec![
            ("tenant", text(group.tenant)),
            ("queue", text(&group.queue)),
            ("group", text(&group.group)),
            ("mode", text(format_args!("{:?}", group.mode))),
            ("subscribeAtUs", number(group.subscribe_at.0)),
            ("conflation", FieldValue::Flag(group.conflation)),
        ],
        Effect::GroupDelete { tenant, queue, group, metadata } => vec![
            ("tenant", text(tenant)),
            ("queue", text(queue)),
            ("group", text(group)),
            ("subscriptionToo", FieldValue::Flag(*metadata)),
        ],
        Effect::PartitionCreate(made) => vec![
            ("partition", number(made.id.0)),
            ("uuid", text(made.uuid)),
            ("tenant", text(made.tenant)),
            ("queue", text(&made.queue)),
            ("name", text(&made.partition)),
        ],
        Effect::PartitionDelete { id } => vec![("partition", number(id.0))],
        Effect::Append(append) => vec![
            ("partition", number(append.id.0)),
            ("base", number(append.base.0)),
            ("count", number(append.count())),
            ("createdUs", number(append.created.0)),
            ("retainedBytes", number(append.retained())),
        ],
        Effect::Watermark(marks) => watermark_fields(marks),
        Effect::CursorSet(cursor) => cursor_fields(cursor),
        Effect::CursorDelete { id, group } => {
            vec![("partition", number(id.0)), ("group", text(group))]
        }
        Effect::DlqInsert(letter) => queen_state::describe_letter(letter),
        Effect::DlqDelete { queue, id, .. } => {
            vec![("queue", text(queue)), ("id", text(id))]
        }
        Effect::KvPut(put) => queen_state::describe_kv(put),
        Effect::KvDelete { tenant, namespace, key } => {
            vec![("tenant", text(tenant)), ("namespace", text(namespace)), ("key", text(key))]
        }
        Effect::TimerSet(timer) => vec![
            ("tenant", text(timer.tenant)),
            ("queue", text(&timer.queue)),
            ("key", text(&timer.key)),
            ("partition", text(&timer.partition)),
            ("dueUs", number(timer.due.0)),
            ("transactionId", text(&timer.transaction_id)),
            ("id", text(timer.id)),
            ("bytes", number(timer.payload.len() as u64)),
        ],
        Effect::TimerDelete { tenant, queue, key } => {
            vec![("tenant", text(tenant)), ("queue", text(queue)), ("key", text(key))]
        }
        Effect::QuerySet(query) => vec![
            ("id", text(query.id)),
            ("tenant", text(query.tenant)),
            ("name", text(&query.name)),
            ("source", text(&query.source)),
            ("sink", text(query.sink.as_deref().unwrap_or_default())),
            ("configHash", text(&query.config_hash)),
            ("reset", FieldValue::Flag(query.reset)),
        ],
        Effect::QueryStatePut(put) => vec![
            ("query", text(put.query)),
            ("partition", number(put.partition.0)),
            ("key", text(&put.key)),
            ("valueBytes", number(put.value.len() as u64)),
        ],
        Effect::QueryStateDelete { query, partition, key } => {
            vec![("query", text(query)), ("partition", number(partition.0)), ("key", text(key))]
        }
        Effect::Delivery(effect) => queen_state::describe_delivery(effect),
        Effect::Link(effect) => link_fields(effect),
        Effect::LocksExtend { by_us } => vec![("byUs", number(*by_us))],
        Effect::CatalogueSet { version } => vec![("version", number(*version))],
        Effect::EphemeralSet(set) => queen_state::describe_ephemeral(set),
        Effect::FlagSet { flag, is_on } => {
            vec![("flag", text(flag.name())), ("on", FieldValue::Flag(*is_on))]
        }
        Effect::DeleteChunk { limit } => vec![("limit", number(*limit))],
    };
    Described { kind: effect.name(), fields }
}

fn link_fields(effect: &queen_model::LinkEffect) -> Vec<Field> {
    use queen_model::LinkEffect::{Demote, Follow, Mirrored, Promote, SkipKeyVersions};
    match effect {
        Follow { source, position, .. } => {
            vec![("source", text(source)), ("index", number(position.index))]
        }
        Mirrored { index, term } => vec![("index", number(*index)), ("term", number(*term))],
        Demote { id } => vec![("id", text(format!("{id:08x}")))],
        Promote { former_source } => vec![("lossless", FieldValue::Flag(former_source.is_some()))],
        SkipKeyVersions { count } => vec![("count", number(*count))],
    }
}

fn watermark_fields(marks: &queen_model::Watermark) -> Vec<Field> {
    let mut fields = vec![
        ("partition", number(marks.id.0)),
        ("logStart", number(marks.log_start.0)),
        ("txnsStart", number(marks.txns_start.0)),
        ("rowsStart", number(marks.rows_start.0)),
        ("freedBytes", number(marks.freed)),
    ];
    if let Some(oldest) = marks.oldest {
        fields.push(("oldestUs", number(oldest.0)));
    }
    fields
}

fn cursor_fields(cursor: &queen_model::CursorSet) -> Vec<Field> {
    let mut fields = vec![
        ("partition", number(cursor.id.0)),
        ("group", text(&cursor.group)),
        ("committed", number(cursor.committed)),
        ("consumed", number(cursor.consumed)),
        ("retries", number(cursor.retries)),
    ];
    if let Some(lease) = &cursor.lease {
        fields.extend([
            ("leaseWorker", text(lease.worker)),
            ("leaseEnd", number(lease.batch_end.0)),
            ("leaseExpiresUs", number(lease.expires.0)),
        ]);
    }
    fields
}

/// One row of the store; the logs' own record is opened too.
///
/// # Errors
/// When the row is newer than this build, or is none.
pub fn describe_row(keyspace: Keyspace, key: &[u8], row: &[u8]) -> Result<Described, RowError> {
    let mut fields = queen_state::describe_row(keyspace, key, row)?;
    let is_logs = keyspace == Keyspace::Meta && key == LOGS_KEY;
    if let Some(point) = is_logs.then(|| DurablePoint::decode(row)) {
        let point = point.map_err(|error| RowError(error.to_string()))?;
        fields.push(("index", number(point.index.0)));
        if let Some((lanes, shards)) = point.layout {
            fields.push(("lanes", number(lanes)));
            fields.push(("shards", number(shards)));
        }
        fields.push(("logs", text(format_args!("{:?}", point.logs))));
    }
    Ok(Described { kind: keyspace.name(), fields })
}
