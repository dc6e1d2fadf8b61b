//! The background jobs of a node, and the thread that drives one.
//!
//! A job is a value with a `step`. The simulator calls the same steps (`stepped.rs`), so a job
//! reads only Tokio's time and the node's clock, and draws no random numbers.

mod events;
mod idle;
mod logs;

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::JoinHandle;
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, bounded, select_biased};
use metrics::Recorder;
use queen_cycle::{Command, Reply};
use queen_io::{Clock, Disk};
use queen_qlog::SealedLogFile;
use queen_reclaim::{Reclaimer, StateView};
use queen_service::Node;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::cleanup::Cleaner;
use crate::digest::Digests;
use crate::erasure::Eraser;
use crate::erasure::files::Sweeper;
use crate::letter_limits::LetterLimits;
use crate::local::LocalNode;
use crate::metrics::CompactionMetrics;
use crate::options::NodeOptions;
use crate::reclaim::Reclaim;
use crate::retention::Retention;
use crate::scrub::LogScrub;
use crate::shared::Shared;
use crate::space::{Ballast, SpaceWatch};
use crate::storage::StorageOptions;
use crate::{erasure, reclaim, retention, scrub, space};
use events::EventWriter;
pub(crate) use idle::{Activity, Idleness};
use logs::LogUpkeep;

/// The wait of a job that has nothing to do until it is woken.
pub(crate) const UNTIL_WOKEN: Duration = Duration::from_hours(1);

/// The wait of an idle node's job that also watches something other than the log.
pub(crate) const IDLE_LOOK: Duration = Duration::from_secs(1);

/// Background work in steps. A step never waits for another thread.
pub(crate) trait Job: Send {
    /// The time before the first step.
    fn first_wait(&self) -> Duration {
        Duration::ZERO
    }

    /// Returns the time until the next step, or `None` if the job has ended. The next step comes
    /// sooner only if `cx` is woken.
    fn step(&mut self, now: Instant, cx: &mut Context<'_>) -> Option<Duration>;
}

/// A job with the name of its thread.
pub(crate) type NamedJob = (&'static str, Box<dyn Job>);

/// The reply to a command of a job.
pub(crate) struct Awaited<T>(oneshot::Receiver<Result<T, queen_api::CallError>>);

impl<T> Awaited<T> {
    pub(crate) fn ask(node: &LocalNode, command: impl FnOnce(Reply<T>) -> Command) -> Self {
        let (reply, response) = oneshot::channel();
        node.submit_own(command(reply));
        Self(response)
    }

    /// The result is `None` if this node has stopped leading. The next leader continues.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<T>> {
        std::pin::Pin::new(&mut self.0).poll(cx).map(|reply| reply.ok()?.ok())
    }
}

/// What the jobs of a starting node are made of. The checkpoint job is made apart.
pub(crate) struct JobParts<'a> {
    pub(crate) shared: &'a Shared,
    pub(crate) options: &'a NodeOptions,
    pub(crate) storage: &'a StorageOptions,
    pub(crate) recorder: &'a dyn Recorder,
}

