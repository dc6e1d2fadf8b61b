//! Items of earlier releases that have been superseded. They still work, and nothing else in the workspace uses them.
#![expect(deprecated, reason = "this module implements the deprecated items")]

use crate::{
    OptionChanges, OptionValue, Patch, QueueOptions, Refusal, RefusalKind, RetryOptions,
    StoredOptions,
};

/// The options that a `configure` call mentions; same names and units as [`QueueOptions`].
#[deprecated(note = "use `OptionChanges`")]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "each field is documented at QueueOptions under the same name")]
pub struct OptionsPatch {
    pub namespace: Patch<String>,
    pub task: Patch<String>,
    pub priority: Patch<i32>,
    pub lease_time: Patch<i32>,
    pub retry_limit: Patch<i32>,
    pub retry_delay: Patch<i32>,
    pub ttl: Patch<i32>,
    pub dead_letter_queue: Patch<bool>,
    pub dlq_after_max_retries: Patch<bool>,
    pub delayed_processing: Patch<i32>,
    pub window_buffer: Patch<i32>,
    pub retention_seconds: Patch<i32>,
    pub completed_retention_seconds: Patch<i32>,
    pub retention_enabled: Patch<bool>,
    pub encryption_enabled: Patch<bool>,
    pub max_wait_time_seconds: Patch<i32>,
    pub max_queue_size: Patch<i32>,
    pub min_pop_wait_time: Patch<i32>,
    pub dedup_window_seconds: Patch<i32>,
    pub retention_sink_hold: Patch<String>,
    pub retention_sink_hold_max_seconds: Patch<i32>,
}

impl OptionsPatch {
    /// The options after this call. `stored` is `None` for a new queue. Values are clamped, but not checked.
    #[must_use]
    pub fn applied(self, stored: Option<&QueueOptions>, replace: bool) -> QueueOptions {
        let base = stored.filter(|_| !replace).cloned().unwrap_or_else(QueueOptions::configured);
        OptionChanges::from(self).merge(StoredOptions::new(base, RetryOptions::default())).base
    }
}

/// The retry options that a configure request names, in the units of [`RetryOptions`].
#[deprecated(note = "use `OptionChanges`")]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetryPatch {
    /// `retryBackoff`.
    pub backoff: Patch<u32>,
    /// `retryDelayMax`.
    pub delay_max_ms: Patch<u32>,
    /// `retryJitter`.
    pub jitter: Patch<u32>,
    /// `maxDeliveries`.
    pub max_deliveries: Patch<u32>,
}

impl RetryPatch {
    /// The options after a request whose `retryDelay` is `delay`.
    ///
    /// # Errors
    /// A factor is out of range.
    pub fn applied(&self, base: RetryOptions, delay: &Patch<i32>) -> Result<RetryOptions, Refusal> {
        let patch = OptionsPatch { retry_delay: delay.clone(), ..OptionsPatch::default() };
        let stored = StoredOptions::new(QueueOptions::configured(), base);
        Ok(OptionChanges::from((patch, self.clone())).apply(&stored, false, u32::MAX)?.retry)
    }
}

impl From<OptionsPatch> for OptionChanges {
    fn from(patch: OptionsPatch) -> Self {
        (patch, RetryPatch::default()).into()
    }
}

fn typed<T: TryFrom<OptionValue>>(patch: Patch<OptionValue>) -> Patch<T> {
    match patch {
        Patch::Absent => Patch::Absent,
        Patch::Reset => Patch::Reset,
        Patch::Set(value) => value.try_into().map_or(Patch::Absent, Patch::Set),
    }
}

macro_rules! conversions {
    ($($field:ident $name:literal),+; $($retry_field:ident $retry_name:literal),+) => {
        impl From<(OptionsPatch, RetryPatch)> for OptionChanges {
            fn from((patch, retry): (OptionsPatch, RetryPatch)) -> Self {
                let mut changes = Self::default();
                $(changes.put($name, patch.$field);)+
                $(changes.put($retry_name, retry.$retry_field);)+
                changes
            }
        }

        /// The changes as patches; `None` if they name an option that the patches do not have.
        pub fn patches(changes: &OptionChanges) -> Option<(OptionsPatch, RetryPatch)> {
            let patches = (
                OptionsPatch { $($field: typed(changes.get($name))),+ },
                RetryPatch { $($retry_field: typed(changes.get($retry_name))),+ },
            );
            (OptionChanges::from(patches.clone()) == *changes).then_some(patches)
        }
    };
}

conversions! {
    lease_time "leaseTime",
    retry_limit "retryLimit",
    retry_delay "retryDelay",
    dead_letter_queue "deadLetterQueue",
    dlq_after_max_retries "dlqAfterMaxRetries",
    dedup_window_seconds "dedupWindowSeconds",
    delayed_processing "delayedProcessing",
    window_buffer "windowBuffer",
    retention_enabled "retentionEnabled",
    retention_seconds "retentionSeconds",
    completed_retention_seconds "completedRetentionSeconds",
    max_wait_time_seconds "maxWaitTimeSeconds",
    retention_sink_hold "retentionSinkHold",
    retention_sink_hold_max_seconds "retentionSinkHoldMaxSeconds",
    namespace "namespace",
    task "task",
    encryption_enabled "encryptionEnabled",
    priority "priority",
    ttl "ttl",
    max_queue_size "maxSize",
    min_pop_wait_time "minPopWaitTime";
    backoff "retryBackoff",
    delay_max_ms "retryDelayMax",
    jitter "retryJitter",
    max_deliveries "maxDeliveries"
}

impl Refusal {
    /// Whether a `maxBacklog` or a quota has caused it.
    #[deprecated(note = "use `kind`")]
    pub fn is_cap(&self) -> bool {
        self.kind().is_cap()
    }

    /// The code of a text that [`Refusal::backlog_full`] or [`Refusal::quota_exceeded`] has made.
    #[deprecated(note = "use `kind`")]
    pub fn cap_code(text: &str) -> Option<&'static str> {
        let kind = RefusalKind::of_text(text);
        kind.is_cap().then(|| kind.code())
    }

    /// How many messages would have fitted a full backlog.
    #[deprecated(note = "use `kind`")]
    pub fn room(&self) -> Option<u64> {
        if let RefusalKind::BacklogFull { room, .. } = self.kind() { room } else { None }
    }
}
