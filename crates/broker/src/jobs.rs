//! Starts the background threads, and gives each the handles that it needs.

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crossbeam_channel::Receiver;
use metrics::Recorder;
use parking_lot::Mutex;
use queen_cycle::Command;
use queen_io::{Clock, Disk};
use queen_lookup::{FilterRead, Lookup, Reader};
use queen_qlog::Qlog;
use queen_qlog::SealedLogFile;
use queen_reclaim::{Reclaimer, StateView};
use queen_store::Checkpoint;

use crate::backup::Stager;
use crate::cleanup::Cleaner;
use crate::damage::DamageReporter;
use crate::letter_limits::{self, LetterLimits};
use crate::lifecycle::Lifecycle;
use crate::metrics::CompactionMetrics;
use crate::options::NodeOptions;
use crate::retention::{self};
use crate::scrub::{self};
use crate::shared::Shared;
use crate::space::{self};
use crate::storage::StorageOptions;
use crate::{checkpoint, digest, erasure, reclaim};

/// The background threads of a starting node.
pub(crate) struct Jobs<'a> {
    pub(crate) shared: &'a Shared,
    pub(crate) options: &'a NodeOptions,
    pub(crate) storage: &'a StorageOptions,
    /// Disconnects when the node stops.
    pub(crate) stopped: Receiver<()>,
    pub(crate) threads: Vec<JoinHandle<()>>,
}

impl Jobs<'_> {
    fn start(
        &mut self,
        name: &str,
        run: impl FnOnce(&Receiver<()>) + Send + 'static,
    ) -> io::Result<()> {
        let stopped = self.stopped.clone();
        self.threads.push(spawn(name, move || run(&stopped))?);
        Ok(())
    }

    /// Ends, after a last checkpoint, when the core drops the sender of `due`.
    pub(crate) fn start_checkpoints(
        &mut self,
        store: Arc<Mutex<Box<dyn Checkpoint>>>,
        due: Receiver<()>,
        stager: Stager,
    ) -> io::Result<()> {
        let handles = checkpoint_handles(self.shared);
        let goals =
            checkpoint::Goals::new(self.options.durable_every, self.storage.memory_limit_bytes);
        let pace = self.options.store_scrub;
        self.start("checkpoint", move |_| {
            checkpoint::run(&handles, &store, &due, goals, pace, &stager);
        })
    }

    /// These end when the core drops the sender.
    pub(crate) fn start_lookups(
        &mut self,
        lookups: &Receiver<Lookup>,
        filter_reads: &Receiver<FilterRead>,
    ) -> io::Result<()> {
        self.start_readers("lookup", lookups, |reader, it| Command::Answer(reader.look_up(it)))?;
        self.start_readers("filter", filter_reads, |reader, it| {
            Command::FilterAnswer(reader.read_filtered(it))
        })
    }

    fn start_readers<Q: Send + 'static>(
        &mut self,
        name: &str,
        questions: &Receiver<Q>,
        answer: fn(&Reader, Q) -> Command,
    ) -> io::Result<()> {
        (0..self.options.lookup_threads.max(1)).try_for_each(|_| {
            let (reader, inbox) = (self.shared.reader.clone(), self.shared.inbox.clone());
            let questions = questions.clone();
            self.start(name, move |_| {
                while let Some(question) = queen_memory::receive(&questions)
                    && inbox.send_now(answer(&reader, question)).is_ok()
                {}
            })
        })
    }

    /// Compares the state with other members, and reads the logs to find damage.
    pub(crate) fn start_verification(&mut self, unverified: Vec<SealedLogFile>) -> io::Result<()> {
        let Self { shared, options, storage, .. } = *self;
        if options.cluster.is_some() {
            let handles = digest::Handles {
                state: shared.state.clone(),
                inbox: shared.inbox.clone(),
                lifecycle: shared.lifecycle.clone(),
            };
            let every = options.digest_every;
            self.start("digest", move |stopped| digest::run(&handles, every, stopped))?;
        }
        let pace = options.scrub;
        if pace.bytes_per_second > 0 {
            let handles = scrub::Handles {
                qlog: shared.reader.qlog().clone(),
                metrics: shared.metrics.clone(),
                damage: shared.damage.clone(),
            };
            let rate = storage.verify_bytes_per_second.max(pace.bytes_per_second);
            self.start("scrub", move |stopped| {
                scrub::verify_remaining(&handles, unverified, rate, stopped);
                scrub::run(&handles, pace, stopped);
            })?;
        }
        Ok(())
    }

    /// Expires dead letters, messages and ephemeral leases, and carries out erasures.
    pub(crate) fn start_expiry(&mut self, recorder: &dyn Recorder) -> io::Result<()> {
        let Self { shared, options, storage, .. } = *self;
        if let Some(limits) = LetterLimits::new(storage, recorder) {
            let handles = letter_limits::Handles {
                state: shared.state.clone(),
                clock: shared.clock.clone(),
                inbox: shared.inbox.clone(),
                lifecycle: shared.lifecycle.clone(),
            };
            self.start("dlq-limits", move |stopped| limits.run(&handles, stopped))?;
        }
        if let Some(retention) = options.retention {
            let handles = retention::Handles {
                reader: shared.reader.clone(),
                state: shared.state.clone(),
                clock: shared.clock.clone(),
                metrics: shared.metrics.clone(),
                compaction: CompactionMetrics::new(recorder),
                inbox: shared.inbox.clone(),
                lifecycle: shared.lifecycle.clone(),
                damage: shared.damage.clone(),
                proposals_waiting: shared.proposals_waiting.clone(),
            };
            let scanner = retention.scanner(&options.cycle);
            let cleaner = Cleaner::new(retention.interval, options.cycle.retention_terms());
            self.start("retention", move |stopped| {
                retention::run(&handles, scanner, cleaner, stopped);
            })?;
        }
        let handles = erasure::Handles {
            state: shared.state.clone(),
            reader: shared.reader.clone(),
            inbox: shared.inbox.clone(),
            lifecycle: shared.lifecycle.clone(),
            damage: shared.damage.clone(),
            erasures: shared.erasures.clone(),
            ids: crate::prepare::ClockIds::new(
                shared.clock.clone(),
                shared.state.read().last_time(),
            ),
        };
        self.start("erasure", move |stopped| erasure::run(&handles, stopped))?;
        let ephemeral = shared.ephemeral.clone();
        self.start("ephemeral", move |_| ephemeral.tend())
    }

    /// Prepares log files, watches free space and reclaims it.
    pub(crate) fn start_disk_upkeep(
        &mut self,
        disk: Arc<dyn Disk>,
        clock: Arc<dyn Clock>,
    ) -> io::Result<()> {
        let Self { shared, options, .. } = *self;
        let qlog = shared.reader.qlog().clone();
        let view = StateView::new(shared.state.clone(), qlog.layout());
        let reclaimer = Reclaimer::new(qlog.clone(), Box::new(view), clock, options.reclaim)
            .reporting_to(shared.id_bytes.clone());
        let (damage, lifecycle) = (shared.damage.clone(), shared.lifecycle.clone());
        self.start("qlog-background", move |stopped| {
            background(&qlog, &damage, &lifecycle, stopped);
        })?;
        let sweeper = erasure::files::Sweeper::new(
            shared.state.clone(),
            shared.erasures.clone(),
            (disk.clone(), options.dir.clone()),
        );
        let handles = space::Handles {
            state: shared.state.clone(),
            gate: shared.disk_gate.clone(),
            store_bytes: shared.store_bytes.clone(),
            disk,
            ballast: self.storage.has_ballast.then(|| space::Ballast::of(&options.dir)),
        };
        self.start("disk-space", move |stopped| space::run(handles, stopped))?;
        let handles = reclaim::Handles {
            clock: shared.clock.clone(),
            metrics: shared.metrics.clone(),
            lifecycle: shared.lifecycle.clone(),
            damage: shared.damage.clone(),
        };
        self.start("reclaim", move |stopped| reclaim::run(&handles, reclaimer, sweeper, stopped))
    }
}

