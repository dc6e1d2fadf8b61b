//! What a follower sends to its leader: config changes, because clients send them to any broker and do not follow a redirect; and
//! on a standby, the visits of producers.
//!
//! The follower checks the caller's permissions and writes the audit line. The leader trusts it, as it does with a push.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use queen_record::ids::{Tenant, Uuid};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use crate::call::Call;
use crate::configs::{self, Alteration};
use crate::error::{Code, Failure};
use crate::listener::Listener;
use crate::login::Caller;
use crate::response::message;
use crate::standby::{self, Visit};

const VISIT_WAIT: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
struct TenantTask {
    tenant: [u8; 16],
    #[serde(flatten)]
    task: Task,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Task {
    Alteration(Alteration),
    Visit(Visit),
}

#[derive(Serialize, Deserialize)]
struct Response {
    code: i16,
    message: Option<String>,
}

fn unreadable(error: impl std::fmt::Display) -> Failure {
    Failure::new(Code::UnknownServerError, format_args!("cannot forward the change: {error}"))
}

pub(crate) async fn send(call: &Call<'_>, alteration: Alteration) -> Result<(), Failure> {
    ask(call, Task::Alteration(alteration), call.server.options.write_timeout).await
}

pub(crate) async fn send_visit(call: &Call<'_>, visit: Visit) -> Result<(), Failure> {
    ask(call, Task::Visit(visit), VISIT_WAIT).await
}

async fn ask(call: &Call<'_>, task: Task, limit: Duration) -> Result<(), Failure> {
    let request = TenantTask { tenant: call.tenant.0.0, task };
    let request = serde_json::to_vec(&request).map_err(unreadable)?;
    let response = call.api.topics.forward_kafka(request, limit).await?;
    let Response { code, message } = serde_json::from_slice(&response).map_err(unreadable)?;
    Code::try_from_code(code).map_or(Ok(()), |code| Err(Failure { message, ..code.into() }))
}

/// A request is forwarded once: a node that no longer leads refuses it.
pub(crate) async fn respond(
    server: Arc<Listener>,
    request: Vec<u8>,
    reply: oneshot::Sender<Vec<u8>>,
) {
    let result = async {
        let TenantTask { tenant, task } = serde_json::from_slice(&request).map_err(unreadable)?;
        let caller = Caller::unlimited(Tenant(Uuid(tenant)));
        let call = Call::new(&server, &caller, SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)));
        let call = call.map_err(|_| Code::NotLeaderOrFollower)?;
        match task {
            Task::Alteration(alteration) => configs::store(&call, &alteration).await,
            Task::Visit(visit) => standby::judge(&call, visit).await,
        }
    };
    let result = result.await;
    let response = Response {
        code: result.as_ref().err().map_or(0, |failure| failure.code.code()),
        message: message(&result).map(|text| text.to_string()),
    };
    // The follower may have stopped waiting.
    drop(reply.send(serde_json::to_vec(&response).unwrap_or_default()));
}
