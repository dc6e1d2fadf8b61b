//! Plans the jobs among the items of a push or a transaction.
//!
//! - J1: a job is a duplicate of a pending one-time timer, or of the newest message in the window,
//!   that has its partition, kind and ID. Unique, debounced and recurring jobs are never duplicates.
//!   For an unordered job, its lines and its former partitions at all levels count as one.
//! - J2: a job that was cancelled does not count, and neither does the one whose commit or
//!   checkpoint enqueues the new one.
//! - J3: a repeated call gets the result of its first attempt, whatever has become of its job
//!   (`calls.rs`).
//! - J4: a delayed job is judged when it is enqueued. Its timer is never dropped as a duplicate.

mod calls;
mod duplicates;
mod timers;

use std::collections::BTreeMap;

use queen_api::CallError;
use queen_cycle_core::{Round, Table};
use queen_model::{Flag, Refusal, RefusalKind};
use queen_ops::enqueue::{Home, JobStart, JobTerms, TimerVerdict};
use queen_planner::consume::Passes;
use queen_planner_ingest::caps::Earlier;
use queen_planner_ingest::overlay::Original;
use queen_planner_ingest::push::{HashQuestion, PushFacts, PushJudged, PushPart, PushVerdict};
use queen_planner_ingest::push::{Namesakes, Omission, Omissions, Place};
use queen_record::ids::PartitionId;

use crate::timers::Timers;

/// What becomes of an item.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Fate {
    /// The push decides it. It is no job, or one that is appended.
    Pushed,
    /// It becomes a timer.
    Timer,
    /// It is a duplicate of an earlier item of its part.
    SameAs(usize),
    /// It is a duplicate of a stored job.
    Duplicate(PushVerdict),
    /// An earlier attempt of its call had this result.
    Repeated(PushVerdict),
    /// Its batch does not store it as a message.
    LeftOut,
}

/// The decision on an item that is not simply appended.
#[derive(Debug)]
struct Decision {
    item: usize,
    fate: Fate,
    /// The seconds for which a row keeps the result.
    remembered_s: Option<i64>,
}

/// The decision on a part. It holds until something else is planned.
#[derive(Debug, Default)]
pub struct JudgedPart {
    /// The duplicates among its messages, and the jobs that are not appended.
    pub omitted: Omissions,
    /// In the order of the items.
    decisions: Vec<Decision>,
}

/// Why a part has no decision.
pub enum Undecided {
    /// The log of a partition must answer these questions first.
    NeedLog(PartitionId, Vec<HashQuestion>),
    /// The whole part is refused.
    Refused(Refusal),
}

/// Refuses jobs that the cluster cannot store now.
pub fn check<'p>(
    round: &Round<'_>,
    timers: &Timers,
    parts: impl Iterator<Item = &'p PushPart>,
) -> Result<(), CallError> {
    let jobs = parts.flat_map(|part| part.jobs.iter().flatten().map(move |job| (part, job)));
    for (part, job) in jobs {
        let Some(timer) = &job.timer else { continue };
        round.require(Flag::TimersSchedule)?;
        if let JobStart::Recurring(schedule) = &timer.start {
            let replaced = timers::replaced_by(round, timers, (part, job), timer);
            crate::timers::check_schedule(round, schedule, replaced)?;
        }
    }
    Ok(())
}

impl JudgedPart {
    /// The decision of the push, which leaves the jobs open.
    pub fn of(judged: PushJudged) -> Result<Self, Undecided> {
        match judged {
            PushJudged::Decided(omitted) => Ok(Self { omitted, decisions: Vec::new() }),
            PushJudged::NeedLog(id, questions) => Err(Undecided::NeedLog(id, questions)),
            PushJudged::Refused(refusal) => Err(Undecided::Refused(refusal)),
        }
    }

    /// Decides the jobs. `own` has the messages that the same transaction finishes (J2).
    pub fn with_jobs(
        mut self,
        round: &Round<'_>,
        timers: &Timers,
        (part, place, facts): (&PushPart, Place, &PushFacts),
        own: &Passes,
    ) -> Result<Self, Undecided> {
        let namesakes = Namesakes::new(
            round.state,
            round.overlay,
            round.hashes.filter(),
            round.now,
            place,
            facts,
        );
        let judge = duplicates::Judge { round, timers, part, queue: place.0, namesakes, own };
        let (mut asked, mut questions, mut earlier) = (None, Vec::new(), Table::default());
        for (at, (item, job)) in part.items.iter().zip(&part.jobs).enumerate() {
            let Some(job) = job else { continue };
            let needs_row = calls::needs_row(job, judge.namesakes.since.is_some());
            let known = match calls::first_result(round, job, needs_row) {
                Some(verdict) => Ok(Some(Fate::Repeated(verdict))),
                None => judge.known(at, job, needs_row),
            };
            let mut fate = match known {
                Ok(Some(fate)) => fate,
                Ok(None) if job.timer.is_some() => Fate::Timer,
                Ok(None) => Fate::Pushed,
                // One lookup is about one partition. The other questions come up again afterwards.
                Err((id, question)) => {
                    questions.extend((*asked.get_or_insert(id) == id).then_some(question));
                    continue;
                }
            };
            let is_new = matches!(fate, Fate::Pushed | Fate::Timer);
            if is_new && part.items.len() > 1 && judge.deduplicates(job) {
                let first = *earlier.entry((item.hash, job.kind)).or_insert(at);
                fate = if first == at { fate } else { Fate::SameAs(first) };
            }
            let remembered_s =
                calls::remembered_s(round, job, &fate, needs_row).map_err(Undecided::Refused)?;
            if fate != Fate::Pushed || remembered_s.is_some() || !job.replaced_keys.is_empty() {
                self.add(Decision { item: at, fate, remembered_s });
            }
        }
        asked.map_or(Ok(self), |id| Err(Undecided::NeedLog(id, questions)))
    }

