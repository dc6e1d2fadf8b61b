//! Judges what the load on state saw against what is there at the end.
//!
//! | rule | says |
//! | --- | --- |
//! | S1 | keys that are always written together are always read together |
//! | S2 | the sum of a key is what was added to it, each answered addition once |
//! | S3 | of two batches the one that began after the other's answer has the higher versions |
//! | S4 | each message has one output in its transaction, and one of its timer; the key that counts them agrees |
//! | S5 | tokens of a lock are given once, and nothing is written under one that had moved on |
//! | S6 | a stream processor has counted each message once |

use std::collections::{BTreeMap, BTreeSet};

use super::{OUTPUTS, Rest, SUM, Seen, TOGETHER};

/// What is wrong; `inputs` are the transactionIds of the load's messages by partition.
pub(in crate::chaos) fn judge(
    seen: &Seen,
    rest: &Rest,
    inputs: &BTreeMap<u64, Vec<String>>,
) -> Vec<String> {
    let mut wrong: Vec<String> =
        seen.refused.iter().map(|text| format!("refused: {text}")).collect();
    judge_batches(seen, rest, &mut wrong);
    judge_outputs(rest, inputs, &mut wrong);
    judge_permits(seen, &mut wrong);
    for (partition, ids) in inputs {
        let counted = rest.counted.get(partition).copied().unwrap_or(0);
        if counted != ids.len() as u64 {
            wrong.push(format!(
                "S6: {counted} of {} messages of p{partition} are counted",
                ids.len()
            ));
        }
    }
    wrong
}

fn judge_batches(seen: &Seen, rest: &Rest, wrong: &mut Vec<String>) {
    for keys in seen.read.iter().chain([&rest.keys]) {
        let values: BTreeSet<Option<&i64>> = TOGETHER.iter().map(|key| keys.get(*key)).collect();
        if values.len() > 1 {
            wrong.push(format!("S1: {keys:?} were written together"));
        }
    }
    let mut sums: Vec<i64> = seen.batches.iter().map(|(_, _, _, sum)| *sum).collect();
    sums.sort_unstable();
    if let Some(twice) = sums.windows(2).find(|pair| pair.first() == pair.last()) {
        wrong.push(format!("S2: two additions were answered {twice:?}"));
    }
    let (sum, answered) = (rest.keys.get(SUM).copied().unwrap_or(0), sums.len());
    let highest = sums.last().copied().unwrap_or(0);
    let least = highest.max(i64::try_from(answered).unwrap_or(i64::MAX));
    if sum < least || sum > seen.batches_begun {
        let begun = seen.batches_begun;
        wrong.push(format!(
            "S2: the sum is {sum}: {begun} additions, {answered} answered, up to {highest}"
        ));
    }
    let mut batches = seen.batches.clone();
    batches.sort_unstable_by_key(|(began, ..)| *began);
    let mut ended: Vec<(u64, u64)> =
        batches.iter().map(|(_, ended, version, _)| (*ended, *version)).collect();
    ended.sort_unstable();
    let (mut ended, mut highest) = (ended.into_iter().peekable(), 0);
    for (began, _, version, _) in batches {
        while let Some((_, before)) = ended.next_if(|(ended, _)| *ended < began) {
            highest = highest.max(before);
        }
        if version <= highest {
            wrong.push(format!("S3: version {version} began after {highest} was answered"));
        }
    }
}

fn judge_outputs(rest: &Rest, inputs: &BTreeMap<u64, Vec<String>>, wrong: &mut Vec<String>) {
    let inputs: BTreeSet<&String> = inputs.values().flatten().collect();
    for (what, outputs) in [("transactions", &rest.made), ("timers", &rest.later)] {
        let found: BTreeSet<&String> = outputs.iter().collect();
        if found.len() < outputs.len() {
            wrong.push(format!(
                "S4: {} outputs of {what} are there twice",
                outputs.len() - found.len()
            ));
        }
        let (missing, foreign) = (inputs.difference(&found), found.difference(&inputs));
        for (word, ids) in
            [("missing", missing.collect::<Vec<_>>()), ("foreign", foreign.collect())]
        {
            if let Some(first) = ids.first() {
                wrong.push(format!("S4: {} outputs of {what} are {word}, as {first}", ids.len()));
            }
        }
    }
    let counted = rest.keys.get(OUTPUTS).copied().unwrap_or(0);
    if i64::try_from(rest.made.len()) != Ok(counted) {
        wrong.push(format!("S4: {counted} outputs are counted, {} made", rest.made.len()));
    }
}

/// A token is the version of the permit, and versions are the order of all writes.
fn judge_permits(seen: &Seen, wrong: &mut Vec<String>) {
    let permits: BTreeSet<u64> = seen.permits.iter().copied().collect();
    if permits.len() < seen.permits.len() {
        wrong.push("S5: a token was given twice".to_owned());
    }
    for (version, token) in &seen.guarded {
        if let Some(moved) = permits.range(token + 1..(*version).max(token + 1)).next() {
            wrong.push(format!("S5: {version} was written under {token}, after {moved} was given"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two batches, one message, one permit with a write under it: all right, until it is changed.
    fn check(change: impl FnOnce(&mut Seen, &mut Rest), rules: &[&str]) {
        let keys = |value: i64| TOGETHER.map(|key| (key.to_owned(), value));
        let mut seen = Seen {
            batches: vec![(1, 2, 10, 1), (3, 4, 20, 2)],
            batches_begun: 3,
            read: vec![keys(1).into()],
            permits: vec![30, 40],
            guarded: vec![(35, 30), (45, 40)],
            ..Seen::default()
        };
        let mut rest = Rest {
            made: vec!["a".to_owned()],
            later: vec!["a".to_owned()],
            keys: keys(2)
                .into_iter()
                .chain([(SUM.to_owned(), 2), (OUTPUTS.to_owned(), 1)])
                .collect(),
            counted: BTreeMap::from([(0, 1)]),
        };
        change(&mut seen, &mut rest);
        let wrong = judge(&seen, &rest, &BTreeMap::from([(0, vec!["a".to_owned()])]));
        let found: BTreeSet<&str> = wrong.iter().filter_map(|text| text.get(..2)).collect();
        assert_eq!(found, rules.iter().copied().collect(), "{wrong:?}");
    }

    fn set(rest: &mut Rest, key: &str, value: i64) {
        rest.keys.insert(key.to_owned(), value);
    }

    #[test]
    fn a_right_run_has_no_violation() {
        check(|_, _| {}, &[]);
        check(|_, rest| set(rest, SUM, 3), &[]);
    }

    #[test]
    fn every_rule_speaks() {
        check(|seen, _| seen.read.push([("one".to_owned(), 7)].into()), &["S1"]);
        check(|_, rest| set(rest, "two", 9), &["S1"]);
        check(|_, rest| set(rest, SUM, 1), &["S2"]);
        check(|_, rest| set(rest, SUM, 4), &["S2"]);
        check(|seen, _| seen.batches.push((5, 6, 19, 3)), &["S2", "S3"]);
        check(|_, rest| rest.made.push("a".to_owned()), &["S4"]);
        check(|_, rest| rest.later.clear(), &["S4"]);
        check(|_, rest| set(rest, OUTPUTS, 2), &["S4"]);
        check(|seen, _| seen.guarded.push((47, 30)), &["S5"]);
        check(|seen, _| seen.permits.push(40), &["S5"]);
        check(|_, rest| rest.counted.clear(), &["S6"]);
    }
}
