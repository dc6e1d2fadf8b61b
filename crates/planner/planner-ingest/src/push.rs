//! Planning a push: which items are new, at which offsets, under which ids.
//!
//! A request is split by (queue, partition) where it arrives; one part is one append or nothing, unless it
//! is a large part of a line (`push/runs.rs`). The whole decision
//! is made here in one place and one order, so of racing pushes of one transactionId exactly one is stored.

mod caps;
mod ids;
mod jobs;
mod omissions;
mod runs;

use std::borrow::Cow;

use bytes::Bytes;
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use queen_model::{Append, AppendPayload, Effect, PartitionCreate, PartitionTraits, Refusal};
use queen_ops::enqueue::{Home, JobTerms, TimerVerdict};
use queen_record::frame;
use queen_record::hash::KindHash;
use queen_record::hash::tx_hash;
use queen_record::ids::{Micros, Offset, PartitionId, Tenant, TxHash, UUID_TEXT_LEN, Uuid};
use queen_state::{Queue, State};
use smallvec::SmallVec;

use crate::caps::Earlier;
use crate::catalog::{NewQueue, create_queue, encrypt_queue};
use crate::draft::{Draft, Route};
use crate::filter::{Band, DuplicateFilter};
use crate::limits::{Limits, check_names};
use crate::origin::Origin;
use crate::overlay::Namesake;
use crate::overlay::{Original, Overlay, QueueView, Tip};
use runs::Run;

pub use ids::{IdOrder, is_stored_as, tick_max, tick_of};
use ids::{created_min, reissued, tick_at};
pub use jobs::{Namesakes, inherited_line, lines_named, refusal_of_line};
pub use omissions::{Omission, Omissions};

/// Bytes that a message costs in the logs beside its frame: two copies of its hash and a share of heads.
const MESSAGE_OVERHEAD: usize = 48;
/// Hashes whose places in the filter are fetched together: with those of all its tables they fit the nearest caches.
const FILTER_AHEAD: usize = 32;
/// Bytes of an append's head and of its effect.
const APPEND_OVERHEAD: usize = 160;
/// Readers sort messages by the millisecond, and those of one by id.
const MILLI_US: i64 = 1000;
/// Bytes between a frame's start and its transactionId, trace id aside.
const OWN_TEXT_AT: usize = frame::ID_AT + 16 + 2;

/// The items of one push for one partition, framed and hashed.
#[derive(Clone, Debug)]
pub struct PushPart {
    /// Whose.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: String,
    /// Partition name.
    pub partition: String,
    /// One per item, in input order.
    pub items: Vec<PushPartItem>,
    /// The items' frames, one after the other. Parts that are too small to compress may share a buffer with others of their push.
    pub frames: Bytes,
    /// The same as one zstd frame, when that saves enough.
    pub packed: Option<Bytes>,
    /// In place of that, the same for each of [`PushPart::runs`]. It may be empty.
    pub packed_runs: Vec<Option<Bytes>>,
    /// Who made the ids.
    pub ids: IdsOf,
    /// For each item up to the last job, its terms if it is one.
    pub jobs: Vec<Option<JobTerms>>,
    /// The traits that its partition gets with these messages.
    pub traits: PartitionTraits,
}

/// Who made the ids of messages. Those of a partition ascend with its offsets, within each millisecond, unless callers made some.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IdsOf {
    /// The node that took the request: one that is not above the partition's last is made anew.
    Node,
    /// The leader, some time before, and somebody was told of them: they stay, and come in a millisecond of their own where one
    /// is below the partition's last.
    Earlier,
    /// The caller: they stay as they came, whatever their order.
    Caller,
}

impl PushPart {
    /// The terms of an item that is a job.
    #[inline]
    pub fn job(&self, at: usize) -> Option<&JobTerms> {
        self.jobs.get(at)?.as_ref()
    }

    /// The bytes of an item's frame.
    #[inline]
    fn frame_bytes(&self, at: usize) -> &[u8] {
        let end_of = |at: usize| self.items.get(at).map_or(0, |item| item.end as usize);
        self.frames.get(at.checked_sub(1).map_or(0, end_of)..end_of(at)).unwrap_or_default()
    }

