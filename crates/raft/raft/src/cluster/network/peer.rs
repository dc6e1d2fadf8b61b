//! Typed requests to one member, over a connection that is opened on demand.

use std::io;
use std::time::Duration;

use super::connection::Connection;
use super::dial::Dialing;
use super::{CallFailed, Caller, Channel, kind};
use crate::cluster::wire::Wire;

/// A client of one member. All methods are cancel safe.
pub(crate) struct Peer {
    pub(super) caller: Caller,
    pub(super) target: u64,
    pub(crate) address: String,
    pub(super) connection: Option<Connection>,
    dialing: Option<Dialing>,
}

impl Peer {
    pub(crate) fn new(caller: Caller, target: u64, address: String) -> Self {
        Self { caller, target, address, connection: None, dialing: None }
    }

    /// Sends one control request and waits for its response. Fails after `idle_max` without progress.
    pub(crate) async fn call<A: Wire>(
        &mut self,
        kind: u8,
        message: impl FnOnce(&mut Vec<u8>),
        idle_max: Duration,
    ) -> Result<A, CallFailed> {
        self.connect().await?;
        self.send(Channel::Control, kind, message);
        self.receive(idle_max).await
    }

    /// Makes sure that there is an open connection with no request in flight.
    pub(crate) async fn connect(&mut self) -> Result<(), CallFailed> {
        if self.connection.as_mut().is_some_and(Connection::is_reusable) {
            return Ok(());
        }
        let Self { caller, target, address, connection, dialing } = self;
        if let Some(busy) = std::mem::replace(connection, caller.take_idle(*target, address)) {
            caller.keep_idle(*target, address.clone(), busy);
        }
        if connection.is_some() {
            *dialing = None;
            return Ok(());
        }
        let dialed =
            dialing.get_or_insert_with(|| caller.start_dial(*target, address.clone())).await;
        *dialing = None;
        *connection = Some(dialed.map_err(|_| CallFailed::Unreachable {
            target: *target,
            address: address.clone(),
            error: io::Error::other("this node is stopping"),
        })??);
        Ok(())
    }

    /// Queues a request behind those in flight. Without a connection, the next [`Peer::receive`] fails.
    pub(crate) fn send(&mut self, channel: Channel, kind: u8, message: impl FnOnce(&mut Vec<u8>)) {
        if let Some(connection) = &mut self.connection {
            connection.send(channel, self.caller.store.frames.encode(kind, message));
        }
    }

    /// Waits for the response to the oldest request in flight.
    pub(crate) async fn receive<A: Wire>(&mut self, idle_max: Duration) -> Result<A, CallFailed> {
        let target = self.target;
        let received = match &mut self.connection {
            Some(connection) => connection.receive(idle_max).await,
            None => Err(io::ErrorKind::NotConnected.into()),
        };
        let (kind, body) = received.map_err(|error| {
            self.connection = None;
            CallFailed::Broken { target, error }
        })?;
        if kind != kind::ANSWER {
            let reason = String::from_utf8_lossy(&body).into_owned();
            if kind == kind::REMOVED {
                self.caller.identity.refuse(&reason);
            }
            return Err(CallFailed::Remote { target, reason });
        }
        // It was carried out all the same.
        A::decode(body).map_err(|error| {
            let error = io::Error::new(io::ErrorKind::InvalidData, error.to_string());
            CallFailed::Broken { target, error }
        })
    }

    /// Whether another request fits a window of this size.
    pub(crate) fn has_room(&self, count_max: usize, bytes_max: usize) -> bool {
        self.connection.as_ref().is_some_and(|connection| {
            let (count, bytes) = connection.in_flight();
            count == 0 || connection.has_current_token() && count < count_max && bytes < bytes_max
        })
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        if let Some(connection) = self.connection.take() {
            self.caller.keep_idle(self.target, std::mem::take(&mut self.address), connection);
        }
    }
}
