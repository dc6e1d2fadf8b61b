//! Sends the requests of `queen_client` through a [`Node`].

use queen_client::{Request, RequestError, Transport};

use super::{Call, CallError, Node};

impl Transport for Node {
    fn send(&self, request: &Request) -> Result<Vec<u8>, RequestError> {
        let method = request.method.parse().map_err(|error| convert(CallError::invalid(&error)))?;
        let path: Vec<&str> = request.path.iter().map(String::as_str).collect();
        let mut call = Call::new(method, &path).within(request.timeout);
        call.headers.clone_from(&request.headers);
        call.body.clone_from(&request.body);
        for (name, value) in &request.query {
            call = call.query(name, value);
        }
        self.call(&call).map(|reply| reply.body).map_err(convert)
    }
}

fn convert(error: CallError) -> RequestError {
    let mut converted = RequestError::new(error.text);
    converted.status = error.status;
    converted.code = error.code;
    converted.is_from_broker = error.status.is_some() && !error.is_foreign;
    converted.is_invalid = error.is_invalid;
    converted.retry_after = error.retry_after;
    converted
}