    /// The frame of an item.
    pub fn frame(&self, at: usize) -> Option<frame::Frame<'_>> {
        frame::FrameReader::new(self.frame_bytes(at)).next()?.ok()
    }

    /// The kind of an item. A plain push can have one too.
    #[inline]
    fn kind(&self, at: usize) -> KindHash {
        if let Some(job) = self.job(at) {
            return job.kind;
        }
        let has_headers = self
            .frame_bytes(at)
            .get(frame::FLAGS_AT)
            .is_some_and(|it| it & frame::FLAG_HEADERS != 0);
        if !has_headers {
            return KindHash::NONE;
        }
        self.frame(at).map_or(KindHash::NONE, |it| it.headers.job().kind_hash())
    }

    /// About how many bytes it takes in the logs.
    pub fn bytes(&self) -> usize {
        self.frames.len() + self.items.len() * MESSAGE_OVERHEAD + APPEND_OVERHEAD
    }
}

/// One item of a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PushPartItem {
    /// Hash of its transactionId.
    pub hash: TxHash,
    /// Its message id.
    pub id: Uuid,
    /// Where its frame ends.
    pub end: u32,
    /// Whether its transactionId is the text of its id.
    pub own_text: bool,
    /// An earlier item of this part with the same transactionId.
    pub leader: Option<u32>,
}

/// The verdict on one item.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PushVerdict {
    /// Stored.
    Queued {
        /// Its offset.
        offset: Offset,
        /// Its id, which may not be the one it came with.
        id: Uuid,
    },
    /// Not stored: this is the original.
    Duplicate(Original),
    /// A job that is a timer, or that repeats one.
    Timer(TimerVerdict),
    /// The verdict on a job that is, or repeats one, in another partition than that of its part.
    Elsewhere(Home, Box<PushVerdict>),
    /// A job that is not appended, and has no original. As a final verdict, it is a part that its
    /// batch has had before or no longer takes: a batch knows only the identities of its parts.
    LeftOut,
}

/// What the log knows about hashes that may have been stored before.
#[derive(Clone, Debug, Default)]
pub struct PushFacts {
    found: HashMap<(PartitionId, TxHash), Vec<Namesake>, FixedState>,
}

impl PushFacts {
    /// Notes the messages found under a hash, oldest first; empty when there is none.
    pub fn put(&mut self, id: PartitionId, hash: TxHash, found: Vec<Namesake>) {
        self.found.insert((id, hash), found);
    }

    /// Whether the log has not been asked.
    pub fn is_empty(&self) -> bool {
        self.found.is_empty()
    }

    /// Adds what was found later.
    pub fn extend(&mut self, later: Self) {
        self.found.extend(later.found);
    }
}

/// A question to the log: which messages of a partition have this hash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HashQuestion {
    /// The hash.
    pub hash: TxHash,
    /// The runs of entries in which it may stand.
    pub bands: Vec<Band>,
    /// If set, no message is needed that is older than the newest of this kind.
    pub until_kind: Option<KindHash>,
}

/// The plan of one part.
#[derive(Debug)]
pub enum PushPlan {
    /// Decided; the draft holds what changes.
    Done(Vec<PushVerdict>),
    /// Not decided, nothing changed: ask the log, then plan again with the facts.
    NeedLog(PartitionId, Vec<HashQuestion>),
    /// Refused, nothing changed.
    Refused(Refusal),
}

/// What a part's items are to the log; nothing has changed yet.
#[derive(Debug)]
pub enum PushJudged {
    /// The items that repeat stored messages.
    Decided(Omissions),
    /// Not decided: ask the log, then judge again with the facts.
    NeedLog(PartitionId, Vec<HashQuestion>),
    /// Refused.
    Refused(Refusal),
}

/// The queue and the partition of a part, as far as they exist.
pub type Place = (Option<QueueView>, Option<PartitionId>);
/// A list with an element for each message of a part, which mostly has one.
type PerMessage<T> = SmallVec<[T; 1]>;

/// What planning a push works on.
pub struct PushContext<'a> {
    /// Applied state.
    pub state: &'a State,
    /// Changes in flight.
    pub overlay: &'a mut Overlay,
    /// Stored hashes.
    pub filter: &'a DuplicateFilter,
    /// Ids planned lately.
    pub order: &'a mut IdOrder,
    /// Limits.
    pub limits: &'a Limits,
    /// Number of this plan.
    pub plan: u64,
}