impl JobParts<'_> {
    /// The jobs that prepare log files, watch free space and reclaim it.
    pub(crate) fn disk_upkeep(&self, disk: Arc<dyn Disk>, clock: Arc<dyn Clock>) -> Vec<NamedJob> {
        let Self { shared, options, storage, .. } = *self;
        let qlog = shared.data.reader.qlog();
        let lifecycle = &shared.node.lifecycle;
        let logs = LogUpkeep {
            qlog: qlog.clone(),
            damage: shared.damage.clone(),
            lifecycle: lifecycle.clone(),
            progress: shared.progress.clone(),
            idleness: Idleness::default(),
        };
        let handles = space::Handles {
            state: shared.data.state.clone(),
            gate: shared.node.disk_gate.clone(),
            progress: shared.progress.clone(),
            disk: disk.clone(),
        };
        let space =
            SpaceWatch::new(handles, storage.has_ballast.then(|| Ballast::of(&options.dir)));
        let view = StateView::new(shared.data.state.clone(), qlog.layout());
        let reclaimer = Reclaimer::new(qlog.clone(), Box::new(view), clock, options.reclaim)
            .reporting_to(shared.usage.id_bytes.clone());
        let sweeper = Sweeper::new(
            shared.data.state.clone(),
            shared.erasures.clone(),
            (disk, options.dir.clone()),
        );
        let handles = reclaim::Handles {
            clock: shared.data.clock.clone(),
            metrics: shared.metrics.clone(),
            lifecycle: lifecycle.clone(),
            damage: shared.damage.clone(),
        };
        vec![
            ("qlog-background", Box::new(logs)),
            ("disk-space", Box::new(space)),
            ("reclaim", Box::new(Reclaim::new(handles, reclaimer, sweeper))),
        ]
    }

    /// The jobs that compare the state with other members, and read the logs to find damage.
    pub(crate) fn verification(&self, unverified: Vec<SealedLogFile>) -> Vec<NamedJob> {
        let Self { shared, options, storage, .. } = *self;
        let mut jobs: Vec<NamedJob> = Vec::new();
        if options.cluster.is_some() {
            let state = shared.data.state.clone();
            let digests = Digests::new(
                state,
                shared.node.clone(),
                shared.progress.clone(),
                options.digest_every,
            );
            jobs.push(("digest", Box::new(digests)));
        }
        if options.scrub.bytes_per_second > 0 {
            let handles = scrub::Handles {
                qlog: shared.data.reader.qlog().clone(),
                metrics: shared.metrics.clone(),
                damage: shared.damage.clone(),
            };
            let rate = storage.verify_bytes_per_second;
            jobs.push(("scrub", Box::new(LogScrub::new(handles, options.scrub, unverified, rate))));
        }
        jobs
    }

    /// The jobs that expire dead letters and messages, carry out erasures, and store events.
    pub(crate) fn expiry(&self) -> Vec<NamedJob> {
        let Self { shared, options, storage, recorder } = *self;
        let mut jobs: Vec<NamedJob> = Vec::new();
        let (data, node) = (&shared.data, &shared.node);
        if let Some(limits) = LetterLimits::new(data.clone(), node.clone(), storage, recorder) {
            jobs.push(("dlq-limits", Box::new(limits)));
        }
        if let Some(retention) = options.retention {
            let handles = retention::Handles {
                data: data.clone(),
                node: node.clone(),
                metrics: shared.metrics.clone(),
                compaction: CompactionMetrics::new(recorder),
                damage: shared.damage.clone(),
                progress: shared.progress.clone(),
            };
            let scanner = retention.scanner(&options.cycle);
            let cleaner = Cleaner::new(retention.interval, options.cycle.retention_terms());
            jobs.push(("retention", Box::new(Retention::new(handles, scanner, cleaner))));
        }
        let handles = erasure::Handles {
            state: data.state.clone(),
            service: shared.service.clone(),
            lifecycle: node.lifecycle.clone(),
            erasures: shared.erasures.clone(),
            progress: shared.progress.clone(),
        };
        jobs.push(("erasure", Box::new(Eraser::new(handles))));
        jobs.push(("events", Box::new(EventWriter::new(shared, recorder))));
        jobs
    }
}

pub(crate) fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    std::thread::Builder::new().name(format!("queen-{name}")).spawn(run)
}

/// Steps a job on this thread until it ends, or the sender of `stopped` is dropped.
pub(crate) fn run(mut job: Box<dyn Job>, stopped: &Receiver<()>) {
    let (signal, woken) = bounded(1);
    let waker = Waker::from(Arc::new(Signal(signal)));
    let mut next = Some(job.first_wait());
    while let Some(wait) = next {
        select_biased! {
            recv(stopped) -> _ => return,
            recv(woken) -> _ => {}
            default(wait) => {}
        }
        next = job.step(Instant::now(), &mut Context::from_waker(&waker));
    }
}

struct Signal(Sender<()>);

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        // A full channel wakes the thread already, and a closed one has none.
        let _is_sent = self.0.try_send(());
    }
}
