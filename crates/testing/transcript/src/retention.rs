//! The background jobs that remove messages and free their space. They run only when a line asks.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use queen_cycle::{Command, CycleLimits};
use queen_io::ManualClock;
use queen_qlog::Qlog;
use queen_reclaim::cleanup::{Cleaner, Source, Task};
use queen_reclaim::retention::{Scanner, ScannerOptions};
use queen_reclaim::{Options, Reclaimer, StateView};
use queen_record::ids::Micros;
use queen_state::State;
use tokio::sync::oneshot::channel;

use crate::node::Node;

/// Enough for all that a transcript stores.
const STEPS: usize = 64;
/// A line with more finished jobs takes several steps.
const REMOVALS_MAX: usize = 100;

/// Runs retention, and returns what the partitions then have.
pub(crate) fn retain(node: &mut Node) -> String {
    let (state, qlog) = node.storage();
    let (source, terms) = (Source::new(&state, &qlog), CycleLimits::default().retention_terms());
    let options =
        ScannerOptions { interval_us: 0, partitions_per_s: u64::MAX, appends_max: 1000, terms };
    let (mut scanner, now) = (Scanner::new(options), node.now());
    let visits = scanner.walk(&state.read(), now, usize::MAX);
    let mut proposals: Vec<_> =
        visits.iter().filter_map(|visit| scanner.look(&qlog, visit, now).unwrap()).collect();
    for proposal in &mut proposals {
        source.correct(proposal).unwrap();
    }
    node.run(Command::Retention(proposals));
    let mut cleaner = Cleaner::new(Duration::ZERO, terms).with_limits(1, REMOVALS_MAX);
    for _ in 0..STEPS {
        match cleaner.step(source, &|_| Ok(None), node.now()).unwrap() {
            Some(Task::Compact(step)) => {
                let (reply, mut response) = channel();
                node.run(Command::Compact(step, reply));
                cleaner.compacted(response.try_recv().unwrap().unwrap(), node.now());
            }
            Some(Task::Trim(trims)) => node.run(Command::Trim(trims, channel().0)),
            None => {}
        }
    }
    let state = state.read();
    let mut counts = (0, 0);
    for (id, row) in state.partitions() {
        counts.0 += state.removals().message_count(id, row);
        counts.1 += row.retained_bytes;
    }
    format!("retained messages: {}, with {} bytes", counts.0, counts.1)
}

/// Seals and rewrites the log files, and tells by how much they have shrunk.
pub(crate) fn reclaim(state: &Arc<RwLock<State>>, qlog: &Qlog, now: Micros) -> &'static str {
    let logs = qlog.logs_from(queen_record::ids::LogId(0), usize::MAX);
    let bytes = || logs.iter().map(|log| qlog.log_bytes(*log).0).sum::<u64>();
    let before = bytes();
    for log in &logs {
        if let Some(active) = qlog.active_file(*log) {
            qlog.seal_early(*log, active.number).unwrap();
        }
    }
    let view = Box::new(StateView::new(state.clone(), qlog.layout()));
    let clock = Arc::new(ManualClock::new(now.0));
    let mut reclaimer = Reclaimer::new(qlog.clone(), view, clock, Options::new(64 << 20));
    for _ in 0..STEPS {
        while qlog.background().unwrap() {}
        qlog.point_written(&qlog.durable_point(state.read().applied()));
        assert!(reclaimer.pass(now).unwrap().damage.is_none());
    }
    match before / bytes().max(1) {
        0..2 => "the logs keep most of their size",
        2..5 => "the logs shrink to less than half",
        _ => "the logs shrink to less than a fifth",
    }
}
