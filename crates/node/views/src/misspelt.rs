//! Detects a worker that would create a group under a misspelling of another group's name.

use std::ops::ControlFlow;

use queen_api::{PopRequest, PopTarget};
use queen_model::Refusal;
use queen_record::ids::PartitionId;
use queen_state::Group;

use crate::Views;
use crate::walk::{self, At, Target, Walked};

/// A shorter word that differs, such as a region's code, is taken to be meant.
const WORD_CHARS_MIN: usize = 4;

/// Refuses a pop that would create its group beside a similar one that has finished jobs.
///
/// # Errors
/// The refusal `group_misspelt`. It names the other group only if the caller may consume it.
pub fn check_spelling(views: &Views, pop: &PopRequest) -> Result<(), Refusal> {
    let (PopTarget::Queue(name) | PopTarget::Partition { queue: name, .. }) = &pop.target else {
        return Ok(());
    };
    let (target, similar) = {
        let state = views.state.read();
        let Some(queue) = state.queue(pop.tenant, name) else { return Ok(()) };
        if queue.group(&pop.group).is_some_and(Group::is_consumer) {
            return Ok(());
        }
        let similar = queue.groups().filter(|other| is_misspelling(&pop.group, &other.name));
        (Target::of(queue), similar.map(|it| (it.number, it.name.clone())).collect::<Vec<_>>())
    };
    let mut found = None;
    let mut visit = |at: At<'_>| {
        let has_finished =
            |number| at.state.cursor(at.id, number).is_some_and(|it| it.consumed > 0);
        found = similar.iter().find(|(number, _)| has_finished(*number));
        if found.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };
    let mut from = PartitionId(0);
    while !similar.is_empty()
        && let Walked::Paused(next) = walk::hold(views, &target, from, usize::MAX, &mut visit)
    {
        from = next;
    }
    let Some((_, other)) = found else { return Ok(()) };
    let is_shown = pop.filter.as_ref().is_none_or(|grants| grants.may_consume(name, None, other));
    Err(Refusal::group_misspelt(name, &pop.group, is_shown.then_some(other)))
}

/// Whether two names differ only in case and punctuation, or by one typing error in a long word.
/// Names with different numbers never do.
fn is_misspelling(name: &str, other: &str) -> bool {
    let numbers = |text| str::split(text, |it: char| !it.is_numeric()).filter(|it| !it.is_empty());
    if !numbers(name).eq(numbers(other)) {
        return false;
    }
    let (own, others) = (words(name), words(other));
    let mut differing = own.iter().zip(&others).filter(|(own, other)| own != other);
    let is_typing_error = |(own, other): (&String, &String)| {
        own.chars().count().max(other.chars().count()) >= WORD_CHARS_MIN
            && strsim::osa_distance(own, other) == 1
    };
    !own.is_empty() && own.concat() == others.concat()
        || own.len() == others.len()
            && differing.next().is_some_and(is_typing_error)
            && differing.next().is_none()
}

/// The words of a name in lower case. A capital after a small letter begins one too.
fn words(name: &str) -> Vec<String> {
    let chars: Vec<char> = name.chars().collect();
    let words = chars.split(|it| !it.is_alphanumeric()).flat_map(|part| {
        part.chunk_by(|before, next| !(before.is_lowercase() && next.is_uppercase()))
    });
    words.map(|word| word.iter().flat_map(|it| it.to_lowercase()).collect()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typing_error_is_a_misspelling_and_a_sibling_is_none() {
        for (name, other, is_refused) in [
            ("biling", "billing", true),
            ("mial", "mail", true),
            ("mal", "mail", true),
            ("Billing", "billing", true),
            ("billing ", "billing", true),
            ("billing_eu", "billing-eu", true),
            ("billingEu", "billing-eu", true),
            ("biling-2", "billing-2", true),
            ("billing-2", "billing", false),
            ("billing2", "billing", false),
            ("billing-2", "billing-1", false),
            ("shard-1-1", "shard-11", false),
            ("billing-eu", "billing-us", false),
            ("billing-uk", "billing-us", false),
            ("group-b", "group-a", false),
            ("groupB", "groupA", false),
            ("importer", "exporter", false),
            ("-", "_", false),
        ] {
            let both = [is_misspelling(name, other), is_misspelling(other, name)];
            assert_eq!(both, [is_refused; 2], "{name} beside {other}");
        }
    }
}
