//! Runs a worker as the main task of a service.

use std::io;

use tokio::task::JoinSet;

use super::Worker;
use crate::error::{Error, ErrorKind};

impl Worker {
    /// As [`Worker::run`], and stops gracefully on SIGTERM or SIGINT, also as process 1 of a container. A second signal
    /// cancels the running jobs.
    ///
    /// Tokio never removes a signal handler, so these signals no longer end the process after it has returned.
    pub async fn serve(self) -> Result<(), Error> {
        // On the library's runtime, so that handlers that block the application's cannot delay the stop.
        let background = self.connection.background()?;
        let listening = {
            let _entered = background.enter();
            Signals::listen()
        };
        let mut signals = listening.map_err(|error| {
            Error::new(ErrorKind::Other, format!("cannot handle signals: {error}"))
        })?;
        let (control, mut listener) = (self.control(), JoinSet::new());
        let obey = async move {
            signals.next().await;
            control.stop();
            tracing::info!("stopping after the running jobs; a second signal cancels them");
            signals.next().await;
            control.abort();
        };
        // Dropping the set ends the task.
        listener.spawn_on(obey, &background);
        self.run().await
    }
}

#[cfg(unix)]
struct Signals([tokio::signal::unix::Signal; 2]);

#[cfg(unix)]
impl Signals {
    fn listen() -> io::Result<Self> {
        use tokio::signal::unix::{SignalKind, signal};
        Ok(Self([signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?]))
    }

    async fn next(&mut self) {
        let [terminate, interrupt] = &mut self.0;
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    }
}

#[cfg(windows)]
struct Signals(tokio::signal::windows::CtrlC);

#[cfg(windows)]
impl Signals {
    fn listen() -> io::Result<Self> {
        tokio::signal::windows::ctrl_c().map(Self)
    }

    async fn next(&mut self) {
        self.0.recv().await;
    }
}
