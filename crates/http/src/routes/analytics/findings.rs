//! What dead letters of a queue have in common, and which partitions are still written to.

use std::collections::BTreeMap;

use queen_api::{Api, DeadLetter, DeadLetterQuery};
use queen_record::ids::Uuid;

use crate::app::Call;
use crate::error::{self, Answer, ApiError};
use crate::json::Json;
use crate::routes::truncation;
use crate::routes::wide;

const LETTERS: i64 = 200;
const LETTERS_MAX: i64 = 1000;
const SIGNATURES_MAX: usize = 8;
const SIGNATURE_CHARS: usize = 120;
/// A word of so many hexadecimal digits is an id.
const ID_DIGITS: usize = 20;
const QUEUES: i64 = 20;
const QUEUES_MAX: i64 = 200;

/// The newest dead letters of a queue by what they died of.
pub(crate) async fn signatures<A: Api>(call: &Call<'_, A>) -> Result<Answer, ApiError> {
    let queue = call.query.filled("queue")?;
    let queue = queue.ok_or_else(|| ApiError::bare_bad_request("queue is required"))?.into_owned();
    let limit = call.query.integer("limit")?.unwrap_or(LETTERS);
    let limit = crate::warning::clamp("limit", limit, 1, LETTERS_MAX);
    let query = DeadLetterQuery {
        tenant: call.tenant,
        queue: Some(queue.clone()),
        limit: usize::try_from(limit).unwrap_or(1),
        ..DeadLetterQuery::default()
    };
    let page = call.api()?.dead_letters(query).await?;
    let letters = &page.rows;
    let sample = wide(letters.len());
    let mut json = Json::new();
    json.raw("{").field("queue").string(&queue).field("rowsNow").u64(wide(page.total));
    json.field("sample").u64(sample).field("retryCounts").raw("[");
    for (retries, n) in counted(letters, |letter| letter.retries) {
        json.next().raw("{").field("retries").u64(retries.into()).field("n").u64(n).raw("}");
    }
    json.raw("]").field("groups").raw("[");
    for (group, n) in counted(letters, |letter| &*letter.group) {
        json.next().raw("{").field("group").string(group).field("n").u64(n).raw("}");
    }
    let failed = || letters.iter().map(|letter| letter.failed);
    json.raw("]").field("oldest").option(failed().min(), Json::iso6);
    json.field("newest").option(failed().max(), Json::iso6);
    let bytes: usize = letters.iter().map(|letter| letter.payload.len()).sum();
    json.field("avgBytes").option(wide(bytes).checked_div(sample), |json, mean| json.u64(mean));
    json.field("signatures").raw("[");
    let mut signatures = counted(letters, |letter| signature(&letter.error));
    signatures.sort_by_key(|(_, n)| std::cmp::Reverse(*n));
    for (text, n) in signatures.iter().take(SIGNATURES_MAX) {
        json.next().raw("{").field("text").string(text).field("n").u64(*n);
        json.field("share").ratio(*n, sample).raw("}");
    }
    truncation::flag(json.raw("]"), "signaturesTruncated", signatures.len() > SIGNATURES_MAX);
    json.field("byDay").raw("[");
    let day = |letter: &DeadLetter| {
        let mut text = Vec::new();
        crate::time::iso0(&mut text, letter.failed);
        text.truncate("2026-01-01".len());
        String::from_utf8(text).unwrap_or_default()
    };
    for (day, n) in counted(letters, day) {
        json.next().raw("{").field("day").string(&day).field("n").u64(n).raw("}");
    }
    json.raw("]}");
    Ok(error::ok(json))
}

/// How many there are of each, in the order of the keys.
fn counted<'l, K: Ord>(
    letters: &'l [DeadLetter],
    key: impl Fn(&'l DeadLetter) -> K,
) -> Vec<(K, u64)> {
    let mut counts: BTreeMap<K, u64> = BTreeMap::new();
    for letter in letters {
        *counts.entry(key(letter)).or_default() += 1;
    }
    counts.into_iter().collect()
}

