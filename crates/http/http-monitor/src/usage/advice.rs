//! The command that frees a part of a queue's usage.
//!
//! A group, a member or a standby that may be alive gets a command that only shows its state.

use queen_api::usage::{HeldBy, QueueUsage};
use queen_record::ids::Tenant;

use queen_shell::command_line;

const DAY_S: i64 = 86_400;
/// On a full disk, unread messages are not worth deleting below this share of the largest queue.
const SMALL_DIVISOR: u64 = 100;

/// What a suggestion depends on, besides the queue.
#[derive(Clone, Copy)]
pub(super) struct Advice {
    /// Whether pushes are refused. A suggested age is then short enough to remove something now.
    pub(super) is_full: bool,
    pub(super) window_min_s: i64,
    /// The disk space of the largest queue.
    pub(super) largest_bytes: u64,
}

impl Advice {
    pub(super) fn command(self, holder: &HeldBy, usage: &QueueUsage) -> Option<String> {
        let queue = &*usage.queue;
        // Without it, the operator's command would act on the default tenant's queue of that name.
        let tenant = (usage.tenant != Tenant::DEFAULT).then(|| usage.tenant.to_string());
        let command = |verb, options: &[(&str, Option<&str>)], operand| {
            command_line(verb, &[&[("tenant", tenant.as_deref())], options].concat(), operand)
        };
        let configure =
            |option, value: &str| command("queue configure", &[(option, Some(value))], queue);
        let age_s = |seconds: i64| {
            let oldest = i64::try_from(usage.oldest_seconds).unwrap_or(i64::MAX);
            if self.is_full { seconds.min(oldest / 2) } else { seconds }
        };
        let age = |seconds| duration(age_s(seconds));
        let completed = |seconds| {
            // The option enables retention, and that must not start to delete unconsumed messages.
            let off = usage.has_dormant_limit.then_some("0");
            command(
                "queue configure",
                &[("completed-retention", Some(&age(seconds))), ("retention", off)],
                queue,
            )
        };
        Some(match holder {
            HeldBy::NoRetention => completed(DAY_S),
            HeldBy::NoGroup
                if disk_bytes(usage) < self.largest_bytes / SMALL_DIVISOR && self.is_full =>
            {
                return None;
            }
            HeldBy::NoGroup => configure("retention", &age(7 * DAY_S)),
            HeldBy::Retention(seconds) => configure("retention", &age(i64::from(*seconds) / 2)),
            HeldBy::CompletedRetention(seconds) => completed(i64::from(*seconds) / 2),
            // Completed retention would replace it, and does not wait for new Kafka groups.
            HeldBy::DefaultRetention(seconds) => {
                let seconds = age_s(i64::from(*seconds) / 2).max(1);
                configure("set", &format!("consumedRetentionSeconds={seconds}"))
            }
            HeldBy::SizeLimit(bytes) => {
                configure("retention-bytes", &(bytes / 2).max(1).to_string())
            }
            HeldBy::SinkHold => configure("reset", "retentionSinkHold"),
            HeldBy::SuspendedExpiry => command("resume-expiry", &[], queue),
            // A consumer that polls would create the group again, and could repeat every message.
            HeldBy::Group(group) if usage.abandoned_groups.contains(group) => {
                command("group delete", &[("queue", Some(queue))], group)
            }
            HeldBy::Group(group) => command("group info", &[("queue", Some(queue))], group),
            HeldBy::OpenJob(group) | HeldBy::Scheduler(group) => {
                command("lag", &[("group", Some(group))], queue)
            }
            HeldBy::PrefixPause(scope) => {
                let selected = match &scope.partition {
                    Some(key) => ("key", Some(&**key)),
                    None => ("prefix", scope.prefix.as_deref()),
                };
                command("resume", &[("group", scope.group.as_deref()), selected], queue)
            }
            HeldBy::Pause(group, partition) => command(
                "resume",
                &[("group", group.as_deref()), ("partition", partition.as_deref())],
                queue,
            ),
            HeldBy::Deduplication(seconds) if i64::from(*seconds) > self.window_min_s.max(1) => {
                configure(
                    "dedup-window",
                    &duration((i64::from(*seconds) / 2).max(self.window_min_s)),
                )
            }
            HeldBy::DeadLetters => command("dlq purge", &[], queue),
            HeldBy::Member(_) => "queen cluster status".to_owned(),
            HeldBy::Standby(_) => "queen standby status".to_owned(),
            _ => return None,
        })
    }
}

pub(super) fn disk_bytes(usage: &QueueUsage) -> u64 {
    usage.parts.iter().map(|part| part.disk_bytes).sum()
}

/// Rounded down to its largest unit. Never 0, which would disable a limit.
fn duration(seconds: i64) -> String {
    let units = [(DAY_S, 'd'), (3600, 'h'), (60, 'm')];
    let (length, unit) =
        units.into_iter().find(|(length, _)| seconds >= *length).unwrap_or((1, 's'));
    format!("{}{unit}", (seconds / length).max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suggestion_frees_something_and_no_more_than_its_part() {
        let mut usage = QueueUsage::default();
        (usage.queue, usage.oldest_seconds, usage.has_dormant_limit) = ("a\nb".into(), 50, true);
        let ask = |is_full, holder| {
            Advice { is_full, window_min_s: 900, largest_bytes: 1 << 20 }.command(&holder, &usage)
        };
        let configure = |options| Some(format!(r"queen queue configure {options} $'a\nb'"));
        assert_eq!(
            ask(false, HeldBy::NoRetention),
            configure("--completed-retention=1d --retention=0")
        );
        assert_eq!(
            ask(true, HeldBy::CompletedRetention(604_800)),
            configure("--completed-retention=25s --retention=0")
        );
        assert_eq!(ask(true, HeldBy::Deduplication(1000)), configure("--dedup-window=15m"));
        assert_eq!(ask(true, HeldBy::Deduplication(600)), None);
        assert_eq!(ask(true, HeldBy::NoGroup), None);
    }

    #[test]
    fn a_suggestion_for_a_tenants_queue_names_the_tenant() {
        let mut usage = QueueUsage::default();
        (usage.queue, usage.tenant) = ("orders".into(), Tenant(queen_record::ids::Uuid([1; 16])));
        let ask = |holder| {
            Advice { is_full: false, window_min_s: 0, largest_bytes: 0 }.command(&holder, &usage)
        };
        let tenant = "--tenant=01010101-0101-0101-0101-010101010101";
        assert_eq!(ask(HeldBy::DeadLetters), Some(format!("queen dlq purge {tenant} orders")));
        for holder in [HeldBy::NoGroup, HeldBy::SuspendedExpiry, HeldBy::Group("g".into())] {
            assert!(ask(holder).unwrap().contains(tenant));
        }
    }

    #[test]
    fn nothing_that_may_be_alive_is_to_be_removed() {
        let mut usage = QueueUsage::default();
        (usage.queue, usage.abandoned_groups) = ("q".into(), vec!["old".into()]);
        let advice = Advice { is_full: true, window_min_s: 0, largest_bytes: 0 };
        let ask = |holder| advice.command(&holder, &usage).unwrap();
        assert_eq!(ask(HeldBy::Group("old".into())), "queen group delete --queue=q old");
        assert_eq!(ask(HeldBy::Group("mail".into())), "queen group info --queue=q mail");
        assert_eq!(ask(HeldBy::Member(2)), "queen cluster status");
        assert_eq!(ask(HeldBy::Standby("s".into())), "queen standby status");
    }
}