pub(crate) fn checkpoint_handles(shared: &Shared) -> checkpoint::Handles {
    checkpoint::Handles {
        store_bytes: shared.store_bytes.clone(),
        erasures: shared.erasures.clone(),
        state: shared.state.clone(),
        qlog: shared.reader.qlog().clone(),
        metrics: shared.metrics.clone(),
        lifecycle: shared.lifecycle.clone(),
        durable: shared.durable.clone(),
        apply_us: shared.apply_us.clone(),
        account: shared.disk_gate.account.clone(),
    }
}

pub(crate) fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    std::thread::Builder::new().name(format!("queen-{name}")).spawn(run)
}

/// Makes next files ahead and writes side files; a node that appends nothing makes nothing.
fn background(
    qlog: &Qlog,
    reporter: &DamageReporter,
    lifecycle: &Lifecycle,
    stopped: &Receiver<()>,
) {
    const EVERY: Duration = Duration::from_millis(20);
    /// A pass visits every log, which takes milliseconds with thousands of queues.
    const REST_TIMES: u32 = 100;
    const PAUSE_MAX: Duration = Duration::from_millis(250);
    loop {
        let started = Instant::now();
        let did = qlog.background();
        let pause = (started.elapsed() * REST_TIMES).clamp(EVERY, PAUSE_MAX);
        for damage in qlog.damage_met() {
            drop(reporter.report(damage));
        }
        match did {
            Ok(true) => match stopped.try_recv() {
                Err(crossbeam_channel::TryRecvError::Empty) => continue,
                _ => return,
            },
            Ok(false) => {}
            Err(fault) => {
                tracing::error!("raft log writer poisoned: {fault}");
                lifecycle.fail_of_storage(&fault.to_string());
                return;
            }
        }
        queen_memory::release_if_requested();
        match stopped.recv_timeout(pause) {
            Err(crossbeam_channel::RecvTimeoutError::Timeout) => {}
            _ => return,
        }
    }
}
