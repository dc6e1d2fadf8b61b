//! The options that a configure request names, and their effect on the stored ones.

use std::collections::BTreeMap;

use super::choices::JOBS;
use super::table::RETENTION;
use super::{OptionRange, OptionValue, Preset, QUEUE_OPTIONS, QueueOption, QueueOptions};
use crate::{DeliveryLimits, RETRY_DELAY_DEFAULT_MS, Refusal, Share};

/// What a `configure` call says about one option.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Patch<T> {
    /// Not mentioned: merge keeps the stored value, replace takes the default.
    #[default]
    Absent,
    /// `null`: back to the default.
    Reset,
    /// A new value.
    Set(T),
}

/// Changes to a queue's options. Each option has a setter: `OptionChanges::default().lease_time(30)`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OptionChanges {
    /// By name; `None` resets the option. Each value fits its option's field, except [`JOBS`].
    values: BTreeMap<&'static str, Option<OptionValue>>,
    ends_encryption: bool,
}

impl OptionChanges {
    pub(super) fn with(mut self, row: usize, value: OptionValue) -> Self {
        self.values.extend(QUEUE_OPTIONS.get(row).map(|option| (option.name, Some(value))));
        self
    }

    /// The change to the option with this name, which is not its alias.
    pub fn get(&self, name: &str) -> Patch<OptionValue> {
        match self.values.get(name) {
            None => Patch::Absent,
            Some(None) => Patch::Reset,
            Some(Some(value)) => Patch::Set(value.clone()),
        }
    }

    /// The one change that turns `encryptionEnabled` off in a queue that has had a key.
    pub fn end_of_encryption() -> Self {
        Self { ends_encryption: true, ..Self::default() }.encryption_enabled(false)
    }

    /// The preset `jobs`.
    pub fn jobs() -> Self {
        let values = BTreeMap::from([("preset", Some(JOBS.to_owned().into()))]);
        Self { values, ..Self::default() }
    }

    /// Whether this is [`OptionChanges::end_of_encryption`].
    pub fn ends_encryption(&self) -> bool {
        self.ends_encryption
    }

    /// Whether an option that decides how long messages are kept is set or reset.
    pub fn names_retention(&self) -> bool {
        let is_named = |option: &QueueOption| self.values.contains_key(option.name);
        QUEUE_OPTIONS.iter().filter(|option| option.section == Some(RETENTION)).any(is_named)
    }

    /// The limits that the named preset gives a queue that has none. Only `jobs` has any.
    pub fn preset_limits(&self) -> Option<DeliveryLimits> {
        self.names_jobs().then(|| DeliveryLimits {
            separator: Some("/".to_owned()),
            share: Share::Time,
            ..DeliveryLimits::default()
        })
    }

    fn names_jobs(&self) -> bool {
        matches!(self.values.get("preset"), Some(Some(OptionValue::Text(name))) if name == JOBS)
    }

    /// Replaces the preset `jobs` by the options that it stands for. As with any preset, an
    /// explicit value wins, and a reset gives the preset's.
    fn with_jobs_expanded(&self) -> Self {
        let is_unordered = self.get("unorderedSpread") != Patch::Set(false.into());
        self.clone().preset(Preset::Recommended).unordered_spread(is_unordered)
    }

    /// Sets the change to one option.
    ///
    /// # Errors
    /// The value has the wrong type or is out of range.
    pub fn set(&mut self, option: &QueueOption, patch: Patch<OptionValue>) -> Result<(), Refusal> {
        if let Patch::Set(value) = &patch {
            option.check(value)?;
            let is_shorthand = option.name == "preset" && *value == JOBS.to_owned().into();
            let fits = (option.set)(&mut QueueOptions::default(), value.clone()).is_some();
            if !(fits || is_shorthand) {
                let problem = format!("{} cannot hold the value {value:?}", option.name);
                return Err(Refusal::BadRequest(problem));
            }
        }
        self.put(option.name, patch);
        Ok(())
    }

    /// A value must have the type of the option's field.
    fn put(&mut self, name: &'static str, patch: Patch<impl Into<OptionValue>>) {
        match patch {
            Patch::Absent => self.values.remove(name),
            Patch::Reset => self.values.insert(name, None),
            Patch::Set(value) => self.values.insert(name, Some(value.into())),
        };
    }

