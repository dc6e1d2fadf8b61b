//! The settings and the condition of every member, which `queen check` evaluates.

use std::collections::BTreeMap;
use std::time::SystemTime;

use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::{attempt, routes};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use utoipa::ToSchema;

const PATH: &str = "/api/v1/system/settings";
const RESPONSE_BYTES_MAX: usize = 1 << 20;
const METRICS: &[&str] = &[
    "queen_clock_offset_seconds",
    "queen_disk_used_ratio",
    "queen_http_connections",
    "queen_memory_pressure",
    "queen_raft_checksum_failures_total",
    "queen_raft_storage_full",
    "queen_shared_logs_advised",
    "queen_tls_certificate_expiry_timestamp_seconds",
];

routes! {
    settings().await {
        access: Admin, scope: Operator, effect: Reads, retry: Safe, locality: ThisNode, load: Light,
    }
}

/// Get the settings of every member.
///
/// Returns the settings that members should share, and the metrics that
/// [`queen check`](cli.md#check) needs. A credential, a file or a URL appears only as `set` or as
/// empty text. The node asks the other members with the caller's token, and needs no leader.
#[utoipa::path(
    get, path = "/api/v1/system/settings", tag = "administration", operation_id = "MemberSettings",
    responses((status = 200, body = SettingsResponse, description = "The members, ordered by ID")),
)]
async fn settings(call: &Call<'_>) -> Handled {
    let mut own = own(call)?;
    let mut asked = JoinSet::new();
    if let Some(cluster) = call.node()?.cluster.members() {
        own.node_id = cluster.node;
        for member in cluster.members {
            if member.node == cluster.node {
                own.http = Some(member.http);
                own.voter = member.is_voter;
            } else if !attempt::is_forwarded(call.headers) {
                let peers = call.peers.clone();
                let headers = call.headers.clone();
                asked.spawn(async move {
                    let body = peers.reach(&headers, &member.http, PATH, RESPONSE_BYTES_MAX).await;
                    let unreachable = body.is_err().then_some(true);
                    let row = body.flatten().and_then(|body| row_of(member.node, &body));
                    let failed = |error| SettingsRow { error: Some(error), ..Default::default() };
                    SettingsRow {
                        node_id: member.node,
                        http: Some(member.http),
                        voter: member.is_voter,
                        unreachable,
                        ..row.unwrap_or_else(failed)
                    }
                });
            }
        }
    }
    let mut members = vec![own];
    while let Some(row) = asked.join_next().await {
        members.push(row.map_err(|_| ApiError::panicked())?);
    }
    members.sort_by_key(|row| row.node_id);
    call.respond(&SettingsResponse { members }).await
}

fn own(call: &Call<'_>) -> Result<SettingsRow, ApiError> {
    let page = (call.options.prometheus)();
    let metrics = page.lines().filter_map(|line| {
        let (series, value) = line.rsplit_once(' ')?;
        let value = value.parse().ok().filter(|value: &f64| value.is_finite())?;
        METRICS.contains(&series.split('{').next()?).then(|| (series.to_owned(), value))
    });
    let foreign = call.groups()?.iter().map(|api| api.backups.foreign_backups()).sum();
    let last_backup = call.groups()?.iter().filter_map(|api| api.backups.last_backup()).max();
    let auth = call.options.auth.as_deref();
    Ok(SettingsRow {
        node_id: 1,
        version: call.options.version.to_owned(),
        serving: call.gate.health().serving,
        last_backup_seconds: last_backup.map(|time| time.0 / 1_000_000),
        backups_of_other_histories: foreign,
        settings: call.options.stats.settings.clone(),
        encryption_key_fingerprint: call.options.stats.key_fingerprint.clone(),
        revocations: auth.map(|auth| auth.revocations() as u64),
        credentials_outdated: auth.filter(|auth| auth.is_outdated()).map(|_| true),
        expiring_tokens: auth.map(|auth| auth.expiring_tokens(SystemTime::now())),
        metrics: metrics.collect(),
        ..SettingsRow::default()
    })
}

fn row_of(node: u64, body: &[u8]) -> Result<SettingsRow, String> {
    let response: SettingsResponse =
        serde_json::from_slice(body).map_err(|error| format!("invalid response: {error}"))?;
    let row = response.members.into_iter().find(|row| row.node_id == node);
    row.ok_or_else(|| "another node responded at its address".to_owned())
}

#[derive(Deserialize, Serialize, ToSchema)]
pub(crate) struct SettingsResponse {
    members: Vec<SettingsRow>,
}

#[derive(Default, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SettingsRow {
    node_id: u64,
    /// The member's address. A single node has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    http: Option<String>,
    voter: bool,
    /// Why the member did not report. Its version, settings and metrics are then empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    /// True if the member has not responded at all.
    #[serde(skip_serializing_if = "Option::is_none")]
    unreachable: Option<bool>,
    version: String,
    serving: bool,
    /// When a backup was last verified, as Unix time.
    #[serde(skip_serializing_if = "Option::is_none")]
    last_backup_seconds: Option<i64>,
    /// Backups of another history that `queen backup --keep` has found.
    backups_of_other_histories: u64,
    /// Effective values, by the name of the environment variable.
    settings: BTreeMap<String, String>,
    /// Identifies the encryption key without revealing it. Absent if the member has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    encryption_key_fingerprint: Option<String>,
    /// The revoked tokens and retired secrets that it has loaded. Absent without authentication.
    #[serde(skip_serializing_if = "Option::is_none")]
    revocations: Option<u64>,
    /// True if it could not reload its secrets and revocations, and uses the previous ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    credentials_outdated: Option<bool>,
    /// By subject, the Unix time at which a [token in use](auth.md#expiring-tokens) expires soon.
    #[serde(skip_serializing_if = "Option::is_none")]
    expiring_tokens: Option<BTreeMap<String, u64>>,
    /// Values by Prometheus series.
    metrics: BTreeMap<String, f64>,
}