impl PushContext<'_> {
    /// Plans one part.
    #[inline]
    pub fn plan(&mut self, draft: &mut Draft<'_>, part: &PushPart, facts: &PushFacts) -> PushPlan {
        self.plan_after(draft, part, facts, None)
    }

    /// Plans one part, which the caps check with `earlier`.
    pub fn plan_after(
        &mut self,
        draft: &mut Draft<'_>,
        part: &PushPart,
        facts: &PushFacts,
        earlier: Option<&mut Earlier>,
    ) -> PushPlan {
        let place = self.known_place(part);
        let mut judged = self.judge_in(place, draft.now(), part, facts);
        if let PushJudged::Decided(omitted) = &judged
            && !self.overlay.caps.is_empty()
            && let Err(refusal) = self.check_caps_in(place, part, omitted, earlier)
        {
            judged = PushJudged::Refused(refusal);
        }
        if !matches!(judged, PushJudged::Decided(_)) || !facts.found.is_empty() {
            draft.note_partial_push();
        }
        match judged {
            PushJudged::Refused(refusal) => PushPlan::Refused(refusal),
            PushJudged::NeedLog(id, questions) => PushPlan::NeedLog(id, questions),
            #[expect(clippy::disallowed_methods, reason = "the caps are checked above")]
            PushJudged::Decided(omitted) => {
                PushPlan::Done(self.carry_out_in(place, draft, part, &omitted))
            }
        }
    }

    /// Loads what planning these parts will read into the CPU's caches, for those in the queue of the first. Changes nothing.
    pub fn warm<'p>(&self, parts: impl Iterator<Item = &'p PushPart> + Clone) {
        let Some(first) = parts.clone().next() else { return };
        let Some(queue) = self.state.queue(first.tenant, &first.queue) else { return };
        let ids = self.state.warm_partitions(queue, parts.clone().map(|part| &*part.partition));
        let firsts = parts.map(|part| part.items.first().map(|item| item.hash));
        // The items of new partitions are loaded too: another thread wrote them.
        let known = ids.into_iter().zip(firsts.map(std::hint::black_box));
        self.filter.warm_for_probe(known.filter_map(|(id, hash)| id.zip(hash)));
    }

    /// Decides which items of a part are stored already; changes nothing. It does not judge jobs.
    pub fn judge(&self, now: Micros, part: &PushPart, facts: &PushFacts) -> PushJudged {
        self.judge_in(self.known_place(part), now, part, facts)
    }

    /// As [`PushContext::judge`], for a part whose place is known.
    pub fn judge_in(
        &self,
        (queue, partition): Place,
        now: Micros,
        part: &PushPart,
        facts: &PushFacts,
    ) -> PushJudged {
        if let Err(refusal) = self.check(part).and_then(|()| self.check_line(partition, part)) {
            return PushJudged::Refused(refusal);
        }
        let window_us = queue.map_or(0, |queue| queue.dedup_window_us);
        match partition {
            Some(id) if window_us > 0 => {
                let since = self.state.timestamp_at(Micros(now.0 - window_us));
                match self.originals(part, id, since, facts) {
                    Ok(omitted) => PushJudged::Decided(omitted),
                    Err(questions) => PushJudged::NeedLog(id, questions),
                }
            }
            _ => PushJudged::Decided(Omissions::default()),
        }
    }

    /// Appends the items that are not `omitted`, which is what `judge` found in this same plan.
    #[expect(clippy::disallowed_methods, reason = "its callers have the same duty")]
    pub fn carry_out(
        &mut self,
        draft: &mut Draft<'_>,
        part: &PushPart,
        omitted: &Omissions,
    ) -> Vec<PushVerdict> {
        self.carry_out_in(self.known_place(part), draft, part, omitted)
    }

    /// As [`PushContext::carry_out`], for a part whose place is known.
    pub fn carry_out_in(
        &mut self,
        (queue, partition): Place,
        draft: &mut Draft<'_>,
        part: &PushPart,
        omitted: &Omissions,
    ) -> Vec<PushVerdict> {
        let survivors: PerMessage<usize> = part
            .items
            .iter()
            .enumerate()
            .filter(|(at, item)| item.leader.is_none() && omitted.get(*at).is_none())
            .map(|(at, _)| at)
            .collect();
        let written = if survivors.is_empty() {
            draft.note_partial_push();
            PerMessage::new()
        } else {
            let traits = if partition.is_some() { part.traits } else { self.first_traits(part) };
            let (queue, id) = self.place(draft, part, queue, partition);
            if traits != PartitionTraits::default() {
                self.add_traits(
                    draft,
                    (&queue, id),
                    &part.partition,
                    traits,
                    part.kinds().flatten(),
                );
            }
            self.append_runs(draft, part, (&queue, id), &survivors)
        };
        verdicts(part, omitted, &survivors, &written)
    }

    /// It holds until something else is planned.
    pub fn known_place(&self, part: &PushPart) -> Place {
        self.place_of(part.tenant, &part.queue, &part.partition)
    }

    fn place_of(&self, tenant: Tenant, queue: &str, partition: &str) -> Place {
        let view = self.overlay.queue(self.state, tenant, queue);
        let id = view
            .as_ref()
            .and_then(|view| self.overlay.partition(self.state, tenant, queue, view, partition));
        (view, id)
    }

    fn check(&self, part: &PushPart) -> Result<(), Refusal> {
        check_names(&part.queue, &part.partition)?;
        let (bytes, max) = (part.bytes(), self.limits.command_bytes_max);
        // Nobody would learn that a timer is refused. A failure job can be larger than its original.
        if bytes > max && part.ids != IdsOf::Earlier {
            return Err(Refusal::TooLarge { bytes, max });
        }
        Ok(())
    }

    /// The stored message that each item repeats, or what must be asked first.
    fn originals(
        &self,
        part: &PushPart,
        id: PartitionId,
        since: Micros,
        facts: &PushFacts,
    ) -> Result<Omissions, Vec<HashQuestion>> {
        let mut omitted = Omissions::default();
        let mut questions = Vec::new();
        let mut bands = Vec::new();
        for (at, item) in part.items.iter().enumerate() {
            if at % FILTER_AHEAD == 0 && part.items.len() > 1 {
                let ahead = part.items.iter().skip(at).take(FILTER_AHEAD);
                self.filter.warm(id, ahead.map(|item| item.hash));
            }
            if item.leader.is_some() || part.job(at).is_some() || repeats_none(part, item) {
                continue;
            }
            let counts = |original: &Original| {
                original.created >= since
                    && (part.ids != IdsOf::Earlier
                        || Origin::of(item.id, item.hash).repeats(original.id, item.hash))
            };
            let mut original = self.overlay.original(id, item.hash).filter(counts);
            if let Some(found) = facts.found.get(&(id, item.hash)) {
                // What the log holds is older than what is in flight: the lowest offset in the window counts.
                let first = found.iter().map(|it| it.original).find(counts);
                original = first.or(original);
            } else if original.is_none() {
                self.filter.probe(id, item.hash, &mut bands);
                if !bands.is_empty() {
                    let bands = std::mem::take(&mut bands);
                    questions.push(HashQuestion { hash: item.hash, bands, until_kind: None });
                }
            }
            if let Some(original) = original {
                omitted.set(at, Omission::Duplicate(original));
            }
        }
        if questions.is_empty() { Ok(omitted) } else { Err(questions) }
    }

    /// The queue and partition to append to, made in this draft when they are new.
    fn place(
        &mut self,
        draft: &mut Draft<'_>,
        part: &PushPart,
        queue: Option<QueueView>,
        partition: Option<PartitionId>,
    ) -> (QueueView, PartitionId) {
        let name @ (tenant, text) = (part.tenant, &*part.queue);
        // Such messages derive from an encrypted queue, or were timers of one.
        let is_derived = || frame::FrameReader::new(&part.frames).flatten().any(|it| it.encrypted);
        let mut queue = queue.unwrap_or_else(|| {
            let mut new = NewQueue::named(self.state, self.overlay, tenant, text);
            new.is_encrypted |= is_derived();
            create_queue(self.overlay, self.plan, draft, new)
        });
        if partition.is_none()
            && !queue.encryption_enabled
            && self.state.queue(tenant, text).is_none_or(Queue::inherits_encryption)
            && is_derived()
            && let Some(options) = self.overlay.options(self.state, tenant, text).cloned()
        {
            queue = encrypt_queue(self.overlay, self.plan, draft, name, (queue, options));
        }
        #[expect(clippy::disallowed_methods, reason = "it is checked with its first message")]
        let id = partition.unwrap_or_else(|| {
            self.make_partition(draft, part.tenant, (&part.queue, &queue), &part.partition)
        });
        (queue, id)
    }

    /// Makes a partition that is not there.
    pub fn make_partition(
        &mut self,
        draft: &mut Draft<'_>,
        tenant: Tenant,
        (queue, view): (&str, &QueueView),
        partition: &str,
    ) -> PartitionId {
        let id = draft.new_partition();
        let created = draft.now();
        let create = PartitionCreate {
            id,
            uuid: draft.mint(),
            tenant,
            queue: queue.to_owned(),
            partition: partition.to_owned(),
            created,
        };
        let bytes = 100 + queue.len() + partition.len();
        let route = Route::Partition(view.route, id);
        draft.add(Effect::PartitionCreate(create), route, bytes);
        self.overlay.put_partition(self.plan, view, partition, id);
        self.overlay.caps.add_partition(self.plan, tenant);
        let tip = Tip { last_offset: -1, last_created: Micros(created.0 - 1) };
        self.overlay.put_tip(self.plan, id, tip);
        id
    }

    /// Appends the surviving items; returns the offset and id of each.
    fn append(
        &mut self,
        draft: &mut Draft<'_>,
        part: &PushPart,
        queue: &QueueView,
        id: PartitionId,
        (survivors, run): (&[usize], &Run<'_>),
    ) -> PerMessage<Original> {
        let tip = self.overlay.tip(self.state, id);
        let tip = tip.unwrap_or(Tip { last_offset: -1, last_created: Micros(draft.now().0 - 1) });
        let first =
            survivors.first().and_then(|at| part.items.get(*at)).map_or(0, |item| tick_of(item.id));
        let mut created = draft.now().max(Micros(tip.last_created.0 + 1));
        if part.ids == IdsOf::Earlier && tip.last_offset >= 0 && first <= self.order.last(id) {
            created = created.max(Micros((tip.last_created.0.div_euclid(MILLI_US) + 1) * MILLI_US));
        }
        let base = Offset(u64::try_from(tip.last_offset + 1).unwrap_or(0));
        let (items, payload) = self.payload(draft, part, id, (survivors, run));
        if part.ids == IdsOf::Node
            && let Some(last) = items.last()
        {
            created = created.max(created_min(tick_of(last.id)));
        }
        let written: PerMessage<Original> = (base.0..)
            .zip(items.iter())
            .map(|(offset, item)| Original { offset: Offset(offset), created, id: item.id })
            .collect();
        let hashes: Vec<TxHash> = items.iter().map(|item| item.hash).collect();
        if let Some(last) = items.last()
            && part.ids != IdsOf::Caller
        {
            self.order.note(id, tick_of(last.id));
        }
        let named = |(original, at): (&Original, &usize)| Namesake {
            original: *original,
            kind: part.kind(*at),
        };
        self.overlay.put_hashes(
            self.plan,
            id,
            hashes.iter().copied().zip(written.iter().zip(survivors).map(named)),
        );
        let last_offset = tip.last_offset + i64::try_from(items.len()).unwrap_or(0);
        self.overlay.put_tip(self.plan, id, Tip { last_offset, last_created: created });
        let bytes = match &payload {
            AppendPayload::Stored { bytes, .. } => bytes.len(),
            AppendPayload::Elsewhere { .. } => 0,
        };
        let bytes = bytes + items.len() * MESSAGE_OVERHEAD + APPEND_OVERHEAD;
        let append = Append { id, bucket: 0, base, created, hashes, payload };
        if self.overlay.caps.is_empty() {
            self.overlay.caps.add_bytes(self.plan, part.tenant, append.retained().into());
        } else {
            let size = (append.count().into(), 0);
            let mut added = self.addition_of((Some(*queue), Some(id)), part, size);
            added.bytes = append.retained().into();
            self.overlay.caps.add_messages(self.plan, id, &added);
        }
        draft.add(Effect::Append(append), Route::Partition(queue.route, id), bytes);
        written
    }

    /// The surviving items and their frames, with ids that follow the partition's last one.
    fn payload<'p>(
        &self,
        draft: &Draft<'_>,
        part: &'p PushPart,
        partition: PartitionId,
        (survivors, run): (&[usize], &Run<'_>),
    ) -> (Cow<'p, [PushPartItem]>, AppendPayload) {
        let last = self.order.last(partition);
        let all = part.items.get(run.items.clone()).unwrap_or_default();
        let [first_tick, last_tick] =
            [all.first(), all.last()].map(|it| it.map_or(0, |it| tick_of(it.id)));
        let (whole, most) = (survivors.len() == all.len(), tick_max(draft.now()));
        if whole && (part.ids != IdsOf::Node || (first_tick > last && last_tick <= most)) {
            let raw_len = u32::try_from(run.bytes.len()).unwrap_or(u32::MAX);
            let bytes =
                run.packed.map_or_else(|| part.frames.slice(run.bytes.clone()), Bytes::clone);
            let compressed = run.packed.is_some();
            return (Cow::Borrowed(all), AppendPayload::Stored { bytes, compressed, raw_len });
        }
        let mut frames = Vec::with_capacity(run.bytes.len());
        let mut items = Vec::with_capacity(survivors.len());
        let mut tick = last;
        for at in survivors {
            let Some(mut item) = part.items.get(*at).copied() else { continue };
            let frame_at = frames.len();
            frames.extend_from_slice(part.frame_bytes(*at));
            if part.ids == IdsOf::Node && !(tick + 1..=most).contains(&tick_of(item.id)) {
                let tick = tick_at(draft.now()).max(tick + 1);
                let id = reissued(item.id, tick);
                let id = part.job(*at).and_then(|job| job.call).map_or(id, |call| call.mark(id));
                reissue(&mut frames, frame_at, &mut item, id);
            }
            tick = tick_of(item.id);
            item.end = u32::try_from(frames.len()).unwrap_or(u32::MAX);
            items.push(item);
        }
        // Left uncompressed: compressing here would hold up every other request, and this is rare.
        let raw_len = u32::try_from(frames.len()).unwrap_or(u32::MAX);
        (items.into(), AppendPayload::Stored { bytes: frames.into(), compressed: false, raw_len })
    }
}

