//! The routes behind `queen export` and `queen import`.

use std::collections::BTreeSet;

use hyper::StatusCode;
use queen_api::{ExportRequest, ImportBatch, ImportReport, ImportStart, Imported, Selection};
use queen_http_core::call::Call;
use queen_http_core::error::{self, ApiError, Handled};
use queen_http_core::kafka::HiddenPartition;
use queen_http_core::read::Name;
use queen_http_core::scope::Purpose;
use queen_http_core::shared::ITEMS_MAX;
use queen_http_core::warning::{quoted, warn};
use queen_http_core::wire::{self, ErrorResponse};
use queen_http_core::{headers, routes};
use queen_record::ids::Uuid;
use queen_transfer::{GROUPS_MAX, Group, Header, Item};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::removal::{given, object, scope_fields, selection};

const LINES_MAX: usize = 10_000;
const POSITION_BYTES_MAX: usize = 128;

routes! {
    export(body).await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: AnyNode, load: HeavyRead,
    }
    begin(body).await {
        access: Admin, scope: Granted, effect: Configures, retry: Never, locality: Leader, load: Stores,
    }
    lines(id, body).await {
        access: Admin, scope: Granted, effect: Changes, retry: Safe, locality: Leader, load: StoresBatch,
    }
}

/// Export a page.
///
/// Returns about 4 MiB of [JSON Lines](removing.md#the-format). If the last line has the type `more`, leave it out and send its
/// `cursor` with the same scope. `queen export` does this. A partition ends at an open Kafka
/// transaction, with a warning.
#[utoipa::path(
    post, path = "/api/v1/export", tag = "removal", operation_id = "Export",
    request_body = ExportBody<'static>,
    responses(
        (status = 200, content_type = "application/x-ndjson", description = "The lines"),
        (status = 400, body = ErrorResponse, description = "Invalid body"),
        (status = 404, body = ErrorResponse, description = "The queue does not exist, or was deleted since the first page"),
    ),
)]
async fn export(call: &Call<'_>, body: &[u8]) -> Handled {
    let ExportBody { queue, key, partition, partition_prefix, all, cursor } = object(body)?;
    let fields = scope_fields(key, partition, partition_prefix);
    let selection = selection(call, queue, (fields, all), Purpose::Read)?;
    call.some_room().await?;
    let page = call
        .api()?
        .export(ExportRequest::new(selection, cursor))
        .await?
        .ok_or_else(|| ApiError::not_found("Queue not found"))?;
    if let Some((first, others)) = page.incomplete.split_first() {
        let more =
            if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
        warn(format!(
            "the export stops at an open transaction in partition {}{more}: export again once it has ended",
            quoted(first)
        ));
    }
    Ok(error::answer(StatusCode::OK, "application/x-ndjson", page.lines.into()))
}

/// A queue, and exactly one of `key`, `partition`, `partitionPrefix` and `all`.
#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct ExportBody<'a> {
    #[serde(borrow)]
    queue: Name<'a>,
    /// The partitions of a [key](keys.md#scopes).
    #[serde(default, deserialize_with = "given")]
    key: Option<Name<'a>>,
    #[serde(default, deserialize_with = "given")]
    partition: Option<Name<'a>>,
    #[serde(default, deserialize_with = "given")]
    partition_prefix: Option<String>,
    #[serde(default, deserialize_with = "given")]
    all: Option<bool>,
    cursor: Option<String>,
}

