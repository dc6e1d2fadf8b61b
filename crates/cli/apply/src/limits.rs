//! The limits of a queue or a group. The file has them in the form of the API.

use std::collections::BTreeMap;

use queen_model::{DeliveryLimits, KeyLimits, Limit, Share};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::{Change, Get, Request};

/// By group; `None` is the queue.
pub(crate) type Stored = BTreeMap<Option<String>, DeliveryLimits>;

/// Declares a table with the fields of a [`Limit`] and some others. Serde cannot refuse unknown fields beside a flattened struct.
macro_rules! table {
    ($name:ident { $($field:ident: $type:ty),* }) => {
        #[derive(Debug, Default, Deserialize, Serialize)]
        #[serde(rename_all = "camelCase", deny_unknown_fields)]
        pub(crate) struct $name {
            #[serde(skip_serializing_if = "Option::is_none")]
            rate_per_second: Option<f64>,
            #[serde(skip_serializing_if = "Option::is_none")]
            burst: Option<u32>,
            #[serde(skip_serializing_if = "Option::is_none")]
            max_in_flight: Option<u32>,
            #[serde(skip_serializing_if = "Option::is_none")]
            max_backlog: Option<u64>,
            $(#[serde(skip_serializing_if = "Option::is_none")]
            $field: Option<$type>,)*
        }

        impl $name {
            fn new(limit: Limit, $($field: Option<$type>),*) -> Self {
                let Limit { rate_per_second, burst, max_in_flight, max_backlog, .. } = limit;
                Self { rate_per_second, burst, max_in_flight, max_backlog, $($field),* }
            }

            fn overwrite(&self, limit: &mut Limit) {
                limit.rate_per_second = self.rate_per_second.or(limit.rate_per_second);
                limit.burst = self.burst.or(limit.burst);
                limit.max_in_flight = self.max_in_flight.or(limit.max_in_flight);
                limit.max_backlog = self.max_backlog.or(limit.max_backlog);
            }
        }
    };
}

table!(Limits { per_key: PerKey, keys: BTreeMap<String, Key> });
table!(PerKey { separator: String, share: ShareName });
table!(Key { weight: u32, priority: i32 });

#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
enum ShareName {
    Messages,
    Time,
}

pub(crate) fn fetch(get: Get<'_>, queue: &str) -> Result<Stored, String> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Row {
        consumer_group: Option<String>,
        limits: Limits,
    }
    #[derive(Deserialize)]
    struct Rows {
        limits: Vec<Row>,
        truncated: bool,
    }
    let rows: Rows = Request::get(&["limits"]).with("queue", Some(queue)).read(get)?;
    if rows.truncated {
        return Err(format!("queue {queue} has more limits than the broker lists at once"));
    }
    let stored = |row: Row| (row.consumer_group, row.limits.over(DeliveryLimits::default()));
    Ok(rows.limits.into_iter().map(stored).collect())
}

impl Limits {
    pub(crate) fn of(limits: &DeliveryLimits) -> Self {
        let share = (limits.share == Share::Time).then_some(ShareName::Time);
        let has_per_key =
            share.is_some() || limits.separator.is_some() || limits.per_key != Limit::default();
        let per_key =
            has_per_key.then(|| PerKey::new(limits.per_key, limits.separator.clone(), share));
        let key = |key: &KeyLimits| Key::new(key.limit, key.weight, key.priority);
        let keys = limits.keys.iter().map(|(name, limits)| (name.clone(), key(limits)));
        Self::new(limits.total, per_key, (!limits.keys.is_empty()).then(|| keys.collect()))
    }