/// Whether an item is the message of a timer that is never dropped.
fn repeats_none(part: &PushPart, item: &PushPartItem) -> bool {
    part.ids == IdsOf::Earlier && Origin::of(item.id, item.hash) == Origin::Accepted
}

/// Gives the item a new id, and its frame with it.
fn reissue(frames: &mut [u8], frame_at: usize, item: &mut PushPartItem, id: Uuid) {
    item.id = id;
    let patched = frame::patch_id(frames, frame_at, item.id);
    debug_assert!(patched, "a frame holds its id");
    if item.own_text {
        let text = item.id.text();
        let flags = frames.get(frame_at + frame::FLAGS_AT).copied().unwrap_or(0);
        let trace_len = if flags & frame::FLAG_TRACE == 0 { 0 } else { 16 };
        let at = frame_at + OWN_TEXT_AT + trace_len;
        if let Some(slot) = frames.get_mut(at..at + UUID_TEXT_LEN) {
            slot.copy_from_slice(&text);
        }
        item.hash = tx_hash(std::str::from_utf8(&text).unwrap_or_default());
    }
}

fn verdicts(
    part: &PushPart,
    omitted: &Omissions,
    survivors: &[usize],
    written: &[Original],
) -> Vec<PushVerdict> {
    let mut verdicts: Vec<PushVerdict> = Vec::with_capacity(part.items.len());
    let mut new = survivors.iter().zip(written).peekable();
    for (at, item) in part.items.iter().enumerate() {
        let verdict = if let Some(leader) = item.leader {
            match verdicts.get(leader as usize) {
                Some(PushVerdict::Queued { offset, id }) => {
                    let created = written.first().map_or(Micros(0), |first| first.created);
                    PushVerdict::Duplicate(Original { offset: *offset, created, id: *id })
                }
                Some(verdict) => verdict.clone(),
                None => unreachable!("a leader stands before its followers"),
            }
        } else if let Some(omission) = omitted.get(at) {
            match omission {
                Omission::Duplicate(original) => PushVerdict::Duplicate(original),
                Omission::Job => PushVerdict::LeftOut,
            }
        } else {
            match new.next_if(|(survivor, _)| **survivor == at) {
                Some((_, written)) => {
                    PushVerdict::Queued { offset: written.offset, id: written.id }
                }
                None => unreachable!("an item is a follower, omitted, or appended"),
            }
        };
        verdicts.push(verdict);
    }
    verdicts
}
