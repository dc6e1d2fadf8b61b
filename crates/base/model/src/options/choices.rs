//! The options whose value is one of a few names.

use super::{LEASE_TIME_DEFAULT, LEASE_TIME_IMPLICIT, OptionValue, QUEUE_OPTIONS, QueueOptions};

/// Declares an enum with its names in the API and its stored numbers, which are the positions. The first variant is the default.
macro_rules! choice {
    ($(#[doc = $doc:literal])+ $type:ident { $($(#[$attribute:meta])+ $variant:ident = $name:literal,)+ }) => {
        $(#[doc = $doc])+
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub enum $type { $($(#[$attribute])+ $variant,)+ }

        impl $type {
            /// The names in the API.
            pub const NAMES: &[&str] = &[$($name),+];

            /// The name in the API.
            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)+ }
            }

            /// The value with this name.
            pub fn named(name: &str) -> Option<Self> {
                [$(Self::$variant),+].into_iter().find(|value| value.name() == name)
            }

            /// The value that is stored as this number.
            pub fn numbered(number: u8) -> Option<Self> {
                [$(Self::$variant),+].get(usize::from(number)).copied()
            }
        }

        impl From<$type> for OptionValue {
            fn from(value: $type) -> Self {
                Self::Text(value.name().to_owned())
            }
        }

        impl TryFrom<OptionValue> for $type {
            type Error = ();

            fn try_from(value: OptionValue) -> Result<Self, ()> {
                Self::named(&String::try_from(value)?).ok_or(())
            }
        }
    };
}

choice! {
    /// What happens to a message that has run out of retries or deliveries.
    OnRetriesExhausted {
        /// It becomes a dead letter, or is dropped, and the partition continues.
        #[default]
        DeadLetter = "dlq",
        /// The partition stops at it.
        Hold = "hold",
    }
}

choice! {
    /// A set of defaults for a queue.
    Preset {
        /// Those of Queen MQ.
        #[default]
        None = "none",
        /// Those that lose no work in a short outage.
        Recommended = "recommended",
    }
}

/// Shorthand for [`Preset::Recommended`] with `unorderedSpread`, which is stored as those.
pub(super) const JOBS: &str = "jobs";

impl Preset {
    /// The names that a request may use.
    pub(super) const REQUEST_NAMES: &[&str] = &["none", "recommended", JOBS];

    /// The options of a queue that names only this preset.
    pub fn defaults(self) -> QueueOptions {
        let mut options = QueueOptions::default();
        if self == Self::Recommended {
            options.preset = self;
            options.retry_limit = 10;
            options.retry_backoff = 2000;
            options.retry_delay_max_ms = 300_000;
            options.retry_jitter = 200;
            options.max_deliveries = RECOMMENDED_DELIVERIES;
        }
        options
    }
}

const RECOMMENDED_DELIVERIES: u32 = 20;
/// The group of a stream query has this prefix and the query's name.
pub const STREAM_GROUP_PREFIX: &str = "streams.";

impl QueueOptions {
    /// The `maxDeliveries` that applies to a group. The preset's own does not apply to a stream
    /// query, whose gate holds a message back by letting its lease expire.
    pub fn delivery_limit(&self, group: &str) -> Option<u32> {
        let is_waived = self.max_deliveries == RECOMMENDED_DELIVERIES
            && self.preset == Preset::Recommended
            && group.starts_with(STREAM_GROUP_PREFIX);
        Some(self.max_deliveries).filter(|max| *max > 0 && !is_waived)
    }

    /// Changes the preset. Options that have the old preset's default get the new one's, and the others keep their values.
    #[must_use]
    pub fn with_preset(mut self, preset: Preset) -> Self {
        if preset == self.preset {
            return self;
        }
        let (old, new) = (self.preset.defaults(), preset.defaults());
        for option in QUEUE_OPTIONS {
            if (option.get)(&self) == (option.get)(&old) {
                (option.set)(&mut self, (option.get)(&new));
            }
        }
        // Only a queue that was created by its first use stores no hold period.
        let is_implicit = self.began_implicit();
        if preset == Preset::Recommended && is_implicit && self.lease_time == LEASE_TIME_IMPLICIT {
            self.lease_time = LEASE_TIME_DEFAULT;
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{OptionChanges, Patch, QueueOption};

    fn applied(changes: &OptionChanges, stored: &QueueOptions) -> QueueOptions {
        changes.apply(stored, false).unwrap()
    }

    #[test]
    fn a_preset_changes_only_defaults() {
        let (plain, changes) = (QueueOptions::default(), OptionChanges::default);
        let own = applied(&changes().retry_limit(5).lease_time(60), &plain);
        let on = applied(&changes().preset(Preset::Recommended).max_deliveries(0), &own);
        assert_eq!((on.retry_limit, on.lease_time), (5, 60));
        assert_eq!((on.retry_backoff, on.max_deliveries), (2000, 0));
        assert_eq!(applied(&changes().preset(Preset::Recommended), &on), on);
        assert_eq!(applied(&changes().preset(Preset::None), &on), own);
        let mut reset = changes();
        reset.set(QueueOption::named("retryLimit").unwrap(), Patch::Reset).unwrap();
        assert_eq!(applied(&reset, &on).retry_limit, 10);
    }

    #[test]
    fn a_request_may_name_every_stored_preset() {
        assert_eq!(Preset::REQUEST_NAMES, [Preset::NAMES, &[JOBS]].concat());
    }

    #[test]
    fn a_queue_from_a_first_use_gets_the_lease_time_of_a_configured_one() {
        let implicit = QueueOptions::implicit("q");
        assert_eq!(implicit.with_preset(Preset::Recommended).lease_time, LEASE_TIME_DEFAULT);
    }
}
