//! `/api/v1/system/kv-timers` and `/api/v1/system/ephemeral`: what an operator switches off and on, for every node at once.

use std::ops::Not;

use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::read::{self, Object};
use queen_http_core::wire::{self, ErrorResponse, Null};
use queen_http_core::{fields, routes};
use queen_model::{Flag, Flags};
use serde::Serialize;
use utoipa::ToSchema;

routes! {
    kv_timers() {
        access: Admin, scope: Node, effect: Reads, retry: Safe, locality: AnyNode, load: Light,
        groups: Groups::All(FanOut::Switches),
    }
    set_kv_timers(body).await {
        access: Admin, scope: Operator, effect: Configures, retry: Safe, locality: Leader, load: Light,
        groups: Groups::All(FanOut::Switches),
    }
    ephemeral() {
        access: Admin, scope: Node, effect: Reads, retry: Safe, locality: AnyNode, load: Light,
        groups: Groups::All(FanOut::Switches),
    }
    set_ephemeral(body).await {
        access: Admin, scope: Operator, effect: Configures, retry: Safe, locality: Leader, load: Light,
        groups: Groups::All(FanOut::Switches),
    }
}

/// Get the KV and timer switches.
#[utoipa::path(
    get, path = "/api/v1/system/kv-timers", tag = "administration", operation_id = "Switches",
    responses((status = 200, body = SwitchesResponse, description = "The switches, including every change committed before the request")),
)]
fn kv_timers(call: &Call<'_>) -> Handled {
    shown(call.api()?.flags())
}

/// Enable or disable KV and timers.
///
/// A change applies to all nodes and persists across restarts. All switches are on by default.
///
/// | switch | effect when off |
/// | --- | --- |
/// | `kv` | Reading or writing keys and acquiring or renewing locks fail with 503 `kv_disabled` (403 in a transaction). Keys can still be deleted and still expire, and locks can be released. |
/// | `timersSchedule` | Scheduling fails with 503 `timers_disabled` (403 in a transaction). Timers can still be read and canceled. |
/// | `timersFire` | Due timers stay pending, and fire when the switch is turned on again. |
#[utoipa::path(
    post, path = "/api/v1/system/kv-timers", tag = "administration", operation_id = "SetSwitches",
    request_body = SwitchesRequest,
    responses(
        (status = 200, body = SwitchesResponse, description = "The switches after the change"),
        (status = 400, body = ErrorResponse, description = "No switch is specified, or a value is not a boolean"),
    ),
)]
async fn set_kv_timers(call: &Call<'_>, body: &[u8]) -> Handled {
    let asked = read::body::<Object<SwitchesRequest>>(body)?.0;
    let given = [
        (Flag::Kv, asked.kv),
        (Flag::TimersSchedule, asked.schedule),
        (Flag::TimersFire, asked.fire),
    ];
    let set: Vec<_> = given.into_iter().filter_map(|(flag, is_on)| Some((flag, is_on?))).collect();
    if set.is_empty() {
        let text = "specify at least one switch: \"kv\", \"timersSchedule\" or \"timersFire\"";
        return Err(ApiError::bad_request(text));
    }
    shown(call.node()?.switches.set_flags(set, call.deadline()).await?)
}

/// Get the ephemeral queue switch.
#[utoipa::path(
    get, path = "/api/v1/system/ephemeral", tag = "administration", operation_id = "EphemeralSwitch",
    responses((status = 200, body = EphemeralSwitch, description = "The switch, including every change committed before the request")),
)]
fn ephemeral(call: &Call<'_>) -> Handled {
    let is_on = call.api()?.flags().is_on(Flag::Ephemeral);
    wire::ok(&EphemeralSwitch { ephemeral_enabled: is_on, mirrored: false })
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct EphemeralSwitch {
    ephemeral_enabled: bool,
    #[serde(skip_serializing_if = "Not::not")]
    mirrored: bool,
}

/// Enable or disable ephemeral queues.
///
/// A change applies to all nodes. While the switch is off, push, pop and configure fail with 503 `ephemeral_disabled`. Existing messages can
/// still be acknowledged, dropped and inspected.
#[utoipa::path(
    post, path = "/api/v1/system/ephemeral", tag = "administration", operation_id = "SetEphemeralSwitch",
    request_body = SwitchesRequest,
    responses(
        (status = 200, body = EphemeralSwitch, description = "The switch after the change"),
        (status = 400, body = ErrorResponse, description = "`enabled` is missing or is not a boolean"),
    ),
)]
async fn set_ephemeral(call: &Call<'_>, body: &[u8]) -> Handled {
    let Some(is_on) = read::body::<Object<SwitchesRequest>>(body)?.0.enabled else {
        return Err(ApiError::bad_request("\"enabled\" is required: set it to true or false"));
    };
    let flags =
        call.node()?.switches.set_flags(vec![(Flag::Ephemeral, is_on)], call.deadline()).await?;
    wire::ok(&EphemeralSwitch { ephemeral_enabled: flags.is_on(Flag::Ephemeral), mirrored: true })
}

fn shown(flags: Flags) -> Handled {
    // Of tenants with grants of their own there are none.
    wire::ok(&SwitchesResponse {
        kv_enabled: flags.is_on(Flag::Kv),
        timers_schedule_enabled: flags.is_on(Flag::TimersSchedule),
        timers_fire_enabled: flags.is_on(Flag::TimersFire),
        quota_tenants: 0,
        quota_age_ms: Null,
        quota_hot: 0,
    })
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SwitchesResponse {
    kv_enabled: bool,
    timers_schedule_enabled: bool,
    timers_fire_enabled: bool,
    quota_tenants: u64,
    quota_age_ms: Null,
    quota_hot: u64,
}

#[derive(Debug, Default, ToSchema)]
pub(crate) struct SwitchesRequest {
    kv: Option<bool>,
    #[serde(rename = "timersSchedule")]
    schedule: Option<bool>,
    #[serde(rename = "timersFire")]
    fire: Option<bool>,
    /// Required for the ephemeral queue switch. Not used otherwise.
    enabled: Option<bool>,
}

// Here `null` is no absence: it may have been meant as either.
fields!(SwitchesRequest, "an object of switches", {
    "kv" => kv as Some,
    "timersSchedule" => schedule as Some,
    "timersFire" => fire as Some,
    "enabled" => enabled as Some,
});