    /// Leaves out an item that its batch does not store as a message.
    pub fn leave_out(&mut self, item: usize) {
        self.add(Decision { item, fate: Fate::LeftOut, remembered_s: None });
    }

    fn add(&mut self, decision: Decision) {
        if decision.fate != Fate::Pushed {
            self.omitted.set(decision.item, Omission::Job);
        }
        self.decisions.push(decision);
    }

    /// Stores the part. Its caps must have been checked.
    pub fn carry_out(
        &self,
        round: &mut Round<'_>,
        timers: &mut Timers,
        (part, place): (&PushPart, Place),
    ) -> Vec<PushVerdict> {
        let (mut context, draft) = round.ingest();
        #[expect(clippy::disallowed_methods, reason = "the caller has checked the caps")]
        let mut verdicts = context.carry_out_in(place, draft, part, &self.omitted);
        for decision in &self.decisions {
            let first = |at: usize| verdicts.get(at).cloned();
            let verdict = decision.carry_out(round, timers, part, first);
            if let Some((slot, verdict)) = verdicts.get_mut(decision.item).zip(verdict) {
                *slot = verdict;
            }
        }
        verdicts
    }

    /// For a part whose messages a cap has refused. Stores its timers, and as many jobs of a line as
    /// have room, because those do not depend on each other. Returns the results of the items that
    /// are not refused, and the refusal of the others.
    pub fn carry_out_capped(
        &self,
        round: &mut Round<'_>,
        timers: &mut Timers,
        (part, place): (&PushPart, Place),
        mut refusal: Refusal,
    ) -> (BTreeMap<usize, PushVerdict>, Refusal) {
        let mut verdicts = BTreeMap::new();
        if part.traits.is_line()
            && let Some(omitted) = self.without_excess(round, part)
        {
            let (mut context, draft) = round.ingest();
            #[expect(clippy::disallowed_methods, reason = "the caps have room for these")]
            let all = context.carry_out_in(place, draft, part, &omitted);
            verdicts
                .extend(all.into_iter().enumerate().filter(|(at, _)| omitted.get(*at).is_none()));
            // The first refusal reports room that these jobs have taken.
            let mut settled = self.omitted.clone();
            for at in verdicts.keys() {
                settled.set(*at, Omission::Job);
            }
            let rest = context.check_caps(part, &settled, &mut Earlier::default());
            refusal = rest.err().unwrap_or(refusal);
        }
        for decision in &self.decisions {
            let verdict = decision.carry_out(round, timers, part, |at| verdicts.get(&at).cloned());
            verdicts.extend(verdict.map(|it| (decision.item, it)));
        }
        (verdicts, refusal)
    }

    /// The omissions that leave only the messages for which the caps have room. `None` if no message
    /// is left.
    fn without_excess(&self, round: &mut Round<'_>, part: &PushPart) -> Option<Omissions> {
        let mut omitted = self.omitted.clone();
        let mut new: Vec<_> =
            (0..part.items.len()).filter(|at| omitted.get(*at).is_none()).collect();
        // The caps of the customer and of the queue can refuse one after the other.
        while let Err(refusal) =
            round.push_context().check_caps(part, &omitted, &mut Earlier::default())
        {
            let RefusalKind::BacklogFull { room: Some(room), .. } = refusal.kind() else {
                return None;
            };
            let room = usize::try_from(room).ok().filter(|room| (1..new.len()).contains(room))?;
            new.drain(room..).for_each(|at| omitted.set(at, Omission::Job));
        }
        Some(omitted)
    }
}

impl Decision {
    /// `verdict_of` has the verdicts on the messages, and on the earlier items. `None` if the item
    /// is refused with its message.
    fn carry_out(
        &self,
        round: &mut Round<'_>,
        timers: &mut Timers,
        part: &PushPart,
        verdict_of: impl Fn(usize) -> Option<PushVerdict>,
    ) -> Option<PushVerdict> {
        let job: &JobTerms = part.job(self.item)?;
        let verdict = match &self.fate {
            Fate::Pushed => {
                let verdict = verdict_of(self.item)?;
                timers::remove_replaced(round, timers, part, job);
                verdict
            }
            Fate::Timer => timers::set(round, timers, part, self.item),
            Fate::SameAs(first) => match verdict_of(*first)? {
                PushVerdict::Queued { offset, id } => {
                    PushVerdict::Duplicate(Original { offset, created: round.now, id })
                }
                PushVerdict::Timer(timer) => {
                    PushVerdict::Timer(TimerVerdict { is_duplicate: true, ..timer })
                }
                duplicate @ (PushVerdict::Duplicate(_)
                | PushVerdict::Elsewhere(..)
                | PushVerdict::LeftOut) => duplicate,
            },
            Fate::Duplicate(verdict) | Fate::Repeated(verdict) => verdict.clone(),
            Fate::LeftOut => PushVerdict::LeftOut,
        };
        if let Some((call, seconds)) = job.call.zip(self.remembered_s) {
            calls::remember(round, call, &verdict.clone().moved(job.home(), Home::Former), seconds);
        }
        Some(verdict)
    }
}
