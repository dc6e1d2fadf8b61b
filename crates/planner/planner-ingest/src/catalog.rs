//! Queues and groups: configure, delete, register.

use queen_model::{
    DeliveryEffect, Effect, ExtensionEffect, FilterSet, GroupUpsert, OptionChanges, Patch,
    QueueOptions, Refusal, SubscriptionMode,
};
use queen_record::hash::queue_id;
use queen_record::ids::{Micros, Tenant, Uuid};
use queen_state::QUEUE_MODE;
use queen_state::{GroupFilter, State};

use crate::consume::Start;
use crate::draft::{Draft, Route};
use crate::limits::check_names;
use crate::overlay::{KeyStatus, Overlay, QueueView, Registration, Subscription};

const NO_KEY: &str = "encryptionEnabled needs a key: start every node with the same \
                      QUEEN_ENCRYPTION_KEY. See docs/encryption.md";

/// How a pop registers its group.
#[derive(Clone, Copy, Debug)]
pub struct GroupTerms {
    /// Where the group starts.
    pub start: Start,
    /// When the pop arrived: a group that begins "now" begins then.
    pub since: Micros,
    /// Whether it delivers only the newest message.
    pub conflation: bool,
}

/// A queue that its first use creates.
#[derive(Clone, Copy)]
pub(crate) struct NewQueue<'a> {
    tenant: Tenant,
    name: &'a str,
    consumed_retention_s: i32,
    pub(crate) is_encrypted: bool,
}

impl<'a> NewQueue<'a> {
    pub(crate) fn named(state: &State, overlay: &Overlay, tenant: Tenant, name: &'a str) -> Self {
        let consumed_retention_s = overlay.default_retention_s(state, tenant, name);
        let is_encrypted = overlay.stays_encrypted(state, tenant, name);
        Self { tenant, name, consumed_retention_s, is_encrypted }
    }
}

/// Makes a queue by its first use.
pub(crate) fn create_queue(
    overlay: &mut Overlay,
    plan: u64,
    draft: &mut Draft<'_>,
    NewQueue { tenant, name, consumed_retention_s, is_encrypted }: NewQueue<'_>,
) -> QueueView {
    let mut options = QueueOptions::implicit(name).with_preset(overlay.default_preset());
    options.cleanup.consumed_retention_seconds = consumed_retention_s;
    options.encryption_enabled = is_encrypted;
    options.timeline = overlay.default_timeline();
    let (id, created) = (draft.mint(), draft.now());
    let view = QueueView::new(queue_id(tenant, name), id, created, &options, true);
    let basic = options.basic().into();
    let effect =
        Effect::QueueUpsert { tenant, queue: name.to_owned(), id, options: basic, created };
    draft.add(effect, Route::Queue(view.route), 200 + name.len());
    store_extended(draft, tenant, name, &QueueOptions::default(), &options);
    overlay.put_queue(plan, tenant, name, Some((view, options)));
    view
}

/// Turns `encryptionEnabled` on in a queue that exists.
pub(crate) fn encrypt_queue(
    overlay: &mut Overlay,
    plan: u64,
    draft: &mut Draft<'_>,
    (tenant, name): (Tenant, &str),
    (view, options): (QueueView, QueueOptions),
) -> QueueView {
    let options = QueueOptions { encryption_enabled: true, ..options };
    let view @ QueueView { id, created, .. } = QueueView { encryption_enabled: true, ..view };
    let (queue, basic) = (name.to_owned(), options.basic());
    let bytes = 200 + name.len() + basic.namespace.len() + basic.task.len();
    let effect = Effect::QueueUpsert { tenant, queue, id, options: basic.into(), created };
    draft.add(effect, Route::Queue(view.route), bytes);
    overlay.put_queue(plan, tenant, name, Some((view, options)));
    view
}

/// What catalog planning works on.
pub struct Catalog<'a> {
    /// Applied state.
    pub state: &'a State,
    /// Changes in flight.
    pub overlay: &'a mut Overlay,
    /// Number of this plan.
    pub plan: u64,
}

