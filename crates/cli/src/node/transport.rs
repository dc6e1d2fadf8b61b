//! Sends the requests of `queen_client` through a [`Node`], which has the command line's token, TLS files and messages.

use std::sync::Arc;

use queen_client::{Attempt, BoxFuture, Error, ErrorKind, Transport};

use super::{Call, CallError, Node};

pub(crate) struct NodeTransport(pub(crate) Arc<Node>);

impl Transport for NodeTransport {
    fn send<'a>(&'a self, attempt: Attempt<'a>) -> BoxFuture<'a, Result<Vec<u8>, Error>> {
        Box::pin(async move {
            let request = attempt.request;
            let method =
                request.method.parse().map_err(|error| convert(CallError::invalid(&error)))?;
            let path: Vec<&str> = request.path.iter().map(String::as_str).collect();
            let mut call = Call::new(method, &path).within(attempt.timeout);
            call.headers.clone_from(&request.headers);
            call.body.clone_from(&request.body);
            for (name, value) in &request.query {
                call = call.query(name, value);
            }
            let node = Arc::clone(&self.0);
            let reply =
                tokio::task::spawn_blocking(move || node.call(&call).map_err(convert)).await;
            Ok(reply.map_err(|error| Error::no_response(error.to_string()))??.body)
        })
    }
}

fn convert(error: CallError) -> Error {
    let mut converted = match error.status {
        Some(status) => Error::from_status(status, error.code, !error.is_foreign, error.text),
        None if error.is_invalid => Error::new(ErrorKind::Invalid, error.text),
        None => Error::no_response(error.text),
    };
    converted.retry_after = error.retry_after;
    converted
}
