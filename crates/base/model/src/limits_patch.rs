//! A change of single fields of [`DeliveryLimits`]. The leader applies it, and logs the result.

use std::collections::BTreeMap;

use crate::{DeliveryLimits, KeyLimits, Limit, Share};

/// The new value of a field. `None` removes the field.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum LimitField {
    /// [`Limit::rate_per_second`].
    Rate(Option<f64>),
    /// [`Limit::burst`].
    Burst(Option<u32>),
    /// [`Limit::max_in_flight`].
    MaxInFlight(Option<u32>),
    /// [`Limit::max_backlog`].
    MaxBacklog(Option<u64>),
    /// [`KeyLimits::weight`]. Only a named key has it.
    Weight(Option<u32>),
    /// [`KeyLimits::priority`]. Only a named key has it.
    Priority(Option<i32>),
}

impl LimitField {
    /// The fields that turn any limit into this one.
    pub fn all_of(limit: &Limit) -> Vec<Self> {
        vec![
            Self::Rate(limit.rate_per_second),
            Self::Burst(limit.burst),
            Self::MaxInFlight(limit.max_in_flight),
            Self::MaxBacklog(limit.max_backlog),
        ]
    }
}

/// Sets or removes what it names, and keeps the rest.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LimitsPatch {
    /// For all keys together.
    pub total: Vec<LimitField>,
    /// `Some(None)` removes the separator.
    pub separator: Option<Option<String>>,
    /// For each key.
    pub per_key: Vec<LimitField>,
    /// Whether all named keys are removed before `keys` applies.
    pub clears_keys: bool,
    /// `None` removes a key. So does the removal of its last field.
    pub keys: BTreeMap<String, Option<Vec<LimitField>>>,
    /// Whether a group without limits of its own starts from the queue's, instead of from none.
    pub inherits: bool,
    /// What the keys share.
    pub share: Option<Share>,
}

impl LimitsPatch {
    /// The changed limits, which may fail [`DeliveryLimits::check`].
    pub fn apply(&self, mut limits: DeliveryLimits) -> DeliveryLimits {
        limits.total = changed(KeyLimits::new(limits.total, None, None), &self.total).limit;
        limits.per_key = changed(KeyLimits::new(limits.per_key, None, None), &self.per_key).limit;
        if let Some(separator) = &self.separator {
            limits.separator.clone_from(separator);
        }
        limits.share = self.share.unwrap_or(limits.share);
        if self.clears_keys {
            limits.keys.clear();
        }
        for (name, fields) in &self.keys {
            let before = limits.keys.remove(name).unwrap_or_default();
            let Some(fields) = fields else { continue };
            let after = changed(before, fields);
            if fields.is_empty() || after != KeyLimits::default() {
                limits.keys.insert(name.clone(), after);
            }
        }
        limits
    }

    /// Whether it removes something, and sets nothing.
    pub fn only_removes(&self) -> bool {
        let is_empty = *self == Self { inherits: self.inherits, ..Self::default() };
        !is_empty && self.apply(DeliveryLimits::default()) == DeliveryLimits::default()
    }
}

fn changed(mut key: KeyLimits, fields: &[LimitField]) -> KeyLimits {
    for field in fields {
        match *field {
            LimitField::Rate(value) => key.limit.rate_per_second = value,
            LimitField::Burst(value) => key.limit.burst = value,
            LimitField::MaxInFlight(value) => key.limit.max_in_flight = value,
            LimitField::MaxBacklog(value) => key.limit.max_backlog = value,
            LimitField::Weight(value) => key.weight = value,
            LimitField::Priority(value) => key.priority = value,
        }
    }
    key
}
