//! Runs the handler of a request on this node.

use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use queen_api::{CallError, WriteHold};
use queen_http_core::call::Call;
use queen_http_core::error::{Answer, ApiError, Handled};
use queen_http_core::read::without_bom;
use queen_http_core::route::{Arguments, Handler, Matched, Rules};
use tokio::time::{Instant, sleep};

use crate::{parameters, routes};

/// How often a held write checks whether the cluster accepts it.
const HOLD_POLL: Duration = Duration::from_millis(20);

/// The handlers of all routes.
static HANDLERS: LazyLock<Vec<Handler>> = LazyLock::new(|| {
    let mut list = Vec::new();
    routes::handlers(&mut list);
    list
});

/// Runs a request, and holds it while the cluster refuses writes only for a moment.
pub(crate) async fn run(call: &Call<'_>, matched: &Matched, body: Bytes) -> Handled {
    let (body, route) = (without_bom(body)?, matched.route);
    parameters::check(route, &call.query, &body)?;
    let handler = HANDLERS.get(route.handler).ok_or_else(ApiError::panicked)?;
    let (arguments, began) = (Arguments { matched, body: &body }, Instant::now());
    let answer = match handler(call, arguments).await {
        Err(refusal) if refusal.is_standby() => {
            Box::pin(hold(call, (*handler, arguments), began, refusal)).await
        }
        result => result,
    }?;
    match answer.body().bytes_without_room() {
        Some(bytes) => Box::pin(with_room(call, &route.rules, answer, bytes)).await,
        None => Ok(answer),
    }
}

/// Takes room in the budget for a large response whose handler has reserved none. Only a read can
/// still be refused.
async fn with_room(call: &Call<'_>, rules: &Rules, mut answer: Answer, bytes: u64) -> Handled {
    let room =
        if rules.is_change() { call.room_for_done(bytes).await } else { call.room(bytes).await? };
    answer.body_mut().set_room(room);
    Ok(answer)
}

/// Continues a request that got `refusal`, with the code `standby`: during a switchover, or while a restarted source asks its standby.
async fn hold(
    call: &Call<'_>,
    (handler, arguments): (Handler, Arguments<'_>),
    began: Instant,
    mut refusal: ApiError,
) -> Handled {
    let (api, refused) = (call.gate.group(call.group)?, Instant::now());
    // The client may have tried the standby before this long poll, and would not try it again within the same call.
    if let Some(poll) = arguments.matched.route.rules.long_poll
        && api.standby.was_demoted_within(refused - began)
    {
        return (poll.empty)(&call.query);
    }
    loop {
        match api.standby.write_hold(refused.elapsed()) {
            WriteHold::Wait => sleep(HOLD_POLL).await,
            WriteHold::Retry => {
                sleep(HOLD_POLL).await;
                match handler(call, arguments).await {
                    Err(error) if error.is_standby() => refusal = error,
                    result => return result,
                }
            }
            WriteHold::Refuse => return Err(refusal),
        }
    }
}

/// Replaces a client error with "disabled" if the route's feature is switched off.
pub(crate) fn disabled_first(call: &Call<'_>, rules: &Rules, error: ApiError) -> ApiError {
    match (rules.switch, call.api()) {
        (Some(flag), Ok(api)) if error.is_callers() && !api.flags().is_on(flag) => {
            CallError::Disabled(flag).into()
        }
        _ => error,
    }
}
