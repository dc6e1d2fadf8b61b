//! Applies and describes the effects that were added from cluster version 8 on.

use queen_model::ExtensionEffect;

use crate::cut::RowKey;
use crate::describe::{Field, number, text};
use crate::tables::State;

impl State {
    pub(crate) fn apply_extension(&mut self, effect: &ExtensionEffect) -> Result<(), String> {
        let no_cursor = |id, group| format!("group {group} has no cursor in partition {id}");
        match effect {
            ExtensionEffect::CursorFailures { id, group, failures } => {
                self.set_failures(*id, group, failures).ok_or_else(|| no_cursor(id, group))
            }
            ExtensionEffect::LeaseHolder { id, group, holder } => {
                let cursor = self.cursor_mut(*id, group).ok_or_else(|| no_cursor(id, group))?;
                cursor.busy.get_or_insert_default().holder = Some(holder.clone());
                Ok(())
            }
            ExtensionEffect::Pause { tenant, queue, scope, since } => {
                let number = self.queue(*tenant, queue).ok_or("the queue does not exist")?.number;
                self.touch(&RowKey::Queue(number));
                self.queue_mut(number).ok_or("the queue does not exist")?.pauses.set(scope, *since);
                Ok(())
            }
            ExtensionEffect::CursorPassed { id, group, range } => {
                self.add_passed(*id, group, range);
                Ok(())
            }
            ExtensionEffect::LetterMetadata { id, letter, metadata } => self
                .set_letter_metadata(*id, *letter, metadata)
                .ok_or_else(|| format!("dead letter {letter} is not new")),
            ExtensionEffect::SharedCopy { id, original, copy } => {
                self.add_copy(*id, *original, *copy)
            }
            ExtensionEffect::Transaction(id, effect) => self.apply_transaction(*id, effect),
            ExtensionEffect::Compaction(step) => self.apply_compaction(step),
            ExtensionEffect::FilterSet(set) => self.apply_filter(set),
            ExtensionEffect::Evaluated(result) => {
                self.apply_evaluated(result);
                Ok(())
            }
            ExtensionEffect::Timer { tenant, queue, key, effect } => {
                self.change_timer((*tenant, queue, key), effect)
            }
            ExtensionEffect::CursorAhead { id, group, ahead } => {
                self.set_ahead(*id, group, ahead).ok_or_else(|| no_cursor(id, group))
            }
            ExtensionEffect::Superseded { id, offset } => self
                .supersede(*id, *offset)
                .ok_or_else(|| format!("partition {id} has no offset {offset}")),
            ExtensionEffect::MatchesDropped { id, group, from } => {
                self.drop_matches_from(*id, group, *from);
                Ok(())
            }
            ExtensionEffect::Cancelled { id, offset, settled_by } => {
                self.cancel(*id, *offset, settled_by)
            }
            ExtensionEffect::CursorSpans { id, group, changes } => {
                self.change_spans(*id, group, changes)
            }
            ExtensionEffect::Purged { id } => self.mark_purged(*id),
            ExtensionEffect::ReadByOffset { id } => self.mark_read_by_offset(*id),
            ExtensionEffect::ClockDoubt { now, step_us, lead_us } => {
                self.apply_doubt(*now, *step_us, *lead_us)
            }
        }
    }
}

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
        ExtensionEffect::ClockDoubt { step_us, lead_us, .. } => {
            vec![("stepUs", number(*step_us)), ("leadUs", number(*lead_us))]
        }
    }
}
