//! Everything around the cycle: its state, its logs, its clock and its callers, on one thread.

use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;

use parking_lot::RwLock;
use queen_cipher::Vault;
use queen_clock::Calendar;
use queen_cycle::{Command, Cycle, CycleLimits};
use queen_io::SimDisk;
use queen_lookup::{Lookup, Reader};
use queen_model::{AppendPayload, ClockReading, Effect, Entry, KINDS_VERSION};
use queen_planner_ingest::draft::{Route, Stamp};
use queen_planner_ingest::filter::DuplicateFilter;
use queen_qlog::{DurablePoint, EntryWrite, MessageWrite, Qlog};
use queen_record::ids::{EntryIndex, Micros};
use queen_record::layout::SYSTEM_LOG;
use queen_state::State;

use crate::client::Client;
use crate::commands::{Caller, Sender};
use crate::host::Host;
use crate::names::{Names, START, time};
use crate::retention;
use crate::words::{Words, micros};

/// The time between two plans.
const PLAN_US: i64 = 1000;
/// No command needs more plans, not even a pop that expires a long backlog.
/// A cycle that goes on has work that it never finishes.
const PLANS_MAX: usize = 3000;

/// How the logs behave.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Logs {
    /// Each lookup is answered in the next plan.
    Prompt,
    /// Nothing is in memory, and lookups wait for `answer`.
    Slow,
    /// Messages are applied, but not written.
    Losing,
}

pub(crate) struct Node {
    cycle: Cycle,
    state: Arc<RwLock<State>>,
    reader: Reader,
    disk: SimDisk,
    names: Names,
    host: Arc<Host>,
    client: Rc<Client>,

    /// The cluster version to which a line about jobs lets the node rise.
    version: u32,
    now: Micros,
    monotonic_us: i64,
    /// How far a doubted clock is ahead.
    doubted_us: i64,

    inputs: Vec<Command>,
    /// Those that wait for a response, each with its input line.
    callers: Vec<(String, Caller)>,
    lookups: Vec<Lookup>,
    logs: Logs,
    in_flight: VecDeque<(Entry, Vec<Route>)>,
    holds_entries: bool,
    /// Whether the output has only responses.
    pub(crate) is_quiet: bool,
    /// The latest input line.
    line: String,
    output: Vec<String>,
}

impl Node {
    /// A single node that has applied the entry which sets its cluster version.
    pub(crate) fn new() -> Self {
        let mut node = Self::empty();
        node.settle();
        node
    }

    fn empty() -> Self {
        let disk = SimDisk::new();
        let options = queen_qlog::Options { fsync_threads: 0, ..queen_qlog::Options::new("/qlog") };
        let (qlog, recovery) =
            Qlog::open(Arc::new(disk.clone()), options, &DurablePoint::default()).unwrap();
        recovery.for_each(&mut |_| Ok(())).unwrap();
        let state = State::new();
        let cycle = Cycle::new(&state, DuplicateFilter::default(), CycleLimits::default());
        let state = Arc::new(RwLock::new(state));
        let reader = Reader::new(qlog, Arc::new(Vault::without_key()));
        let host = Host::new(state.clone(), reader.clone());
        Self {
            cycle,
            state,
            reader,
            client: Client::new(host.clone()),
            host,
            disk,
            names: Names::default(),
            version: KINDS_VERSION,
            now: Micros(START.0 - PLAN_US),
            monotonic_us: 0,
            doubted_us: 0,
            inputs: Vec::new(),
            callers: Vec::new(),
            lookups: Vec::new(),
            logs: Logs::Prompt,
            in_flight: VecDeque::new(),
            holds_entries: false,
            is_quiet: false,
            line: String::new(),
            output: Vec::new(),
        }
    }