    /// `limits`, with the fields that this names.
    fn over(&self, mut limits: DeliveryLimits) -> DeliveryLimits {
        self.overwrite(&mut limits.total);
        if let Some(per_key) = &self.per_key {
            per_key.overwrite(&mut limits.per_key);
            limits.separator = per_key.separator.clone().or(limits.separator);
            limits.share = match per_key.share {
                Some(ShareName::Messages) => Share::Messages,
                Some(ShareName::Time) => Share::Time,
                None => limits.share,
            };
        }
        for (name, wanted) in self.keys.iter().flatten() {
            let key = limits.keys.entry(name.clone()).or_default();
            wanted.overwrite(&mut key.limit);
            (key.weight, key.priority) =
                (wanted.weight.or(key.weight), wanted.priority.or(key.priority));
        }
        limits
    }

    /// What a group inherits from a queue once `wanted` is applied to it.
    pub(crate) fn inherited(wanted: Option<&Self>, stored: &Stored) -> DeliveryLimits {
        let present = stored.get(&None).cloned().unwrap_or_default();
        let limits = wanted.unwrap_or(&Self::default()).over(present);
        limits.without_caps().unwrap_or_default()
    }

    /// Names the fields of a preset that existing limits lack, unless the file chooses them.
    pub(crate) fn missing_from_preset(
        wanted: Option<&Self>,
        existing: &DeliveryLimits,
        preset: &DeliveryLimits,
    ) -> Option<String> {
        let none = Self::default();
        let wanted = wanted.unwrap_or(&none);
        wanted.over(existing.clone()).missing_from_preset(&wanted.over(preset.clone()))
    }

    /// Whether the result depends on the limits that a new scope starts from.
    pub(crate) fn is_changed_by(&self, start: &DeliveryLimits) -> bool {
        self.over(start.clone()) != self.over(DeliveryLimits::default())
    }

    /// A scope without limits of its own starts from `start`.
    pub(crate) fn plan(
        &self,
        (queue, group): (&str, Option<&str>),
        stored: &Stored,
        start: Option<&DeliveryLimits>,
    ) -> Result<Option<Change>, String> {
        let owner = group.map(|group| format!("group {group} of ")).unwrap_or_default();
        let subject = format!("limits of {owner}queue {queue}");
        let own = stored.get(&group.map(str::to_owned));
        let after = self.over(own.or(start).cloned().unwrap_or_default());
        after.check().map_err(|error| format!("{subject}: {error}"))?;
        if group.is_some() && after.has_caps() {
            return Err(format!("{subject}: only the queue's limits can have a maxBacklog"));
        }
        // The broker deletes a queue's document when its last field returns to the default.
        let names_share = self.per_key.as_ref().is_some_and(|it| it.share.is_some());
        let only_resets_share = names_share && after == DeliveryLimits::default();
        if only_resets_share && group.is_none() && own.is_none() {
            return Ok(None);
        }
        let has_keys =
            |it: &&DeliveryLimits| it.separator.is_some() || it.per_key != Limit::default();
        let regroups = own.filter(has_keys).is_some_and(|it| it.separator != after.separator);
        let cautions = Vec::from_iter(regroups.then(|| {
            "another separator puts the partitions into other keys, so the limits and caps of the \
             present keys stop applying to them"
                .to_owned()
        }));
        let shared_time = own.or(start).is_some_and(|it| it.share == Share::Time);
        let shares_time = after.share == Share::Time;
        let (before, mut after) = (own.map(|own| json!(Self::of(own))), json!(Self::of(&after)));
        // Documents omit the default, and only the fields of `after` are compared.
        if shared_time
            && !shares_time
            && let Some(fields) = after.as_object_mut()
        {
            let per_key = fields.get("perKey").and_then(|it| it.as_object());
            let mut per_key = per_key.cloned().unwrap_or_default();
            per_key.insert("share".to_owned(), json!(ShareName::Messages));
            fields.insert("perKey".to_owned(), per_key.into());
        }
        let request = Request::new("PATCH", &["limits", queue], Some(json!(self)))
            .with("consumerGroup", group)
            .with("inherit", (group.is_some() && start.is_none()).then_some("false"));
        let change = Change::between(&subject, (before.as_ref(), &after), request);
        Ok(change.map(|change| Change { cautions, ..change }))
    }
}
