//! Describes the effects that were added from cluster version 8 on.

use queen_model::ExtensionEffect;

use crate::describe::{Field, number, text};

pub(crate) fn describe(effect: &ExtensionEffect) -> Vec<Field> {
    match effect {
        ExtensionEffect::CursorFailures { id, group, failures } => vec![
            ("partition", number(id.0)),
            ("group", text(group)),
            ("failures", text(format_args!("{failures:?}"))),
        ],
        ExtensionEffect::LeaseHolder { id, group, holder } => {
            vec![("partition", number(id.0)), ("group", text(group)), ("holder", text(holder))]
        }
        ExtensionEffect::Pause { tenant, queue, scope, since } => vec![
            ("tenant", text(tenant)),
            ("queue", text(queue)),
            (if since.is_some() { "paused" } else { "resumed" }, text(format_args!("{scope:?}"))),
        ],
        ExtensionEffect::CursorPassed { id, group, range } => vec![
            ("partition", number(id.0)),
            ("group", text(group)),
            ("passed", text(format_args!("{range:?}"))),
        ],
        ExtensionEffect::LetterMetadata { id, letter, metadata } => vec![
            ("partition", number(id.0)),
            ("id", text(letter)),
            ("metadata", text(format_args!("{metadata:?}"))),
        ],
        ExtensionEffect::SharedCopy { id, original, copy } => vec![
            ("partition", number(id.0)),
            ("offset", number(original.0)),
            ("copyOffset", number(copy.offset.0)),
        ],
        ExtensionEffect::Transaction(id, effect) => {
            vec![("transaction", number(id.0)), ("change", text(format_args!("{effect:?}")))]
        }
        ExtensionEffect::Compaction(step) => vec![
            ("partition", number(step.id.0)),
            (
                "removed",
                number(step.removed.iter().map(|run| run.end.0 - run.start.0).sum::<u64>()),
            ),
            ("freed", number(step.freed)),
            ("compaction", text(format_args!("{:?}", step.marks))),
        ],
        ExtensionEffect::Timer { tenant, queue, key, effect } => vec![
            ("tenant", text(tenant)),
            ("queue", text(queue)),
            ("key", text(key)),
            ("change", text(format_args!("{effect:?}"))),
        ],
        ExtensionEffect::FilterSet(set) => vec![
            ("tenant", text(set.tenant)),
            ("queue", text(&set.queue)),
            ("group", text(&set.group)),
            ("where", text(set.versions.last().map_or("", |(_, json)| json))),
        ],
        ExtensionEffect::Evaluated(result) => vec![
            ("partition", number(result.id.0)),
            ("groupNumber", number(result.group)),
            ("offset", number(result.offsets.start.0)),
            ("end", number(result.offsets.end.0)),
            ("matches", number(result.match_count())),
        ],
        ExtensionEffect::CursorAhead { id, group, ahead } => vec![
            ("partition", number(id.0)),
            ("group", text(group)),
            ("ahead", text(format_args!("{ahead:?}"))),
        ],
        ExtensionEffect::Superseded { id, offset }
        | ExtensionEffect::Cancelled { id, offset, .. } => {
            vec![("partition", number(id.0)), ("offset", number(offset.0))]
        }
        ExtensionEffect::MatchesDropped { id, group, from } => {
            vec![("partition", number(id.0)), ("group", text(group)), ("offset", number(from.0))]
        }
        ExtensionEffect::CursorSpans { id, group, changes } => vec![
            ("partition", number(id.0)),
            ("group", text(group)),
            ("spans", text(format_args!("{changes:?}"))),
        ],
        ExtensionEffect::Purged { id } | ExtensionEffect::ReadByOffset { id } => {
            vec![("partition", number(id.0))]
        }
        ExtensionEffect::Batch(change) => vec![("batch", text(format_args!("{change:?}")))],
        ExtensionEffect::Traits { id, traits } => {
            vec![("partition", number(id.0)), ("traits", text(format_args!("{traits:?}")))]
        }
        ExtensionEffect::Kind { id, name } => {
            vec![("partition", number(id.0)), ("jobKind", text(name))]
        }
        ExtensionEffect::ClockDoubt { step_us, lead_us, .. } => {
            vec![("stepUs", number(*step_us)), ("leadUs", number(*lead_us))]
        }
    }
}
