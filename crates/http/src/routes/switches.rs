//! `/api/v1/system/kv-timers` and `/api/v1/system/ephemeral`: what an operator switches off and on, for every node at once.

use queen_api::{Api, CallError};
use queen_model::{Flag, Flags};
use serde::de::MapAccess;

use crate::app::Call;
use crate::error::{self, Answer, ApiError};
use crate::json::Json;
use crate::read::{self, Fields, Object, unknown};
use crate::routes::Op;

/// How keys and timers stand.
pub(super) fn kv_timers<A: Api>(call: &Call<'_, A>) -> Result<Answer, ApiError> {
    Ok(shown(call.api()?.flags()))
}

/// Turns those of keys and timers.
pub(super) async fn set_kv_timers<A: Api>(
    call: &Call<'_, A>,
    body: &[u8],
) -> Result<Answer, ApiError> {
    let asked = read::body::<Object<Asked>>(body)?.0;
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
    Ok(shown(call.api()?.set_flags(set, call.deadline()).await?))
}

/// How queues in memory stand.
pub(super) fn ephemeral<A: Api>(call: &Call<'_, A>) -> Result<Answer, ApiError> {
    let is_on = call.api()?.flags().is_on(Flag::Ephemeral);
    let mut json = Json::new();
    json.raw("{").field("ephemeralEnabled").bool(is_on).raw("}");
    Ok(error::ok(json))
}

/// Turns that of queues in memory.
pub(super) async fn set_ephemeral<A: Api>(
    call: &Call<'_, A>,
    body: &[u8],
) -> Result<Answer, ApiError> {
    let Some(is_on) = read::body::<Object<Asked>>(body)?.0.enabled else {
        return Err(ApiError::bad_request("\"enabled\" is missing: true or false"));
    };
    let flags = call.api()?.set_flags(vec![(Flag::Ephemeral, is_on)], call.deadline()).await?;
    let mut json = Json::new();
    json.raw("{").field("ephemeralEnabled").bool(flags.is_on(Flag::Ephemeral));
    json.field("mirrored").bool(true).raw("}");
    Ok(error::ok(json))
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

fn shown(flags: Flags) -> Answer {
    let mut json = Json::new();
    json.raw("{").field("kvEnabled").bool(flags.is_on(Flag::Kv));
    json.field("timersScheduleEnabled").bool(flags.is_on(Flag::TimersSchedule));
    json.field("timersFireEnabled").bool(flags.is_on(Flag::TimersFire));
    // Of tenants with grants of their own there are none.
    json.field("quotaTenants").u64(0).field("quotaAgeMs").null().field("quotaHot").u64(0);
    json.raw("}");
    error::ok(json)
}

#[derive(Debug, Default)]
struct Asked {
    kv: Option<bool>,
    schedule: Option<bool>,
    fire: Option<bool>,
    enabled: Option<bool>,
}

impl<'de> Fields<'de> for Asked {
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