/// An error without what differs from one message to the next.
fn signature(error: &str) -> String {
    let mut text = String::new();
    let mut word = String::new();
    for c in error.trim().chars().chain([' ']) {
        if c.is_alphanumeric() || c == '-' {
            word.push(c);
            continue;
        }
        text.push_str(&folded(&word));
        word.clear();
        if !c.is_whitespace() {
            text.push(c);
        } else if !text.ends_with(' ') {
            text.push(' ');
        }
    }
    let text: String = text.trim_end().chars().take(SIGNATURE_CHARS).collect();
    if text.is_empty() { "(no message)".to_owned() } else { text }
}

/// A word, or what kind of word it is.
fn folded(word: &str) -> String {
    if Uuid::parse(word).is_some() {
        return "<id>".to_owned();
    }
    let date = word.get(..10).filter(|date| is_date(date));
    if let Some(rest) = date.and_then(|_| word.get(10..)) {
        // A time may follow, up to its first colon.
        return if rest.is_empty() || rest.starts_with('T') { "<date>" } else { word }.to_owned();
    }
    let part = |part: &str| {
        let is_number = !part.is_empty() && part.chars().all(|c| c.is_ascii_digit());
        let is_id = part.len() >= ID_DIGITS && part.chars().all(|c| c.is_ascii_hexdigit());
        if is_id {
            "<id>"
        } else if is_number {
            "<n>"
        } else {
            part
        }
        .to_owned()
    };
    word.split('-').map(part).collect::<Vec<_>>().join("-")
}

/// `2026-01-31`.
fn is_date(text: &str) -> bool {
    text.chars().enumerate().all(|(at, c)| match at {
        4 | 7 => c == '-',
        _ => c.is_ascii_digit(),
    })
}

/// Queues by how many of their partitions are still written to.
pub(crate) async fn liveness<A: Api>(call: &Call<'_, A>) -> Result<Answer, ApiError> {
    let [queue, namespace, task] =
        ["queue", "namespace", "task"].map(|name| call.query.filled(name));
    let (queue, namespace, task) = (queue?, namespace?, task?);
    let limit = call.query.integer("limit")?.unwrap_or(QUEUES);
    let limit = crate::warning::clamp("limit", limit, 1, QUEUES_MAX);
    let mut rows = call.api()?.liveness(call.tenant).await?;
    rows.retain(|row| {
        queue.as_ref().is_none_or(|queue| *queue == row.queue)
            && namespace.as_ref().is_none_or(|namespace| *namespace == row.namespace)
            && task.as_ref().is_none_or(|task| *task == row.task)
    });
    let matching = rows.len();
    rows.truncate(usize::try_from(limit).unwrap_or(1));
    let mut json = Json::new();
    // The oldest figure speaks for all.
    let taken = rows.iter().map(|row| row.taken).min();
    truncation::flag(json.raw("{"), "truncated", rows.len() < matching);
    json.field("capturedAt").option(taken, Json::iso6).field("rows").raw("[");
    for row in &rows {
        json.next().raw("{").field("queue").string(&row.queue);
        json.field("namespace").string(&row.namespace).field("task").string(&row.task);
        for (name, count) in [
            ("partitions", row.partitions),
            ("live1h", row.live_hour),
            ("live24h", row.live_day),
            ("live7d", row.live_week),
            ("created24h", row.made_day),
            ("pending", row.pending),
        ] {
            json.field(name).u64(count);
        }
        json.field("oldestWriteAt").option(row.oldest_write, Json::iso6);
        json.field("newestWriteAt").option(row.newest_write, Json::iso6).raw("}");
    }
    json.raw("]}");
    Ok(error::ok(json))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_that_differ_in_numbers_only_are_one() {
        for (error, expected) in [
            ("", "(no message)"),
            ("  \n ", "(no message)"),
            ("timeout after 30 s", "timeout after <n> s"),
            ("order 7f1c0f6e-2d1b-4c7e-9a53-0b6f3e5d8c21 is gone", "order <id> is gone"),
            ("hash 0123456789abcdef0123", "hash <id>"),
            ("since 2026-01-31, twice", "since <date>, twice"),
            ("a\t\t b   c:5", "a b c:<n>"),
            ("x-1 is no id: abc1 f00", "x-<n> is no id: abc1 f00"),
        ] {
            assert_eq!(signature(error), expected, "{error:?}");
        }
        assert_eq!(signature(&"é ".repeat(300)).chars().count(), SIGNATURE_CHARS);
    }
}
