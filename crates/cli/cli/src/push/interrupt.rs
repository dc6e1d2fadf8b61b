//! The counts of a running push, which are also printed after SIGINT or SIGTERM.
//!
//! The main thread can be blocked on its input or on the node, so another thread prints them. It then ends the process by
//! the same signal, so that a calling shell script stops too.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{io, thread};

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use signal_hook::low_level::{emulate_default_handler, exit};

use super::tally::{Answer, Progress, Tally};
use crate::failure::Failure;
use crate::note;
use crate::output::print_line;

/// How long an interrupted push waits for the response to the batch that it has sent.
const RESPONSE_WAIT: Duration = Duration::from_secs(2);

pub(super) struct Ledger {
    /// Set by the signal handler itself. Ctrl-C also ends the program that writes the input, whose last line may be cut off.
    is_interrupted: Arc<AtomicBool>,
    state: Mutex<State>,
    recorded: Condvar,
}

struct State {
    tally: Tally,
    progress: Progress,
    is_sending: bool,
    /// The first line of the batch in flight, or else the last line of the latest batch.
    line: Option<u64>,
    is_finished: bool,
}

impl Ledger {
    pub(super) fn start(verb: &'static str) -> Result<Arc<Self>, Failure> {
        let state = State {
            tally: Tally { verb, ..Tally::default() },
            progress: Progress::new(),
            is_sending: false,
            line: None,
            is_finished: false,
        };
        let (is_interrupted, recorded) = (Arc::default(), Condvar::new());
        let ledger = Arc::new(Self { is_interrupted, state: Mutex::new(state), recorded });
        Arc::clone(&ledger)
            .watch()
            .map_err(|error| Failure::said(format!("cannot handle signals: {error}")))?;
        Ok(ledger)
    }

    /// Call it before sending a batch that starts on this line. After a signal it does not return.
    pub(super) fn begin(&self, line: Option<u64>) {
        let mut state = self.lock_unless_interrupted();
        (state.is_sending, state.line) = (true, line);
    }

    /// Counts the results of a batch, each with its input line.
    pub(super) fn record(&self, results: impl Iterator<Item = (Answer, Option<u64>)>) {
        let state = &mut *self.lock();
        for (answer, line) in results {
            state.tally.count(answer, line);
            state.line = line;
        }
        state.is_sending = false;
        state.progress.show(&state.tally);
        self.recorded.notify_all();
    }

    /// Returns the counts for the caller to print. After a signal it does not return.
    pub(super) fn finish(&self) -> Tally {
        let mut state = self.lock_unless_interrupted();
        state.is_finished = true;
        state.progress.end();
        std::mem::take(&mut state.tally)
    }

    fn watch(self: Arc<Self>) -> io::Result<()> {
        let mut signals = Signals::new([SIGINT, SIGTERM])?;
        for signal in [SIGINT, SIGTERM] {
            signal_hook::flag::register(signal, Arc::clone(&self.is_interrupted))?;
        }
        thread::Builder::new().spawn(move || {
            if let Some(signal) = signals.forever().next() {
                self.is_interrupted.store(true, SeqCst);
                self.report();
                // It returns only for an unknown signal.
                emulate_default_handler(signal).unwrap_or_default();
                exit(1);
            }
        })?;
        Ok(())
    }

    fn report(&self) {
        let waited =
            self.recorded.wait_timeout_while(self.lock(), RESPONSE_WAIT, |it| it.is_sending);
        let (state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        if state.is_finished {
            return;
        }
        state.progress.end();
        for result in [print_line(&state.tally.summary()), state.tally.refusals()] {
            if let Err(Failure::Said(text)) = result {
                note(&text);
            }
        }
        note(&match (state.is_sending, state.line) {
            (true, Some(line)) => {
                format!("interrupted: the lines from {line} on may not be in the queue")
            }
            (true, None) => "interrupted: the message may not be in the queue".to_owned(),
            (false, Some(line)) => {
                format!("interrupted: the last message sent starts on line {line}")
            }
            (false, None) => "interrupted".to_owned(),
        });
    }

    fn lock_unless_interrupted(&self) -> MutexGuard<'_, State> {
        let state = self.lock();
        if !self.is_interrupted.load(SeqCst) {
            return state;
        }
        drop(state);
        loop {
            thread::park();
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
