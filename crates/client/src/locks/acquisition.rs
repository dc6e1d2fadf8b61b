//! Requests a lock, and releases one that is granted after its caller has left (rule L1).

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;

use tokio::runtime::Handle;

use super::{Permit, Response};
use crate::connection::Connection;
use crate::error::Error;
use crate::transport::{BoxFuture, Request};

type Call = BoxFuture<'static, Result<Permit, Error>>;

struct Acquisition {
    connection: Arc<Connection>,
    name: String,
    request: Request,
    is_wanted: AtomicBool,
}

/// Dropping it finishes its call in the background.
struct Pending {
    acquisition: Arc<Acquisition>,
    call: Option<Call>,
}

pub(super) async fn send(
    connection: &Arc<Connection>,
    name: &str,
    request: Request,
) -> Result<Permit, Error> {
    let acquisition = Arc::new(Acquisition {
        connection: Arc::clone(connection),
        name: name.to_owned(),
        request,
        is_wanted: AtomicBool::new(true),
    });
    let call = Box::pin(Arc::clone(&acquisition).call());
    let mut pending = Pending { acquisition, call: None };
    let result = pending.call.insert(call).await;
    pending.call = match &result {
        Err(error) if error.may_have_taken_effect => {
            Some(Box::pin(std::future::ready(Err(error.clone()))))
        }
        _ => None,
    };
    result
}

impl Acquisition {
    async fn call(self: Arc<Self>) -> Result<Permit, Error> {
        let (deadline, is_wanted) = (self.connection.deadline(), || self.is_wanted.load(SeqCst));
        let call = self.connection.call_while(deadline, &self.request, |_| true, is_wanted);
        call.await.map(|Response { results: [permit] }| permit)
    }

    async fn undo(&self, call: Call) -> Result<(), Error> {
        let permit = match call.await {
            Ok(permit) => permit,
            // A release needs the token, and a repetition gets the same permit.
            Err(error) if error.may_have_taken_effect => {
                let Response { results: [permit] } = self.connection.call(&self.request).await?;
                permit
            }
            Err(_) => return Ok(()),
        };
        if permit.is_granted {
            self.connection.call::<Response>(&permit.release(&self.name)).await?;
        }
        Ok(())
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        // Without a runtime, the lock expires.
        let (Some(call), Ok(runtime)) = (self.call.take(), Handle::try_current()) else { return };
        let acquisition = Arc::clone(&self.acquisition);
        acquisition.is_wanted.store(false, SeqCst);
        runtime.spawn(async move {
            if let Err(error) = acquisition.undo(call).await {
                let name = &acquisition.name;
                tracing::warn!("the lock {name:?} may be held until it expires: {error}");
            }
        });
    }
}