/// Begin an import.
///
/// The body is the first line of an export, whose `queue` may be changed. If the export was imported into that queue before,
/// nothing changes, and `position` says how far it came. `queen import` does this.
#[utoipa::path(
    post, path = "/api/v1/imports", tag = "removal", operation_id = "BeginImport",
    params(
        ("again" = Option<bool>, Query, description = "Forget the position of an earlier import"),
        ("replaceOptions" = Option<bool>, Query, description = "Give a queue that exists the options of the export"),
    ),
    request_body = serde_json::Value,
    responses(
        (status = 200, body = ImportResponse, description = "The position of the import; empty at the start"),
        (status = 400, body = ErrorResponse, description = "Invalid body"),
    ),
)]
async fn begin(call: &Call<'_>, body: &[u8]) -> Handled {
    let header: Header = object(body)?;
    let (export, partitions) = header.scope().map_err(ApiError::bad_request)?;
    if header.groups.iter().map(|group| &group.name).chain([&header.queue]).any(String::is_empty) {
        return Err(ApiError::bad_request("the name of the queue or of a group is empty"));
    }
    let mut request =
        ImportStart::new(Selection::new(call.tenant, header.queue.clone(), partitions), export);
    (request.options, request.restarts) = (
        Some(header.options().map_err(ApiError::bad_request)?),
        call.query.boolean("again")?.unwrap_or(false),
    );
    request.replaces_options = call.query.boolean("replaceOptions")?.unwrap_or(false);
    request.was_encrypted = header.options.get("encryptionEnabled").is_some_and(|it| *it == true);
    request.reports = true;
    for Group { name, conflation, filter, is_filter_hidden, partitions, .. } in header.groups {
        if is_filter_hidden {
            request.hidden_groups.push(name);
            continue;
        }
        if let Some(partitions) = partitions {
            request.positions.push((name, partitions));
            continue;
        }
        let filter =
            filter.map(|source| call.filters.parse_exported(&source, &name)).transpose()?;
        request.groups.push((name, conflation, filter));
    }
    let begun = report(call.api()?.begin_import(request, call.deadline()).await?)?;
    let queue = quoted(&header.queue);
    for group in begun.created_groups.iter().filter(|_| begun.was_in_use) {
        warn(format!(
            "the import has created group {} in queue {queue}: delete it if nothing will consume it",
            quoted(group)
        ));
    }
    if begun.lacks_options
        && header.options.iter().any(|(name, value)| name != "preset" || *value != "none")
    {
        warn(format!(
            "queue {queue} does not get the options of the export: that takes --replace-options, and manage on the whole queue"
        ));
    }
    wire::ok(&ImportResponse::from(begun))
}

/// Import lines.
///
/// The body is up to 10,000 messages, dead letters and timers, one on each line. They are stored together with the position `to`, if the
/// import is at `from`. A position is any text of up to 128 bytes. A repeated request succeeds, and stores nothing.
#[utoipa::path(
    post, path = "/api/v1/imports/{id}/lines", tag = "removal", operation_id = "ImportLines",
    params(
        ("queue" = String, Query, description = "The queue of the import"),
        ("from" = Option<String>, Query, description = "The position before these lines. Default: the start"),
        ("to" = String, Query, description = "The position after them"),
        ("redeliver" = Option<bool>, Query, description = "Instead of `partition_busy`, let the group receive what it had consumed"),
        ("timers" = Option<bool>, Query, description = "Set the timers among the lines. Otherwise they are skipped, with a warning"),
    ),
    request_body(content(("application/x-ndjson"))),
    responses(
        (status = 200, body = ImportResponse, description = "The import is at `to`"),
        (status = 400, body = ErrorResponse, description = "A line is invalid. Nothing was stored"),
        (status = 404, body = ErrorResponse, description = "The import has not begun, or its queue was deleted"),
        (status = 409, body = ErrorResponse, description = "`position_mismatch`, or `partition_busy`: a group would skip messages that the partition already has"),
    ),
)]
async fn lines(call: &Call<'_>, id: &str, body: &[u8]) -> Handled {
    let export = Uuid::parse(id)
        .ok_or_else(|| ApiError::bad_request("the id of the export is not a UUID"))?;
    let text = |name| Ok::<_, ApiError>(call.query.text(name)?.unwrap_or_default().into_owned());
    let (queue, from, to) = (text("queue")?, text("from")?, text("to")?);
    if queue.is_empty() || from == to || !(1..=POSITION_BYTES_MAX).contains(&to.len()) {
        return Err(ApiError::bad_request(format!(
            "give queue, and a position `to` of 1 to {POSITION_BYTES_MAX} bytes that differs from `from`"
        )));
    }
    let mut items = queen_api::offload::offload(body.len(), || items(call.header_limits, body))?;
    let is_timer = |item: &Item| item.kind == queen_transfer::Kind::Timer;
    if call.query.boolean("timers")? != Some(true) && items.iter().any(is_timer) {
        warn("the timers of the export are skipped: add timers=true to set them");
        items.retain(|item| !is_timer(item));
    }
    let messages = items.iter().filter(|item| item.kind == queen_transfer::Kind::Message);
    let hidden = HiddenPartition::among(call, messages.map(|item| (&*queue, &*item.partition)));
    let mut batch = ImportBatch::new((call.tenant, queue), export, (from, to.clone()), items);
    batch.redelivers = call.query.boolean("redeliver")?.unwrap_or(false);
    batch.reports = true;
    let done = report(call.api()?.import(batch, call.sub, call.deadline()).await?)?;
    if done.position != to {
        return Err(ApiError::conflict(
            "position_mismatch",
            format!("the import is at {}: another importer may be running", quoted(&done.position)),
        ));
    }
    hidden.warn();
    wire::ok(&ImportResponse::from(done))
}

