//! Yields dead letters oldest first, although the broker lists them newest first (rule J4).
//!
//! The listing advances by ranges of times, because offsets shift when the caller replays what it
//! has read. An offset only serves to guess a range that fits into one page.

use super::{DeadLetter, DeadLetters};
use crate::error::Error;
use crate::transport::Request;

const PAGE_MAX: usize = 1000;

/// Reads the pages of [`DeadLetters::iterate`] as they are needed.
#[derive(Debug)]
#[must_use]
pub struct DeadLetterListing<'a> {
    letters: DeadLetters<'a>,
    /// The first page, or `None` before it is read. It is yielded last, so a job that fails again
    /// meanwhile does not come twice.
    newest: Option<Vec<DeadLetter>>,
    /// What lies between the pages that were yielded and the first page.
    gap: Option<Gap>,
    /// The last is yielded next.
    unread: Vec<DeadLetter>,
}

#[derive(Debug)]
struct Gap {
    from: Option<String>,
    /// Exclusive.
    to: String,
    /// An estimate of the number of its dead letters.
    count: usize,
    /// An estimate of how many fit into a page.
    page_size: usize,
}

/// The newest dead letters of a range. Those that failed at the same time are never split.
struct Slice {
    letters: Vec<DeadLetter>,
    /// How many older ones the range has.
    older: usize,
}

impl Slice {
    /// The end of the range that has the older ones, if there are any.
    fn rest_to(&self) -> Option<String> {
        self.letters.last().filter(|_| self.older > 0).map(|it| it.failed_at.clone())
    }
}

impl<'a> DeadLetterListing<'a> {
    pub(super) fn new(letters: DeadLetters<'a>) -> Self {
        Self { letters, newest: None, gap: None, unread: Vec::new() }
    }

    /// The next dead letter, or `None` at the end. After an error, it can be called again.
    pub async fn next(&mut self) -> Result<Option<DeadLetter>, Error> {
        if self.unread.is_empty() {
            self.unread = self.next_page().await?;
            // The broker lists the dead letters of one time by their IDs.
            self.unread.sort_by(|a, b| (&b.failed_at, b.offset).cmp(&(&a.failed_at, a.offset)));
        }
        Ok(self.unread.pop())
    }

    async fn next_page(&mut self) -> Result<Vec<DeadLetter>, Error> {
        if self.newest.is_none() {
            let first = slice(self.letters, range(None, None)).await?;
            let (count, page_size) = (first.older, first.letters.len());
            self.gap = first.rest_to().map(|to| Gap { from: None, to, count, page_size });
            self.newest = Some(first.letters);
        }
        while let Some(gap) = &mut self.gap {
            let letters = gap.take_oldest(self.letters).await?;
            self.gap.take_if(|gap| gap.from.as_ref() == Some(&gap.to));
            if !letters.is_empty() {
                return Ok(letters);
            }
        }
        Ok(self.newest.replace(Vec::new()).unwrap_or_default())
    }
}

impl Gap {
    /// Moves its start past about a page, and returns that.
    async fn take_oldest(&mut self, letters: DeadLetters<'_>) -> Result<Vec<DeadLetter>, Error> {
        let mut to = self.guess_end(letters).await?;
        loop {
            let found = slice(letters, range(self.from.as_deref(), Some(&to))).await?;
            if let Some(earlier) = found.rest_to() {
                to = earlier;
                self.page_size = found.letters.len();
                continue;
            }
            if found.letters.is_empty() {
                // More than a page has failed at the oldest time.
                self.page_size = self.page_size.saturating_mul(2);
            }
            self.from = Some(to);
            self.count = self.count.saturating_sub(found.letters.len());
            return Ok(found.letters);
        }
    }

    /// The time before which it has at most a page.
    async fn guess_end(&mut self, letters: DeadLetters<'_>) -> Result<String, Error> {
        while self.count > self.page_size {
            let request = range(self.from.as_deref(), Some(&self.to)).with("limit", 1);
            let mut page = letters.page(request, self.count - self.page_size - 1).await?;
            // Others may have deleted some.
            self.count = page.total.min(self.count - usize::from(page.messages.is_empty()));
            if let Some(letter) = page.messages.pop() {
                return Ok(letter.failed_at);
            }
        }
        Ok(self.to.clone())
    }
}

fn range(from: Option<&str>, to: Option<&str>) -> Request {
    Request::get(&["dlq"]).with_some("from", from).with_some("to", to)
}

async fn slice(source: DeadLetters<'_>, range: Request) -> Result<Slice, Error> {
    let request = range.with("limit", PAGE_MAX);
    let mut letters = Vec::<DeadLetter>::new();
    let mut offset = 0;
    loop {
        let mut page = source.page(request.clone(), offset).await?;
        offset += page.messages.len();
        let is_last = page.messages.is_empty() || offset >= page.total;
        if let Some(last) = letters.last() {
            // A new dead letter shifts the offsets, which repeats a row.
            page.messages.retain(|it| (&it.failed_at, &it.id) < (&last.failed_at, &last.id));
        }
        letters.append(&mut page.messages);
        if is_last {
            return Ok(Slice { letters, older: 0 });
        }
        let oldest = letters.last().map(|it| &it.failed_at);
        let complete = letters.partition_point(|it| Some(&it.failed_at) != oldest);
        if complete > 0 {
            let older = page.total - offset + letters.len() - complete;
            letters.truncate(complete);
            return Ok(Slice { letters, older });
        }
    }
}