    /// Takes one input line. A command waits for the next plan.
    pub(crate) fn take(&mut self, line: &str) {
        line.clone_into(&mut self.line);
        let mut words = Words::new(line);
        match &*words.next() {
            "new-node" => *self = Self::empty(),
            "cluster" => self.cycle.set_confirms_leadership(true),
            "restored" => self.cycle.skip_key_versions(),
            "version" => self.version = words.next().parse().unwrap(),
            "quiet" => self.is_quiet = true,
            "verbose" => self.is_quiet = false,
            "hold" => self.holds_entries = true,
            "apply" => self.apply(),
            "slow" => self.set_logs(Logs::Slow),
            "losing" => self.set_logs(Logs::Losing),
            "answer" => self.answer_lookups(),
            "wait" => self.pass_time(micros(&words.next())),
            "jump" => self.now.0 += micros(&words.next()),
            "doubt" => self.doubted_us = micros(&words.next()),
            "retain" => {
                let said = retention::retain(self);
                self.output.push(said);
            }
            "reclaim" => {
                let said = retention::reclaim(&self.state, self.reader.qlog(), self.now);
                self.output.push(said.to_owned());
            }
            "leave" => drop(self.callers.pop().unwrap()),
            verb => {
                let number = self.host.next_number();
                let command = Sender { state: &self.state.read(), names: &mut self.names, number }
                    .command(verb, &mut words);
                let Some((command, caller)) = command else { return self.start_task(line) };
                self.inputs.push(command);
                self.callers.push((line.to_owned(), caller));
            }
        }
        words.finish();
    }

    pub(crate) fn storage(&self) -> (Arc<RwLock<State>>, Qlog) {
        (self.state.clone(), self.reader.qlog().clone())
    }

    pub(crate) fn now(&self) -> Micros {
        self.now
    }

    /// Plans the command of a background job, and all that follows from it.
    pub(crate) fn run(&mut self, command: Command) {
        self.inputs.push(command);
        self.output = self.settle();
    }

    /// Runs the task of a line until it has ended, or has sent its first command.
    fn start_task(&mut self, line: &str) {
        // A node starts at the floor, but the rules for jobs are those of the newest version.
        self.cycle.others_read(self.version);
        self.host.set_time(self.now);
        self.callers.push((line.to_owned(), self.client.start(line)));
        self.poll_callers();
        self.inputs.extend(self.host.take_commands());
    }

    /// Makes plans until the cycle has nothing to do, and returns what has happened.
    pub(crate) fn settle(&mut self) -> Vec<String> {
        let mut plans = 0;
        while plans < PLANS_MAX {
            self.observe_clock();
            let is_due = self.cycle.next_due().is_some_and(|due| due.0 <= self.now.0 + PLAN_US);
            if !(is_due || !self.inputs.is_empty() || self.cycle.has_work(&self.state.read())) {
                // A task sends its next command only now, so that it sees all effects of the last.
                self.inputs = self.host.take_commands();
                if self.inputs.is_empty() {
                    return std::mem::take(&mut self.output);
                }
                plans = 0;
            }
            if self.cycle.is_draining() {
                self.output.push("no plan until the entries in flight are applied".to_owned());
                return std::mem::take(&mut self.output);
            }
            self.plan();
            plans += 1;
        }
        panic!("the cycle does not come to rest: {:#?}", self.output);
    }

    fn plan(&mut self) {
        self.pass_time(PLAN_US);
        self.observe_clock();
        let now = self.now.max(Micros(self.cycle.last_time(&self.state.read()).0 + 1));
        let entropy = &mut || self.host.next_number();
        let planned = self.cycle.plan(
            &self.state.read(),
            &self.reader,
            Stamp { now, entropy },
            self.inputs.drain(..),
        );
        if let Some((entry, routes)) = planned.entry {
            let index = self.state.read().applied().0 + 1 + self.in_flight.len() as u64;
            self.report(format!("entry {index} at {}", time(entry.now)));
            for effect in &entry.effects {
                let effect = self.names.effect(effect);
                self.report(format!("* {effect}"));
            }
            self.in_flight.push_back((entry, routes));
        }
        if !planned.lookups.is_empty() {
            self.report("asks the log".to_owned());
            self.lookups.extend(planned.lookups);
        }
        if self.cycle.take_damage().is_some() {
            self.output.push("reports damage".to_owned());
        }
        self.respond();
        while !self.holds_entries && !self.in_flight.is_empty() {
            self.apply();
        }
        if self.logs != Logs::Slow {
            self.answer_lookups();
        }
    }