fn items(limits: queen_record::headers::HeaderLimits, body: &[u8]) -> Result<Vec<Item>, ApiError> {
    let (mut items, mut readers) = (Vec::new(), 0);
    let line_end = if body.contains(&b'\n') { b'\n' } else { b'\r' };
    for (number, line) in (1..)
        .zip(body.split(|byte| *byte == line_end))
        .filter(|(_, line)| !line.trim_ascii().is_empty())
    {
        if items.len() == LINES_MAX {
            return Err(ApiError::too_many("lines", LINES_MAX));
        }
        let invalid = |problem: &dyn std::fmt::Display| {
            ApiError::bad_request(format!("line {number} of the request: {problem}"))
        };
        let item: Item = serde_json::from_slice(line).map_err(|error| invalid(&error))?;
        let (_, metadata) = item.check().map_err(|problem| invalid(&problem))?;
        headers::check_block(
            limits,
            metadata.headers.block().without(queen_record::headers::is_reserved).block(),
        )?;
        serde_json::from_slice::<queen_http_core::read::Raw<'_>>(item.payload())
            .map_err(|error| invalid(&error))?;
        // Each can move a cursor, as an ack does.
        readers += item.readers().count();
        if readers > ITEMS_MAX {
            return Err(ApiError::too_many("group names in these lines", ITEMS_MAX));
        }
        items.push(item);
    }
    let groups: BTreeSet<_> = items.iter().flat_map(Item::readers).collect();
    if groups.len() > GROUPS_MAX {
        return Err(ApiError::too_many("groups", GROUPS_MAX));
    }
    Ok(items)
}

fn report(result: Imported) -> Result<ImportReport, ApiError> {
    match result {
        Imported::Report(report) => Ok(*report),
        Imported::At(position) => Ok(ImportReport { position, ..ImportReport::default() }),
        Imported::BegunWithoutOptions => {
            Ok(ImportReport { lacks_options: true, ..ImportReport::default() })
        }
        Imported::Busy { partition, group } => Err(ApiError::conflict(
            "partition_busy",
            format!(
                "partition {} has messages that group {} has not consumed, so it cannot be moved past the imported ones that it had consumed: \
                 let it catch up, or use redeliver",
                quoted(&partition),
                quoted(&group)
            ),
        )),
        Imported::NotBegun => {
            Err(ApiError::not_found("the import has not begun, or its queue was deleted since"))
        }
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ImportResponse {
    position: String,
    /// The groups that this request has created.
    #[serde(skip_serializing_if = "Option::is_none")]
    created_groups: Option<Vec<String>>,
    /// The groups that it names, and that the queue neither has nor gets.
    #[serde(skip_serializing_if = "Option::is_none")]
    skipped_groups: Option<Vec<String>>,
    /// The number of its dead letters that the queue had already.
    #[serde(skip_serializing_if = "Option::is_none")]
    known_dead_letters: Option<u64>,
}

impl From<ImportReport> for ImportResponse {
    fn from(report: ImportReport) -> Self {
        let list = |names: BTreeSet<String>| (!names.is_empty()).then(|| Vec::from_iter(names));
        Self {
            position: report.position,
            created_groups: list(report.created_groups),
            skipped_groups: list(report.skipped_groups),
            known_dead_letters: Some(report.known_letters).filter(|count| *count > 0),
        }
    }
}
