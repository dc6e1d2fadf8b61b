//! A client's connection, with the options and the tasks that its calls and workers share.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

pub(crate) use queen_client_connection::connection::{Backoff, RETRY_AFTER_MIN, not_sent, version};
use queen_client_connection::connection::{Connection as Nodes, Options};

use crate::client::ClientOptions;
use crate::error::Error;
use crate::transport::Transport;
use crate::worker::ack_pool::AckPool;
use crate::worker::cancels::Watch;
use crate::worker::progress;

pub(crate) struct Connection {
    nodes: Arc<Nodes>,
    pub(crate) options: ClientOptions,
    pub(crate) acks: AckPool,
    pub(crate) watch: Watch,
    pub(crate) progress: progress::Writer,
}

impl Connection {
    pub(crate) fn new(
        urls: Vec<String>,
        options: ClientOptions,
        transport: Box<dyn Transport>,
    ) -> Result<Arc<Self>, Error> {
        let ClientOptions { timeout, deadline, max_pause, batch_size, .. } = options;
        let (token, shares_requests) = (options.token.clone(), batch_size > 1);
        let requests = Options { token, timeout, deadline, max_pause, shares_requests };
        let nodes = Nodes::new(urls, requests, transport)?;
        let (watch, progress) = (Watch::default(), progress::Writer::default());
        Ok(Arc::new(Self { nodes, options, acks: AckPool::default(), watch, progress }))
    }
}

impl Deref for Connection {
    type Target = Nodes;

    fn deref(&self) -> &Nodes {
        &self.nodes
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.nodes.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use futures_util::FutureExt;
    use queen_client_connection::connection::TURNS;

    use super::*;
    use crate::lock;
    use crate::transport::{Attempt, BoxFuture};

    /// Counts the requests that it gets, and responds only to `/health`.
    struct Hanging(Arc<Mutex<usize>>);

    impl Transport for Hanging {
        fn send<'a>(&'a self, attempt: Attempt<'a>) -> BoxFuture<'a, Result<Vec<u8>, Error>> {
            if attempt.request.path == ["health"] {
                return Box::pin(std::future::ready(Ok(br#"{"raft": {"kinds": 99}}"#.to_vec())));
            }
            *lock(&self.0) += 1;
            Box::pin(std::future::pending())
        }
    }

    #[tokio::test]
    async fn calls_that_every_job_can_make_take_turns() {
        let requests = Arc::<Mutex<usize>>::default();
        let (urls, transport) = (["http://127.0.0.1:1"], Hanging(Arc::clone(&requests)));
        let client =
            crate::Client::with_transport(urls, ClientOptions::default(), transport).unwrap();
        let read = || Box::pin(tokio::task::coop::unconstrained(client.kv("ns").get::<u8>("key")));
        let mut reads: Vec<_> = (0..2 * TURNS).map(|_| read()).collect();
        for ended in 0..2 {
            assert!(reads.iter_mut().all(|read| read.now_or_never().is_none()));
            assert_eq!(*lock(&requests), TURNS + ended);
            drop(reads.remove(0));
        }
    }
}