    /// Applies the oldest entry in flight.
    fn apply(&mut self) {
        let (entry, routes) = self.in_flight.pop_front().unwrap();
        let index = self.state.read().applied().next();
        self.write(index, &entry, &routes);
        self.state.write().apply(index, 1, &entry).unwrap();
        self.host.data.views.applied(&self.state.read(), &entry);
        self.cycle.applied(&self.state.read(), index, &entry);
        if self.holds_entries {
            self.report(format!("entry {index} is applied"));
        }
        self.respond();
    }

    fn write(&self, index: EntryIndex, entry: &Entry, routes: &[Route]) {
        let qlog = self.reader.qlog();
        let mut messages = Vec::new();
        for (effect, route) in
            entry.effects.iter().zip(routes).filter(|_| self.logs != Logs::Losing)
        {
            if let (Effect::Append(append), Route::Partition(queue, id)) = (effect, route)
                && let AppendPayload::Stored { bytes, compressed, .. } = &append.payload
            {
                messages.push(MessageWrite {
                    log: qlog.log_of(*queue, Some(*id)),
                    partition: append.id,
                    base: append.base,
                    created: append.created,
                    hashes: &append.hashes,
                    payload: bytes,
                    compressed: *compressed,
                });
            }
        }
        let mut logs: Vec<_> = messages.iter().map(|it| it.log).chain([SYSTEM_LOG]).collect();
        logs.sort_unstable();
        logs.dedup();
        let mut bytes = Vec::new();
        entry.encode(&mut bytes);
        let write = EntryWrite {
            index,
            term: 0,
            now: entry.now,
            bytes: &bytes,
            logs: &logs,
            messages: &messages,
        };
        qlog.sync(&qlog.append(&[write]).unwrap()).unwrap();
    }

    fn respond(&mut self) {
        self.cycle.release();
        self.poll_callers();
    }

    /// Shows the responses that have arrived. Tasks run meanwhile.
    fn poll_callers(&mut self) {
        self.callers.retain_mut(|(line, caller)| {
            let Some(response) = caller(&mut self.names) else { return true };
            let is_obvious = self.is_quiet && *line == self.line;
            let prefix = if is_obvious { String::new() } else { format!("{line}: ") };
            self.output.extend(response.lines().map(|text| format!("< {prefix}{text}")));
            false
        });
    }

    /// Shows what the cycle does, unless the transcript is quiet.
    fn report(&mut self, line: String) {
        if !self.is_quiet {
            self.output.push(line);
        }
    }

    fn set_logs(&mut self, logs: Logs) {
        self.logs = logs;
        self.disk.set_cold(logs == Logs::Slow);
    }

    fn answer_lookups(&mut self) {
        let answers = self.lookups.drain(..).map(|lookup| self.reader.look_up(lookup));
        self.inputs.extend(answers.map(Command::Answer));
    }

    fn pass_time(&mut self, micros: i64) {
        self.now.0 += micros;
        self.monotonic_us += micros;
    }

    fn observe_clock(&mut self) {
        let now = self.now;
        self.cycle.observe_clock(ClockReading { now, monotonic_us: self.monotonic_us, step_us: 0 });
        self.cycle.observe_calendar(Calendar {
            now,
            trusted: now,
            doubted: Micros(now.0 + self.doubted_us),
        });
        self.cycle.clock(now);
        self.host.set_time(now);
    }
}