impl Catalog<'_> {
    /// Creates a queue or changes its options; returns its id and options.
    ///
    /// # Errors
    /// The name or an option is out of range, or encryption is asked for without a key.
    pub fn configure_queue(
        &mut self,
        draft: &mut Draft<'_>,
        (tenant, name): (Tenant, &str),
        changes: &OptionChanges,
        replace: bool,
    ) -> Result<(Uuid, QueueOptions), Refusal> {
        check_names(name, "")?;
        let stored = self.overlay.options(self.state, tenant, name).cloned();
        let is_new = stored.is_none();
        let stored = stored.unwrap_or_default();
        let takes_default = |option| match changes.get(option) {
            Patch::Absent => replace || is_new,
            patch => patch == Patch::Reset,
        };
        // A replacement keeps the preset, so that a queue does not change with the node's default.
        let keeps_preset = !is_new && changes.get("preset") == Patch::Absent;
        let preset = if keeps_preset { stored.preset } else { self.overlay.default_preset() };
        let with_default = takes_default("preset").then(|| changes.clone().preset(preset));
        let changes = with_default.as_ref().unwrap_or(changes);
        let mut options = changes.apply(&stored, replace)?;
        if changes.get("encryptionEnabled") == Patch::Set(true.into())
            && self.overlay.key() != KeyStatus::Present
        {
            return Err(Refusal::BadRequest(NO_KEY.to_owned()));
        }
        options.encryption_enabled |=
            !changes.ends_encryption() && self.overlay.stays_encrypted(self.state, tenant, name);
        if takes_default("timeline") {
            options.timeline = self.overlay.default_timeline();
        }
        if is_new && !changes.names_retention() {
            options.cleanup.consumed_retention_seconds =
                self.overlay.default_retention_s(self.state, tenant, name);
        }
        let (id, created, in_flight) = match self.overlay.queue(self.state, tenant, name) {
            Some(view) if options == stored => return Ok((view.id, options)),
            Some(view) => (view.id, view.created, view.in_flight),
            None => (draft.mint(), draft.now(), true),
        };
        let view = QueueView::new(queue_id(tenant, name), id, created, &options, in_flight);
        self.overlay.put_queue(self.plan, tenant, name, Some((view, options.clone())));
        let basic = options.basic();
        if is_new || basic != stored.basic() {
            let bytes = 200 + name.len() + basic.namespace.len() + basic.task.len();
            let queue = name.to_owned();
            let effect = Effect::QueueUpsert { tenant, queue, id, options: basic.into(), created };
            draft.add(effect, Route::Queue(view.route), bytes);
        }
        store_extended(draft, tenant, name, &stored, &options);
        Ok((id, options))
    }

    /// Removes a queue; whether it existed.
    pub fn delete_queue(&mut self, draft: &mut Draft<'_>, tenant: Tenant, name: &str) -> bool {
        if self.overlay.queue(self.state, tenant, name).is_none() {
            return false;
        }
        self.overlay.delete_queue(self.state, self.plan, tenant, name);
        let route = Route::Queue(queue_id(tenant, name));
        draft.add(Effect::QueueDelete { tenant, queue: name.to_owned() }, route, 80 + name.len());
        true
    }

    /// Removes a group's cursors on a queue, and its subscription with `metadata`; returns the cursors removed and
    /// whether a subscription went, or `None` when the queue does not know the group.
    pub fn delete_group(
        &mut self,
        draft: &mut Draft<'_>,
        (tenant, queue): (Tenant, &str),
        group: &str,
        metadata: bool,
    ) -> Option<(u64, bool)> {
        let view = self.overlay.queue(self.state, tenant, queue)?;
        let subscribed = self.overlay.subscription(self.state, tenant, queue, group).is_some();
        let gone = view.in_flight || self.overlay.is_group_deleted(tenant, queue, group);
        let row = if gone { None } else { self.state.queue(tenant, queue) };
        let row = row.and_then(|queue| queue.group(group));
        if row.is_none() && !subscribed {
            return None;
        }
        let cursors = row.map_or(0, |row| row.cursor_count);
        if metadata {
            self.overlay.put_registration(self.plan, tenant, queue, group, None);
        }
        if let Some(filter) = self.overlay.filter(self.state, (tenant, queue), group) {
            self.overlay.put_filter(
                self.plan,
                (tenant, queue),
                group,
                (!metadata).then_some(filter),
            );
        }
        self.overlay.delete_group(self.plan, tenant, queue, group);
        let effect = Effect::GroupDelete {
            tenant,
            queue: queue.to_owned(),
            group: group.to_owned(),
            metadata,
        };
        draft.add(effect, Route::Queue(view.route), 100 + queue.len() + group.len());
        Some((cursors, subscribed && metadata && group != QUEUE_MODE))
    }

    /// The queue of a wildcard pop, made when it is missing, with the group registered on it.
    ///
    /// # Errors
    /// A refusal when the names are too long.
    pub fn register(
        &mut self,
        draft: &mut Draft<'_>,
        (tenant, queue): (Tenant, &str),
        group: &str,
        terms: GroupTerms,
    ) -> Result<QueueView, Refusal> {
        check_names(queue, group)?;
        let view = self.queue_or_new(draft, (tenant, queue));
        if self.overlay.subscription(self.state, tenant, queue, group).is_none() {
            // Queue mode is registered too, so that retention waits for workers that have received nothing yet.
            let terms = match group {
                QUEUE_MODE => GroupTerms { start: Start::All, conflation: false, ..terms },
                _ => terms,
            };
            self.subscribe(draft, (tenant, queue), group, &view, terms);
        }
        Ok(view)
    }

    /// A queue, which is created with the default options if it does not exist. The caller has checked its name.
    pub fn queue_or_new(
        &mut self,
        draft: &mut Draft<'_>,
        (tenant, queue): (Tenant, &str),
    ) -> QueueView {
        let view = self.overlay.queue(self.state, tenant, queue);
        view.unwrap_or_else(|| {
            let new = NewQueue::named(self.state, self.overlay, tenant, queue);
            create_queue(self.overlay, self.plan, draft, new)
        })
    }

    /// Like [`Catalog::queue_or_new`], without the node's default retention.
    pub fn queue_to_import(
        &mut self,
        draft: &mut Draft<'_>,
        tenant: Tenant,
        queue: &str,
    ) -> QueueView {
        let view = self.overlay.queue(self.state, tenant, queue);
        view.unwrap_or_else(|| {
            let new = NewQueue::named(self.state, self.overlay, tenant, queue);
            create_queue(
                self.overlay,
                self.plan,
                draft,
                NewQueue { consumed_retention_s: 0, ..new },
            )
        })
    }

    fn subscribe(
        &mut self,
        draft: &mut Draft<'_>,
        (tenant, queue): (Tenant, &str),
        group: &str,
        view: &QueueView,
        GroupTerms { start, since, conflation }: GroupTerms,
    ) {
        let now = draft.now();
        let (mode, subscribe_at, subscription) = match start {
            Start::All | Start::Stored => (SubscriptionMode::All, Micros(0), Subscription::All),
            Start::End => (SubscriptionMode::New, since, Subscription::From(since)),
            Start::From(time) => (SubscriptionMode::Timestamp, time, Subscription::From(time)),
        };
        let registration = Registration { start: subscription, conflation };
        self.overlay.put_registration(self.plan, tenant, queue, group, Some(registration));
        let effect = Effect::GroupUpsert(GroupUpsert {
            tenant,
            queue: queue.to_owned(),
            group: group.to_owned(),
            id: draft.mint(),
            mode,
            subscribe_at,
            conflation,
            registered: now,
        });
        draft.add(effect, Route::Queue(view.route), 160 + queue.len() + group.len());
    }

    /// Sets the filter of a registered group.
    pub fn set_filter(
        &mut self,
        draft: &mut Draft<'_>,
        (tenant, queue): (Tenant, &str),
        group: &str,
        filter: GroupFilter,
    ) {
        let set = FilterSet::new(tenant, queue, group, filter.versions());
        let texts: usize = set.versions.iter().map(|(_, json)| 12 + json.len()).sum();
        self.overlay.put_filter(self.plan, (tenant, queue), group, Some(filter.into()));
        let (route, bytes) = (Route::Queue(queue_id(tenant, queue)), queue.len() + group.len());
        draft.add(ExtensionEffect::FilterSet(set.into()).into(), route, 80 + bytes + texts);
    }

    /// Sets where a registered group starts to a time; whether it is registered on this queue.
    pub fn resubscribe(
        &mut self,
        draft: &mut Draft<'_>,
        (tenant, queue): (Tenant, &str),
        group: &str,
        time: Micros,
    ) -> bool {
        let Some(view) = self.overlay.queue(self.state, tenant, queue) else { return false };
        let known = self.overlay.registration(self.state, tenant, queue, group);
        let Some(known) = known.filter(|_| group != QUEUE_MODE) else { return false };
        let registration = Registration { start: Subscription::From(time), ..known };
        self.overlay.put_registration(self.plan, tenant, queue, group, Some(registration));
        let stored = self.state.queue(tenant, queue).and_then(|queue| queue.group(group));
        let stored = stored.and_then(|group| group.subscription.as_ref());
        let effect = Effect::GroupUpsert(GroupUpsert {
            tenant,
            queue: queue.to_owned(),
            group: group.to_owned(),
            id: stored.map_or_else(|| draft.mint(), |stored| stored.id),
            mode: SubscriptionMode::Timestamp,
            subscribe_at: time,
            conflation: known.conflation,
            registered: stored.map_or(draft.now(), |stored| stored.registered),
        });
        draft.add(effect, Route::Queue(view.route), 160 + queue.len() + group.len());
        true
    }
}

/// Stores the extended options of a queue, if they differ from those `before`.
pub(crate) fn store_extended(
    draft: &mut Draft<'_>,
    tenant: Tenant,
    name: &str,
    before: &QueueOptions,
    after: &QueueOptions,
) {
    let options = after.extended();
    if options != before.extended() {
        let effect =
            DeliveryEffect::QueueRetry { tenant, queue: name.to_owned(), options: options.into() };
        draft.add(Effect::Delivery(effect), Route::Queue(queue_id(tenant, name)), 80 + name.len());
    }
}
