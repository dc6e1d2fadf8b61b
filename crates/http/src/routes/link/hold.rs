//! Holds a write that the cluster refuses only for a moment: during a switchover, or while a restarted source asks its standby.

use std::time::Duration;

use bytes::Bytes;
use queen_api::{Api, WriteHold};
use tokio::time::{Instant, sleep};

use crate::call::Call;
use crate::error::{Answer, ApiError};
use crate::routes::{self, Route, pop};

const POLL: Duration = Duration::from_millis(20);

/// Continues a request that began at `began` and got `refusal`, with the code `standby`.
pub(crate) async fn hold<A: Api>(
    call: &Call<'_, A>,
    (route, body): (&Route, &Bytes),
    began: Instant,
    mut refusal: ApiError,
) -> Result<Answer, ApiError> {
    let (api, refused) = (call.gate.group(call.group)?, Instant::now());
    // The client may have tried the standby before this long poll, and would not try it again within the same call.
    if pop::is_about(route.spec.op) && api.was_demoted_within(refused - began) {
        return pop::nothing(route.spec.op, &call.query);
    }
    loop {
        match api.write_hold(refused.elapsed()) {
            WriteHold::Wait => sleep(POLL).await,
            WriteHold::Retry => {
                sleep(POLL).await;
                match routes::dispatch(call, route.clone(), body.clone()).await {
                    Err(error) if error.is_standby() => refusal = error,
                    answer => return answer,
                }
            }
            _ => return Err(refusal),
        }
    }
}
