//! `/api/v1/system/kv-timers` and `/api/v1/system/ephemeral`: what an operator switches off and on, for every node at once.

use std::ops::Not;

use queen_api::{Api, CallError};
use queen_model::{Flag, Flags};
use serde::Serialize;
use serde::de::MapAccess;
use utoipa::ToSchema;

use crate::call::Call;
use crate::error::{Answer, ApiError};
use crate::read::{self, Fields, Object, unknown};
use crate::routes::Op;
use crate::routes::schemas::ErrorResponse;
use crate::wire::{self, Null};

/// Whether keys and timers are on.
#[utoipa::path(
    get, path = "/api/v1/system/kv-timers", tag = "switches",
    responses((status = 200, body = SwitchesResponse, description = "as this node's state has them, no older than the call")),
)]
pub(super) fn kv_timers<A: Api>(call: &Call<'_, A>) -> Result<Answer, ApiError> {
    shown(call.api()?.flags())
}

/// Switches keys and timers off and on, on every node at once.
///
/// All are on until somebody says otherwise, and what was said outlives restarts.
///
/// | switch | while it is off |
/// | --- | --- |
/// | `kv` | keys are neither read nor written, and locks neither granted nor renewed: 503 `kv_disabled`, in a transaction 403. Keys can be deleted and locks released; keys expire |
/// | `timersSchedule` | no timer is set: 503 `timers_disabled`, in a transaction 403. Timers can be looked at and taken back |
/// | `timersFire` | timers stay when they are due, and are pushed once it is on again |
///
/// ```json
/// {"timersFire":false}
/// ```
#[utoipa::path(
    post, path = "/api/v1/system/kv-timers", tag = "switches",
    request_body = SwitchesRequest,
    responses(
        (status = 200, body = SwitchesResponse, description = "as they are now"),
        (status = 400, body = ErrorResponse, description = "none is named, or it is no boolean"),
    ),
)]
pub(super) async fn set_kv_timers<A: Api>(
    call: &Call<'_, A>,
    body: &[u8],
) -> Result<Answer, ApiError> {
    let asked = read::body::<Object<SwitchesRequest>>(body)?.0;
    let given = [
        (Flag::Kv, asked.kv),
        (Flag::TimersSchedule, asked.schedule),
        (Flag::TimersFire, asked.fire),
    ];
    let set: Vec<_> = given.into_iter().filter_map(|(flag, is_on)| Some((flag, is_on?))).collect();
    if set.is_empty() {
        let text = "say what to switch: \"kv\", \"timersSchedule\" or \"timersFire\"";
        return Err(ApiError::bad_request(text));
    }
    shown(call.api()?.set_flags(set, call.deadline()).await?)
}

/// Whether queues in memory are on.
#[utoipa::path(
    get, path = "/api/v1/system/ephemeral", tag = "switches",
    responses((status = 200, body = EphemeralSwitch, description = "as this node's state has it, no older than the call")),
)]
pub(super) fn ephemeral<A: Api>(call: &Call<'_, A>) -> Result<Answer, ApiError> {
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

/// Switches queues in memory off and on, on every node at once.
///
/// Off, they take and give nothing and none is declared: 503 `ephemeral_disabled`. What is there can be acknowledged,
/// dropped and looked at.
#[utoipa::path(
    post, path = "/api/v1/system/ephemeral", tag = "switches",
    request_body = SwitchesRequest,
    responses(
        (status = 200, body = EphemeralSwitch, description = "as it is now"),
        (status = 400, body = ErrorResponse, description = "`enabled` is missing, or no boolean"),
    ),
)]
pub(super) async fn set_ephemeral<A: Api>(
    call: &Call<'_, A>,
    body: &[u8],
) -> Result<Answer, ApiError> {
    let Some(is_on) = read::body::<Object<SwitchesRequest>>(body)?.0.enabled else {
        return Err(ApiError::bad_request("\"enabled\" is missing: true or false"));
    };
    let flags = call.api()?.set_flags(vec![(Flag::Ephemeral, is_on)], call.deadline()).await?;
    wire::ok(&EphemeralSwitch { ephemeral_enabled: flags.is_on(Flag::Ephemeral), mirrored: true })
}

/// A call to what is switched off is told so, whatever else is wrong with it.
pub(crate) fn disabled_first<A: Api>(call: &Call<'_, A>, op: Op, refused: ApiError) -> ApiError {
    let flag = match op {
        Op::Kv | Op::KvGet | Op::KvPut | Op::KvNamespaces | Op::KvList | Op::Locks => Flag::Kv,
        Op::Timers => Flag::TimersSchedule,
        _ => return refused,
    };
    match call.api() {
        Ok(api) if refused.is_callers() && !api.flags().is_on(flag) => {
            CallError::Disabled(flag).into()
        }
        _ => refused,
    }
}

fn shown(flags: Flags) -> Result<Answer, ApiError> {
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
    /// For the ephemeral switch only, where it is required.
    enabled: Option<bool>,
}

impl<'de> Fields<'de> for SwitchesRequest {
    const NAME: &'static str = "an object of switches";

    fn field<A: MapAccess<'de>>(&mut self, name: &str, map: &mut A) -> Result<(), A::Error> {
        let slot = match name {
            "kv" => &mut self.kv,
            "timersSchedule" => &mut self.schedule,
            "timersFire" => &mut self.fire,
            "enabled" => &mut self.enabled,
            _ => return unknown(name, map),
        };
        // Here `null` is no absence: it may have been meant as either.
        *slot = Some(map.next_value()?);
        Ok(())
    }
}