    /// The options of a queue after these changes. With `replace`, options that are not named go back to their defaults.
    ///
    /// # Errors
    /// An option is out of range, or two options exclude each other.
    pub fn apply(&self, stored: &QueueOptions, replace: bool) -> Result<QueueOptions, Refusal> {
        let mut start = if replace { QueueOptions::default() } else { stored.clone() };
        // The node's default lasts until the queue has a retention of its own. Otherwise it would
        // delete what a client that does not know this option has asked to keep.
        start.cleanup.consumed_retention_seconds =
            if self.names_retention() { 0 } else { stored.cleanup.consumed_retention_seconds };
        let options = self.merge(start);
        for option in QUEUE_OPTIONS {
            option.check_stored(&options)?;
        }
        if options.unordered_spread && options.cleanup.compaction {
            let problem = if self.names_jobs() {
                "the preset jobs sets unorderedSpread, which cannot be combined with compaction: \
                 use the preset recommended"
            } else {
                "unorderedSpread cannot be combined with compaction, which relies on order"
            };
            return Err(Refusal::BadRequest(problem.to_owned()));
        }
        Ok(options)
    }

    /// Applies the changes without checking the result.
    fn merge(&self, mut options: QueueOptions) -> QueueOptions {
        if self.names_jobs() {
            return self.with_jobs_expanded().merge(options);
        }
        if let Some(preset) = self.values.get("preset") {
            let preset = preset.clone().and_then(|name| Preset::try_from(name).ok());
            options = options.with_preset(preset.unwrap_or_default());
        }
        let defaults = options.preset.defaults();
        for option in QUEUE_OPTIONS {
            let Some(value) = self.values.get(option.name) else { continue };
            let mut value = value.clone().unwrap_or_else(|| (option.get)(&defaults));
            if let (OptionRange::Clamped(min, max), OptionValue::Number(number)) =
                (option.range, &mut value)
            {
                *number = (*number).clamp(min, max);
            }
            let fits = (option.set)(&mut options, value).is_some();
            debug_assert!(fits, "the value of {} was checked when it was set", option.name);
        }
        if let Some(delay) = self.values.get("retryDelay") {
            options.is_delay_explicit = *delay == Some(RETRY_DELAY_DEFAULT_MS.into());
        }
        options
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn applied(changes: &OptionChanges, stored: &QueueOptions) -> QueueOptions {
        changes.apply(stored, false).unwrap()
    }

    fn reset(name: &str) -> OptionChanges {
        let mut changes = OptionChanges::default();
        changes.set(QueueOption::named(name).unwrap(), Patch::Reset).unwrap();
        changes
    }

    #[test]
    fn merge_keeps_replace_resets_and_null_restores() {
        let changes = OptionChanges::default().lease_time(30).retry_limit(9);
        let stored = applied(&changes, &QueueOptions::default());
        for (replace, lease_time) in [(false, 30), (true, 300)] {
            let changes = reset("retryLimit").ttl(7).dedup_window_seconds(-4);
            let options = changes.apply(&stored, replace).unwrap();
            assert_eq!((options.lease_time, options.retry_limit, options.ttl), (lease_time, 3, 7));
            assert_eq!(options.dedup_window_seconds, 0);
        }
    }

    #[test]
    fn the_default_retry_delay_is_explicit_until_it_is_reset() {
        let plain = QueueOptions::default();
        let named = applied(&OptionChanges::default().retry_delay(1000), &plain);
        assert!(named.is_delay_explicit);
        assert_eq!(applied(&OptionChanges::default(), &named), named);
        assert_eq!(applied(&reset("retryDelay"), &named), plain);
    }

    fn with_jobs(mut changes: OptionChanges) -> OptionChanges {
        let preset = QueueOption::named("preset").unwrap();
        changes.set(preset, Patch::Set(JOBS.to_owned().into())).unwrap();
        changes
    }

    #[test]
    fn jobs_is_recommended_with_unordered_spread_unless_the_call_says_otherwise() {
        let (plain, changes) = (QueueOptions::default(), OptionChanges::default);
        let recommended = || changes().preset(Preset::Recommended);
        let jobs = applied(&with_jobs(changes()), &plain);
        assert_eq!(jobs, applied(&recommended().unordered_spread(true), &plain));
        assert_eq!(applied(&with_jobs(reset("unorderedSpread")), &plain), jobs);
        assert_eq!(applied(&recommended(), &jobs), jobs);
        assert_eq!(
            applied(&with_jobs(changes().unordered_spread(false).retry_limit(2)), &jobs),
            applied(&recommended().retry_limit(2), &plain)
        );
        assert_eq!(with_jobs(changes()).preset(Preset::Recommended).preset_limits(), None);
    }

    #[test]
    fn a_value_of_another_type_is_refused() {
        let option = QueueOption::named("maxQueueSize").unwrap();
        for value in [OptionValue::Boolean(true), OptionValue::Number(1 << 40)] {
            assert!(OptionChanges::default().set(option, Patch::Set(value)).is_err());
        }
    }
}
